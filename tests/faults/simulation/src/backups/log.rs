//! The state machine of a cluster, to which committed entries are applied at once.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_disk::FaultyDisk;
use kvorum_machine::{
    BATCH_FORMAT_VERSION, Bootstrap, COMMAND_FORMAT_VERSION, Checkpoints, InitialState, LogExtent,
    Machine, MemberSeed, Opened, Payload, Pin,
};
use kvorum_mvcc::{Config, Maintainer, RangeOptions, Read, StoreReader, View};
use kvorum_proto::entry::{Batch, Command, CommandKind, Entry, MemberAttributes};
use kvorum_types::{ClusterId, KeyRange, MemberId, Position};
use prost::Message;

use super::model::Keys;

const DIR: &str = "/member";

/// The most steps that the store's maintainer takes at a time.
const MAINTAINER_STEPS_MAX: usize = 10_000;

pub(super) struct Log {
    machine: Machine,
    maintainer: Maintainer,
    checkpoints: Checkpoints,
    /// That of the last entry.
    pub(super) position: Position,
}

impl Log {
    /// The log of a new cluster. `history` tells it from others with its id.
    pub(super) fn new(history: u64) -> Log {
        let mut log = Log::open(None);
        let payload = Payload::Membership { encoded: Bytes::new(), members: members() };
        log.machine.apply(log.position, payload, None).expect("the entry applies");
        log.begin_term();
        let attributes = MemberAttributes {
            member_id: 1,
            name: "m1".to_owned(),
            client_urls: vec!["http://m1:2379".to_owned()],
            history_mark: history,
        };
        log.apply(CommandKind::MemberAttributes, &attributes, None);
        log
    }

    /// Opens an empty state, or a restored one.
    fn open(restored: Option<&dyn InitialState>) -> Log {
        let disk = Arc::new(FaultyDisk::new());
        if let Some(state) = restored {
            let bootstrap = Bootstrap {
                membership: Bytes::new(),
                members: members(),
                bump_revision: 0,
                mark_compacted: false,
            };
            kvorum_machine::bootstrap(state, disk.clone(), Path::new(DIR), bootstrap)
                .expect("a verified state can be restored");
        }
        // Small segments, so that a compaction frees something.
        let options = Config {
            block_bytes: 256,
            value_block_bytes: 256,
            batch_bytes: 32,
            segment_bytes: 4 << 10,
            ..Config::default()
        };
        let extent = LogExtent { purged: restored.map(|_| 0) };
        let Opened { machine, maintainer, checkpoints, .. } =
            kvorum_machine::open(disk, Path::new(DIR), options, extent).expect("the state opens");
        Log { machine, maintainer, checkpoints, position: Position::new(0, 0) }
    }

    pub(super) fn begin_term(&mut self) {
        self.position.term += 1;
        self.append(Payload::Leadership(self.position.term));
    }

    /// Applies one command, after a time mark.
    pub(super) fn apply(&mut self, kind: CommandKind, request: &impl Message, second: Option<u64>) {
        let command = Command {
            kind: kind.into(),
            format_version: COMMAND_FORMAT_VERSION,
            request: request.encode_to_vec().into(),
            ..Command::default()
        };
        let batch = Batch {
            origin: 1,
            incarnation: 1,
            sequence: self.position.index + 1,
            commands: vec![command],
            format_version: BATCH_FORMAT_VERSION,
        };
        self.append(Payload::Commands(
            Entry { batches: vec![batch], second }.encode_to_vec().into(),
        ));
    }

    pub(super) fn pin(&self) -> Pin {
        self.machine.pin().expect("an entry was applied")
    }

    pub(super) fn store(&self) -> StoreReader {
        self.machine.reader().store().clone()
    }

    pub(super) fn backup(&self, pin: Pin, cluster: ClusterId) -> Vec<u8> {
        let mut backup = self.checkpoints.backup(pin, cluster, None);
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < backup.bytes() {
            bytes.extend(backup.read_at(bytes.len() as u64, usize::MAX).expect("the store works"));
        }
        bytes
    }

    /// Lets the store free what is compacted, and not held.
    pub(super) fn maintain(&mut self) {
        for _ in 0..MAINTAINER_STEPS_MAX {
            if self.maintainer.step(Duration::ZERO).expect("the store works").idle {
                break;
            }
        }
        self.checkpoints.free_all_unused();
    }

    pub(super) fn keys(&self) -> Keys {
        let view = self.store().view();
        keys_at(&view, view.revision()).expect("the store works")
    }

    fn append(&mut self, payload: Payload) {
        self.position.index += 1;
        self.machine.apply(self.position, payload, None).expect("the entry applies");
        self.machine.publish();
    }
}

/// The keys of a store at a revision. None if that cannot be read.
pub(crate) fn keys_at(view: &View, revision: i64) -> Option<Keys> {
    let options = RangeOptions { limit: usize::MAX, keys_only: false, count: false };
    let found = view.range(&KeyRange::all(), revision, &options).ok()?;
    let copy = Bytes::copy_from_slice;
    Some(found.records.iter().map(|it| (copy(it.key()), (copy(it.value()), it.lease()))).collect())
}

/// The keys of a member that is restored from a state.
pub(crate) fn keys_of(state: &dyn InitialState) -> Keys {
    Log::open(Some(state)).keys()
}

fn members() -> Vec<MemberSeed> {
    let peer_urls = vec!["http://m1:2380".to_owned()];
    vec![MemberSeed { id: MemberId(1), name: "m1".to_owned(), peer_urls, is_learner: false }]
}
