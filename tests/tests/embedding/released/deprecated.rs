//! The items of 0.1.0 and 0.2.0 that are deprecated since.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus as consensus;
use kvorum_machine::{self as machine, DefragmentError, Defragmenter, StoreSetupError};
use kvorum_mvcc::{self as mvcc, Backend, BackendError, BlockKey, RelocateError, Relocated};
use kvorum_server::{BackendKind, Server};
use kvorum_testkit::{Cluster, Endpoint, eventually};
use tokio::sync::oneshot;

use super::macros::any;

type Ended = oneshot::Receiver<Result<Relocated, DefragmentError>>;

/// The number of values that [`fragmented`] writes, and their length.
const VERSION_COUNT: u64 = 8;
const VALUE_BYTES: u64 = 1000;

enums! {
    DefragmentError { NoRoom { needed: u64, left: u64, available: u64 }, Setup(StoreSetupError), Move(RelocateError) }
    RelocateError { UnderWay, Target(Arc<dyn std::error::Error + Send + Sync>), Overtaken }
    StoreSetupError {
        Io { path: std::path::PathBuf, source: std::io::Error }, Backend(BackendError), Checkpoint(machine::CheckpointError),
        Restore(mvcc::RestoreError), UnknownLease { lease: kvorum_types::LeaseId },
    }
    machine::BackendKind { Files, Memory, Kept(machine::KeptStores) }
}

literals! {
    BlockKey { first_change: u64, serial: u64 }
    Relocated { bytes_before: u64, bytes_after: u64 }
    consensus::LeastRate { bytes_per_second: u64, window: Duration }
}

methods! {
    StoreSetupError { is_no_room(&This) -> bool; is_out_of_space(&This) -> bool; }
    kvorum_server::CoreMember { judge_forwarded(&This, consensus::Admission); give_up_backups(&This) -> bool; }
    Server { watch_figures(&This) -> kvorum_watch::Figures; }
    machine::KeptStores { new(fn() -> Arc<dyn Backend>) -> This; }
}

fields! {
    mvcc::StoreError { 0: BackendError }
    machine::Refusal { 0: machine::CheckpointError }
}

traits! {
    [Clone + Send + Sync] for Defragmenter, machine::KeptStores, RelocateError;
    [Copy + std::fmt::Debug + Eq] for Relocated, BlockKey;
    [Future<Output = Vec<u32>> + Send] for consensus::Judging;
    [std::error::Error + Send + Sync] for DefragmentError, RelocateError, StoreSetupError;
}

/// A member whose one key has several versions, of which a compaction has made the first one superfluous. That is too little
/// for a rewrite without a defragmentation.
async fn fragmented() -> Cluster {
    let cluster = Cluster::of(1).in_memory().start().await;
    let mut random = kvorum_random::Random::new(1);
    for _ in 0..VERSION_COUNT {
        let mut value = vec![0; VALUE_BYTES as usize];
        random.fill(&mut value);
        cluster.endpoint(0).put("key", value).await.unwrap();
    }
    cluster.endpoint(0).compact(3).await.unwrap();
    cluster
}

fn begin(defragmenter: &Defragmenter, left_bytes: u64) -> Result<Ended, DefragmentError> {
    let (tx, rx) = oneshot::channel();
    defragmenter.begin(left_bytes, move |ended| drop(tx.send(ended))).map(|()| rx)
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, async || holds().then_some(()).ok_or("not yet")).await;
}

#[tokio::test]
async fn the_defragmenter_frees_the_space_of_compacted_versions() {
    let cluster = fragmented().await;
    let member = cluster.server(0).member();
    let (defragmenter, store) = (member.defragmenter(), member.reader().store());
    let _hurry: mvcc::Hurry = store.hurry();
    assert!(store.is_hurried());
    until("the compaction to be reclaimed", || store.is_scrubbed()).await;
    assert!(store.is_scrubbed_up_to(3) && !store.is_scrubbed_up_to(4));
    let (hash, sizes) = (store.view().hash(0).unwrap(), store.sizes());
    assert!(sizes.stored_bytes > sizes.in_use_bytes + VALUE_BYTES, "{sizes:?}");
    assert_eq!(store.moved_bytes(), (0, sizes.in_use_bytes));
    assert!((VALUE_BYTES..=sizes.in_use_bytes).contains(&store.copy_bytes()));

    let old_view = store.view();
    let moved = begin(defragmenter, 0).unwrap().await.unwrap().unwrap();
    assert!(moved.bytes_after < moved.bytes_before, "{moved:?}");
    let sizes = store.sizes();
    assert_eq!((sizes.stored_bytes, sizes.block_count), (sizes.in_use_bytes, 1));
    assert_eq!(store.view().hash(0).unwrap(), hash);

    defragmenter.remove_unused();
    assert!(defragmenter.is_held_back());
    assert_eq!(old_view.hash(0).unwrap(), hash);
    drop(old_view);
    until("the old segment to be released", || !defragmenter.is_held_back()).await;
    defragmenter.remove_unused();
    while defragmenter.free_piece() || defragmenter.give_back() {}
    assert!(!defragmenter.has_unused());
    assert_eq!(store.retired_bytes(), 0);
}

#[tokio::test]
async fn a_defragmentation_is_refused_without_space_beside_another_and_after_a_stop() {
    let mut cluster = fragmented().await;
    let member = cluster.server(0).member();
    let defragmenter = member.defragmenter().clone();
    let refused = begin(&defragmenter, u64::MAX).unwrap_err();
    assert!(matches!(refused, DefragmentError::NoRoom { left: u64::MAX, .. }), "{refused}");
    assert!(refused.is_out_of_space() && refused.is_no_room());

    // No segment is rewritten while its changes are held.
    let store = member.reader().store().clone();
    store.hold_changes_after(Some(1));
    let running = begin(&defragmenter, 0).unwrap();
    let refused = begin(&defragmenter, 0).unwrap_err();
    assert!(matches!(refused, DefragmentError::Move(RelocateError::UnderWay)), "{refused}");
    assert!(!refused.is_out_of_space());
    until("the size of the work", || store.moved_bytes().1 != store.in_use_bytes()).await;

    cluster.stop(0).await;
    for error in [running.await.unwrap().unwrap_err(), begin(&defragmenter, 0).unwrap_err()] {
        assert!(matches!(error, DefragmentError::Move(RelocateError::Overtaken)), "{error}");
    }
}

#[tokio::test]
async fn an_export_tells_which_changes_a_compaction_keeps() {
    let cluster = fragmented().await;
    let mut export = cluster.server(0).member().reader().store().view().export();
    let mut kept = Vec::new();
    while let Some(block) = export.next_block().unwrap() {
        kept.extend(export.kept_changes(block).unwrap().iter().map(|it| it.revision.main as u64));
    }
    assert_eq!(kept, Vec::from_iter(3..=VERSION_COUNT + 1));
}

#[tokio::test]
async fn a_follower_at_rest_is_not_notified() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    let notify = move || _ = counted.fetch_add(1, SeqCst);
    let follower = cluster.server(0).member().reader().store().follow(Arc::new(notify));
    follower.rest();
    let before = count.load(SeqCst);
    cluster.endpoint(0).put("key", "1").await.unwrap();
    assert_eq!(count.load(SeqCst), before);
    follower.wake();
    cluster.endpoint(0).put("key", "2").await.unwrap();
    until("a notification", || count.load(SeqCst) > before).await;
}

#[tokio::test]
async fn a_member_is_in_touch_with_its_peer() {
    let cluster = Cluster::of(2).in_memory().start().await;
    let peer = cluster.server(1).status().id;
    until("an answer of the peer", || cluster.server(0).member().in_touch() == [peer]).await;
}

#[test]
fn errors_tell_of_a_full_disk() {
    for (kind, is_full) in
        [(std::io::ErrorKind::StorageFull, true), (std::io::ErrorKind::Other, false)]
    {
        let checkpoint = machine::CheckpointError::Io { path: "file".into(), source: kind.into() };
        assert_eq!(checkpoint.is_no_room(), is_full);
        let (doing, source) = ("write", Arc::new(kind.into()));
        let store = match is_full {
            true => BackendError::NoSpace { doing, source },
            false => BackendError::Failed { doing, source },
        };
        assert_eq!(store.is_no_room(), is_full);
        let fatal = machine::FatalError::Store(store.into());
        assert_eq!([fatal.is_no_room(), fatal.is_out_of_space()], [is_full; 2]);
    }
}

/// A backend with the methods that 0.1.0 requires. No store may call it.
struct Untouched;

impl Backend for Untouched {
    fn meta(&self) -> Result<Option<Bytes>, BackendError> {
        any()
    }

    fn keys(&self) -> Result<Vec<BlockKey>, BackendError> {
        any()
    }

    fn read(&self, _: BlockKey) -> Result<Option<Bytes>, BackendError> {
        any()
    }

    fn write(&self, _: &[(BlockKey, Bytes)]) -> Result<(), BackendError> {
        any()
    }

    fn commit(&self, _: &[u8], _: &[BlockKey]) -> Result<(), BackendError> {
        any()
    }

    fn clear(&self) -> Result<(), BackendError> {
        any()
    }

    fn disk_bytes(&self) -> u64 {
        any()
    }
}

#[tokio::test]
async fn a_member_with_any_backend_serves_from_its_own_store() {
    let kept = machine::KeptStores::new(|| Arc::new(Untouched));
    let builder = Server::builder()
        .in_memory()
        .backend(machine::BackendKind::Sled)
        .backend(BackendKind::Memory)
        .backend(machine::BackendKind::Kept(kept.clone()));
    let server = builder.start().await.unwrap();
    server.ready().await.unwrap();
    let endpoint = Endpoint::new(&server.endpoints()[0]);
    endpoint.put("key", "1").await.unwrap();

    let (tx, rx) = oneshot::channel();
    let ended = move |ended| drop(tx.send(ended));
    let relocation = mvcc::Relocation::new(Arc::new(Untouched), |_| any(), ended);
    server.member().reader().store().relocate(relocation);
    assert!(matches!(rx.await.unwrap(), Err(RelocateError::Target(_))));

    let BackendKind::Kept(stores) = BackendKind::Kept(Default::default()) else { unreachable!() };
    stores.remove(1);
    assert!(stores.numbers().is_empty() && kept.newest().is_none());
    assert_eq!(endpoint.get("key").await.unwrap().as_deref(), Some("1"));
    server.stop().await.unwrap();
}

#[test]
fn variants_are_imported_by_the_former_names_of_their_types() {
    use kvorum_consensus::Lane::Append;
    use kvorum_server::RulesError::QuietPurge;
    assert_eq!(Append.to_wire(), kvorum_proto::peer::Lane::Append);
    assert!(QuietPurge(7).to_string().contains('7'));
}

/// A program that starts a consensus member itself, and drives its workers.
#[expect(dead_code, reason = "it only has to compile")]
async fn start_a_member(mut start: kvorum_consensus::Start<kvorum_server::PeerTransport>) {
    start.mvcc = kvorum_server::StoreOptions::default();
    let (_, workers) = kvorum_server::CoreMember::start(start).await.unwrap();
    let bell: kvorum_consensus::Bell = workers.all[0].bell();
    bell.on_ring(|| {});
    bell.ring();
}
