//! A store that cannot be read ends the hub.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{from, small_blocks, watch};
use bytes::Bytes;
use kvorum_mvcc::{Backend, BackendError, BlockKey, MemBackend, Opened, Store, create};
use kvorum_watch::{Create, Ended, Hub, Options, Step};

/// A backend whose blocks cannot be read.
#[derive(Debug)]
struct Broken(MemBackend);

impl Backend for Broken {
    fn write(&self, blocks: &[(BlockKey, Bytes)]) -> Result<(), BackendError> {
        self.0.write(blocks)
    }

    fn commit(&self, meta: &[u8], removed: &[BlockKey]) -> Result<(), BackendError> {
        self.0.commit(meta, removed)
    }

    fn read(&self, _key: BlockKey) -> Result<Option<Bytes>, BackendError> {
        Ok(None)
    }

    fn keys(&self) -> Result<Vec<BlockKey>, BackendError> {
        self.0.keys()
    }

    fn meta(&self) -> Result<Option<Bytes>, BackendError> {
        self.0.meta()
    }

    fn clear(&self) -> Result<(), BackendError> {
        self.0.clear()
    }

    fn disk_bytes(&self) -> u64 {
        self.0.disk_bytes()
    }
}

#[test]
fn a_run_that_cannot_be_sent_to_all_watchers_ends_the_hub() {
    for start_revision in [0, 52] {
        let options = kvorum_mvcc::Options { block_cache_bytes: 0, ..small_blocks() };
        let backend = Arc::new(Broken(MemBackend::new()));
        let Opened { mut store, mut maintainer, .. } = create(backend, options).unwrap();
        let hub = Hub::new(store.reader(), Options::default());
        let put = |store: &mut Store, key: &[u8]| {
            let mut txn = store.begin();
            txn.put(key, &[b'v'; 200], 0);
            txn.commit();
            store.publish(1, Bytes::new());
        };
        for _ in 0..50 {
            put(&mut store, b"a");
        }
        maintainer.flush_all(Some(1)).unwrap();
        let stream = hub.open(Arc::new(|| {})).unwrap();
        // The watcher without `prev_kv` can be served, the one with it cannot.
        for prev_kv in [false, true] {
            stream.create(Create { prev_kv, ..from(start_revision, watch("a")) });
        }
        if start_revision == 0 {
            while matches!(hub.step(Duration::ZERO), Step::Again) {}
        }
        put(&mut store, b"a");
        let is_failed = (0..10).any(|_| matches!(hub.step(Duration::ZERO), Step::Failed(_)));
        assert!(is_failed, "from {start_revision}");
        assert_eq!(stream.ended(), Some(Ended::Stopped));
    }
}

#[test]
fn a_store_that_cannot_be_read_ends_the_hub() {
    let options = kvorum_mvcc::Options { block_cache_bytes: 0, ..small_blocks() };
    let backend = Arc::new(Broken(MemBackend::new()));
    let Opened { mut store, mut maintainer, .. } = create(backend, options).unwrap();
    let hub = Hub::new(store.reader(), Options::default());
    for _ in 0..50 {
        let mut txn = store.begin();
        txn.put(b"a", &[b'v'; 200], 0);
        txn.commit();
        store.publish(1, Bytes::new());
    }
    maintainer.flush_all(Some(1)).unwrap();
    let stream = hub.open(Arc::new(|| {})).unwrap();
    stream.create(from(2, watch("a")));
    let failed = (0..10).find_map(|_| match hub.step(Duration::ZERO) {
        Step::Failed(error) => Some(error.to_string()),
        _ => None,
    });
    assert!(failed.is_some_and(|error| error.contains("is missing")));
    assert_eq!(stream.ended(), Some(Ended::Stopped));
}
