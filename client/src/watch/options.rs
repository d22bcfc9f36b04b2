//! Options of a watch.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::WatchCreateRequest;
use kvorum_proto::api::etcdserverpb::watch_create_request::FilterType;

use super::queue::QUEUE_BYTES_MAX;
use crate::range::{EVERY_KEY_AFTER, prefix_end};

/// Options for [`Client::watch`](crate::Client::watch): which keys to watch, from which revision, and what to deliver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchOptions {
    extent: Extent,
    start_revision: i64,
    prev_kv: bool,
    progress_notify: bool,
    without_puts: bool,
    without_deletes: bool,
    with_state: bool,
    pub(super) queue_bytes_max: usize,
}

/// The range of a watch, relative to its key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Extent {
    Key,
    Prefix,
    FromKey,
    Until(Bytes),
}

impl Default for WatchOptions {
    fn default() -> WatchOptions {
        WatchOptions::new()
    }
}

impl WatchOptions {
    /// Watches a single key, from now on.
    pub fn new() -> WatchOptions {
        WatchOptions {
            extent: Extent::Key,
            start_revision: 0,
            prev_kv: false,
            progress_notify: false,
            without_puts: false,
            without_deletes: false,
            with_state: false,
            queue_bytes_max: QUEUE_BYTES_MAX,
        }
    }

    /// Watches every key that has the given key as a prefix.
    pub fn prefix(self) -> WatchOptions {
        WatchOptions { extent: Extent::Prefix, ..self }
    }

    /// Watches the given key and every key after it.
    pub fn from_key(self) -> WatchOptions {
        WatchOptions { extent: Extent::FromKey, ..self }
    }

    /// Watches the keys from the given key up to `range_end`, which is excluded.
    pub fn until(self, range_end: impl Into<Bytes>) -> WatchOptions {
        WatchOptions { extent: Extent::Until(range_end.into()), ..self }
    }

    /// Starts with this revision, which may be in the past or in the future. 0 starts with the next change.
    pub fn start_revision(self, start_revision: i64) -> WatchOptions {
        WatchOptions { start_revision, ..self }
    }

    /// Adds the previous key-value to each event, unless it has been compacted.
    pub fn prev_kv(self) -> WatchOptions {
        WatchOptions { prev_kv: true, ..self }
    }

    /// Lets the server send progress updates, which have no events, from time to time while nothing changes.
    pub fn progress_notify(self) -> WatchOptions {
        WatchOptions { progress_notify: true, ..self }
    }

    /// Has no effect: every watch lets the server split large responses into fragments, and the client joins them.
    pub fn fragment(self) -> WatchOptions {
        self
    }

    /// Leaves out put events.
    pub fn without_puts(self) -> WatchOptions {
        WatchOptions { without_puts: true, ..self }
    }

    /// Leaves out delete events.
    pub fn without_deletes(self) -> WatchOptions {
        WatchOptions { without_deletes: true, ..self }
    }

    /// Starts with the current state of the keys, before any changes: see [`UpdateKind`](super::UpdateKind). Only
    /// kvorum's servers support this. With other servers the watch ends with an error as soon as the client notices.
    /// This option cannot be combined with a start revision.
    ///
    /// The unread state may exceed [`WatchOptions::queue_bytes`]: like the answer to a range request, it is as large as
    /// the keys are.
    pub fn with_state(self) -> WatchOptions {
        WatchOptions { with_state: true, ..self }
    }

    /// Sets the size limit of the queue of unread updates, in bytes. The default is 4 MiB. A single update may be
    /// larger.
    pub fn queue_bytes(self, queue_bytes_max: usize) -> WatchOptions {
        WatchOptions { queue_bytes_max, ..self }
    }

    /// Returns the create request for a watch of `key`.
    pub(super) fn request(&self, key: Bytes) -> WatchCreateRequest {
        // Keys cannot be empty, so an empty key stands for the smallest possible one.
        let first = |key: &Bytes| {
            if key.is_empty() { Bytes::from_static(b"\0") } else { key.clone() }
        };
        let (key, range_end) = match &self.extent {
            Extent::Key => (key, Bytes::new()),
            Extent::Until(range_end) => (key, range_end.clone()),
            Extent::Prefix => (first(&key), prefix_end(&key)),
            Extent::FromKey => (first(&key), Bytes::from_static(EVERY_KEY_AFTER)),
        };
        let filters = [
            self.without_puts.then_some(FilterType::Noput),
            self.without_deletes.then_some(FilterType::Nodelete),
        ];
        WatchCreateRequest {
            key,
            range_end,
            start_revision: self.start_revision,
            progress_notify: self.progress_notify,
            filters: filters.into_iter().flatten().map(i32::from).collect(),
            prev_kv: self.prev_kv,
            watch_id: 0,
            // Otherwise a member cancels the watch at a revision that is too large for its memory.
            fragment: true,
            with_state: self.with_state,
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::api::etcdserverpb::WatchCreateRequest;

    use super::WatchOptions;

    fn range(key: &'static str, options: &WatchOptions) -> (Vec<u8>, Vec<u8>) {
        let request = options.request(key.into());
        (request.key.to_vec(), request.range_end.to_vec())
    }

    #[test]
    fn ranges() {
        let new = WatchOptions::new;
        assert_eq!(range("a", &new()), (b"a".to_vec(), b"".to_vec()));
        assert_eq!(range("a", &new().prefix()), (b"a".to_vec(), b"b".to_vec()));
        assert_eq!(range("", &new().prefix()), (b"\0".to_vec(), b"\0".to_vec()));
        assert_eq!(range("a", &new().from_key()), (b"a".to_vec(), b"\0".to_vec()));
        assert_eq!(range("", &new().from_key()), (b"\0".to_vec(), b"\0".to_vec()));
        assert_eq!(range("a", &new().until("c")), (b"a".to_vec(), b"c".to_vec()));
    }

    #[test]
    fn everything_else_is_in_the_request() {
        let options = WatchOptions::default()
            .start_revision(7)
            .prev_kv()
            .progress_notify()
            .without_puts()
            .without_deletes()
            .with_state();
        let expected = WatchCreateRequest {
            key: "k".into(),
            start_revision: 7,
            progress_notify: true,
            filters: vec![0, 1],
            prev_kv: true,
            fragment: true,
            with_state: true,
            ..Default::default()
        };
        assert_eq!(options.request("k".into()), expected);
        assert_eq!(WatchOptions::new().without_deletes().request("k".into()).filters, [1]);
    }
}
