//! The data that the hub's handles, its streams and its steps share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use kvorum_mvcc::StoreReader;
use parking_lot::Mutex;

use crate::channel::{Ended, StreamShared, Wake};
use crate::inbox::InboxLimits;
use crate::options::Options;

/// Statistics of the hub.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HubStats {
    /// Number of open streams.
    pub streams: u64,
    /// Number of watchers on all streams.
    pub watchers: u64,
    /// Watchers that have received everything up to the hub's revision.
    pub synced: u64,
    /// Watchers that are receiving past changes or the initial keys of their range, or wait for memory or a repair.
    pub catching_up: u64,
    /// Watchers that wait for their client to read.
    pub blocked: u64,
    /// Memory used by watchers, including their keys, as counted by the limits.
    pub watchers_bytes: u64,
    /// Total events queued so far, counted once per watcher.
    pub events_delivered: u64,
    /// Bytes queued or collected for clients, counted once per stream.
    pub pending_bytes: u64,
    /// The newest revision whose changes all synced watchers have received.
    pub revision: i64,
    /// Number of published revisions not yet sent to synced watchers.
    pub lag_revisions: u64,
}

/// Data shared by the hub's handles, its streams and its steps.
pub(crate) struct Shared {
    pub options: Options,
    pub reader: StoreReader,
    /// Streams that need attention in the next step, each listed once.
    pub listed: Mutex<Vec<Arc<StreamShared>>>,
    /// Every open stream.
    open: Mutex<BTreeMap<u64, Arc<StreamShared>>>,
    opened_count: AtomicU64,
    /// The queue limit of each stream, which depends on the number of open ones: see [`Options::queues_bytes_max`].
    queue_bytes_max: AtomicUsize,
    requests_bytes_max: AtomicUsize,
    wake: Mutex<Option<Wake>>,
    pub stats: Mutex<HubStats>,
    pub is_stopped: AtomicBool,
}

impl Shared {
    pub fn new(reader: StoreReader, options: Options) -> Shared {
        let shared = Shared {
            options,
            reader,
            listed: Mutex::default(),
            open: Mutex::default(),
            opened_count: AtomicU64::new(0),
            queue_bytes_max: AtomicUsize::new(0),
            requests_bytes_max: AtomicUsize::new(0),
            wake: Mutex::new(None),
            stats: Mutex::default(),
            is_stopped: AtomicBool::new(false),
        };
        shared.share_among(0);
        shared
    }

    /// Registers a new stream, or returns None if the maximum number is open.
    pub fn open(&self, wake: Wake) -> Option<Arc<StreamShared>> {
        let mut open = self.open.lock();
        if open.len() >= self.options.streams_max {
            return None;
        }
        let number = self.opened_count.fetch_add(1, Ordering::Relaxed);
        let end = Arc::new(StreamShared::new(number, wake));
        open.insert(number, end.clone());
        self.share_among(open.len());
        drop(open);
        // Checked after the stream is registered, so that either this check or a concurrent `stop` ends the stream.
        if self.is_stopped.load(Ordering::SeqCst) {
            end.end(Ended::Stopped);
        }
        Some(end)
    }

    /// Every open stream.
    pub fn open_streams(&self) -> Vec<Arc<StreamShared>> {
        self.open.lock().values().cloned().collect()
    }

    /// Sets the hub's wake callback.
    pub fn set_wake(&self, wake: Wake) {
        *self.wake.lock() = Some(wake);
        self.wake_hub();
    }

    /// Lists a stream for the next step and wakes the hub.
    pub fn list(&self, end: &Arc<StreamShared>) {
        let was_listed = std::mem::replace(&mut end.channel.lock().is_listed, true);
        if !was_listed {
            self.listed.lock().push(end.clone());
            self.wake_hub();
        }
    }

    /// The maximum number of bytes queued for a stream.
    pub fn queue_bytes_max(&self) -> usize {
        self.queue_bytes_max.load(Ordering::Relaxed)
    }

    /// The limits for a stream's pending requests.
    pub fn inbox_limits(&self) -> InboxLimits {
        let bytes = self.requests_bytes_max.load(Ordering::Relaxed);
        InboxLimits { count: self.options.requests_max, bytes }
    }

    /// Divides the total limits among `count` streams.
    fn share_among(&self, count: usize) {
        let options = &self.options;
        let share = options.queues_bytes_max / count.max(1);
        // At least 1, so that an empty queue always accepts something.
        let of = |bytes_max: usize| bytes_max.min(share).max(1);
        self.queue_bytes_max.store(of(options.queue_bytes_max), Ordering::Relaxed);
        self.requests_bytes_max.store(of(options.requests_bytes_max), Ordering::Relaxed);
    }

    /// Called when the server has closed its side of a stream.
    pub fn close(&self, end: &Arc<StreamShared>) {
        let mut open = self.open.lock();
        open.remove(&end.number);
        self.share_among(open.len());
        drop(open);
        self.list(end);
    }

    /// Calls the hub's wake callback.
    pub fn wake_hub(&self) {
        let wake = self.wake.lock().clone();
        if let Some(wake) = wake {
            wake();
        }
    }

    /// Ends all open streams, and any opened later.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        for end in self.open_streams() {
            end.end(Ended::Stopped);
        }
        self.wake_hub();
    }
}
