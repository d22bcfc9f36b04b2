//! Valid bytes of every format, from the real encoders.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{MemberSeed, Payload};
use kvorum_mvcc::{Export, Read, SealStatus, create};
use kvorum_proto::entry::{CommandKind, LeaseCheckpoint, LeaseCheckpoints, MemberAttributes};
use kvorum_proto::wire::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RequestOp, TxnRequest, request_op,
};
use kvorum_types::MemberId;
use prost::Message;

use crate::examine::{SEGMENTS_DIR, new_directory};
use crate::rig::{Rig, commands, member_dir};

/// The files of a machine, and the blocks and revisions of its store.
pub struct Sample {
    pub checkpoint: Vec<u8>,
    pub backup: Vec<u8>,
    /// The snapshot of an earlier state, and the increment that leads from there to `checkpoint`.
    pub base: Vec<u8>,
    pub increment: Vec<u8>,
    pub manifest: Vec<u8>,
    /// The segments that the manifest names.
    pub segments: Vec<(PathBuf, Vec<u8>)>,
    pub index: u64,
    pub revision: i64,
    pub compact_revision: i64,
    pub blocks: Vec<Bytes>,
}

/// A store on disk, and its export.
pub struct SampleStore {
    pub listing: Vec<u8>,
    /// In the order of the listing.
    pub segments: Vec<Vec<u8>>,
    pub blocks: Vec<Bytes>,
}

/// A machine with some history: keys with several generations, leases, members, a compaction.
pub fn populated() -> Rig {
    let mut rig = Rig::new();
    let member = |id| MemberSeed {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        is_learner: id == 3,
    };
    let members = (1..=3).map(member).collect();
    apply(&mut rig, Payload::Membership { encoded: membership(), members });
    for (kind, request) in requests() {
        apply(&mut rig, commands(&[(kind, request)]));
    }
    for number in 0..24 {
        rig.put(&format!("key{}", number % 5), &"x".repeat(number * 3), 0);
    }
    rig.put("leased", "value", 7);
    let compaction = CompactionRequest { revision: 12, physical: false };
    apply(&mut rig, commands(&[(CommandKind::Compaction, compaction.encode_to_vec())]));
    rig.maintain();
    rig
}

fn apply(rig: &mut Rig, payload: Payload) {
    rig.apply(payload).expect("a sample applies");
}

/// A membership of two voters and a learner, in the engine's own encoding.
pub fn membership() -> Bytes {
    use kvorum_proto::peer::{Membership, Node, Voters};
    let node = |id: u64| Node {
        id,
        peer_urls: vec![format!("http://m{id}:2380")],
        name: format!("m{id}"),
    };
    let configs = vec![Voters { ids: vec![1, 2] }];
    Membership { configs, nodes: (1..=3).map(node).collect(), is_attempt: false }
        .encode_to_vec()
        .into()
}

/// A request of every kind that can be applied without preparation.
pub fn requests() -> Vec<(CommandKind, Vec<u8>)> {
    let put = |key: &str, lease| PutRequest {
        key: key.as_bytes().to_vec().into(),
        value: b"value".as_slice().into(),
        lease,
        prev_kv: true,
        ..PutRequest::default()
    };
    let delete = |key: &str| DeleteRangeRequest {
        key: key.as_bytes().to_vec().into(),
        range_end: Bytes::new(),
        prev_kv: true,
    };
    let op = |request| RequestOp { request: Some(request) };
    let success = vec![
        op(request_op::Request::RequestPut(put("txn", 0))),
        op(request_op::Request::RequestDeleteRange(delete("b"))),
    ];
    let txn = TxnRequest { success, ..TxnRequest::default() };
    let noted = LeaseCheckpoint { id: 7, granted: 1, remaining: 30 };
    let attributes = MemberAttributes { member_id: 1, ..MemberAttributes::default() };
    vec![
        (CommandKind::LeaseGrant, LeaseGrantRequest { id: 7, ttl: 60 }.encode_to_vec()),
        (CommandKind::LeaseGrant, LeaseGrantRequest { id: 8, ttl: 5 }.encode_to_vec()),
        (CommandKind::Put, put("a", 0).encode_to_vec()),
        (CommandKind::Put, put("b", 7).encode_to_vec()),
        (CommandKind::Txn, txn.encode_to_vec()),
        (CommandKind::DeleteRange, delete("a").encode_to_vec()),
        (
            CommandKind::LeaseCheckpoint,
            LeaseCheckpoints { term: 1, leases: vec![noted] }.encode_to_vec(),
        ),
        (CommandKind::LeaseRevoke, LeaseRevokeRequest { id: 8 }.encode_to_vec()),
        (CommandKind::MemberAttributes, attributes.encode_to_vec()),
    ]
}

/// The files of [`populated`] after two more puts.
pub fn sample() -> &'static Sample {
    static SAMPLE: OnceLock<Sample> = OnceLock::new();
    SAMPLE.get_or_init(|| {
        let mut rig = populated();
        let base = rig.checkpoint();
        rig.put("key1", "after the base", 0);
        rig.put("leased too", "value", 7);
        let info = rig.checkpoint();
        rig.checkpoints.free_all_unused();
        let view = rig.machine.reader().store().view();
        Sample {
            checkpoint: rig.snapshot(&info, None),
            backup: rig.backup(),
            base: rig.snapshot(&base, None),
            increment: rig.snapshot(&info, Some(base.revision)),
            manifest: rig.disk.contents(&info.path).expect("the file is there"),
            segments: segments_in(&rig.disk, &member_dir().join("state")),
            index: info.position.index,
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            blocks: blocks_of(view.export()),
        }
    })
}

/// Two stores of two segments each, after writes and a compaction. The second has a dictionary and compressed records.
pub fn stores() -> &'static [SampleStore; 2] {
    static STORES: OnceLock<[SampleStore; 2]> = OnceLock::new();
    STORES.get_or_init(|| {
        let object = |number| format!(r#"{{"kind":"Pod","name":"pod-{number}"}}"#).repeat(16);
        [
            store_of(40, |number| vec![number; usize::from(number)]),
            store_of(60, |number| object(number).into_bytes()),
        ]
    })
}

fn store_of(count: u8, value: impl Fn(u8) -> Vec<u8>) -> SampleStore {
    let (disk, directory) = new_directory(&[]);
    let (mut opened, mut listing) = (create(&directory), Vec::new());
    for number in 0..count {
        opened.store.set_second(1_800_000_000 + u64::from(number / 8));
        let mut txn = opened.store.begin();
        txn.put(&[b'a' + number % 3], &value(number), 0);
        if number % 7 == 3 {
            txn.put(b"leased", b"", 9);
        }
        txn.commit();
        if number + 1 == count {
            opened.store.compact(20).expect("it is in the past");
        }
        if (number + 1).is_multiple_of(count / 2) {
            opened.store.publish();
            let sealing = opened.store.seal(Arc::new(|| ()));
            opened.maintainer.flush().expect("the disk works");
            let SealStatus::Done(sealed) = sealing.status() else { panic!("it is not sealed") };
            listing = sealed.listing().encode();
        }
    }
    let segments = segments_in(&disk, Path::new(SEGMENTS_DIR)).into_iter().map(|(_, bytes)| bytes);
    let blocks = blocks_of(opened.store.reader().view().export());
    SampleStore { listing, segments: segments.collect(), blocks }
}

fn segments_in(disk: &FaultyDisk, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let names = disk.list(dir).expect("the disk works").into_iter();
    let paths = names.filter(|name| name.starts_with("segment-")).map(|name| dir.join(name));
    paths.map(|path| (path.clone(), disk.contents(&path).expect("the file is there"))).collect()
}

fn blocks_of(mut export: Export) -> Vec<Bytes> {
    std::iter::from_fn(|| export.next_block().expect("the sample can be exported")).collect()
}
