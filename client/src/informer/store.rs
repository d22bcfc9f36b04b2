//! The local copy of the range, its options, and the log of recent events that every reader follows at its own speed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use kvorum_proto::api::mvccpb::KeyValue;
use kvorum_proto::api::mvccpb::event::EventType;
use tokio::sync::watch;

use crate::error::Error;

/// Default number of recent events in the log.
const LOG_EVENTS_MAX: usize = 65_536;
/// Default size of the recent events in the log, in bytes.
const LOG_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Default number of keys in one page of the list.
const PAGE_KEYS: usize = 1000;

/// Size charged for an event in addition to its keys and values.
const EVENT_BYTES: usize = 128;

/// An event of an [`Informer`](super::Informer). Clones are cheap, and share the key-values with the informer's copy.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// The complete range. Always the first event. It replaces all that was known, if it comes again because the reader
    /// had fallen behind.
    Listed(Listing),
    /// A key was written.
    Put {
        /// The key with its new value.
        kv: Arc<KeyValue>,
        /// The state before; `None` if the key is new.
        previous: Option<Arc<KeyValue>>,
    },
    /// A key was deleted.
    Deleted {
        /// The last state of the key.
        kv: Arc<KeyValue>,
        /// Revision of the deletion, or of the first state without the key if the deletion itself was compacted.
        revision: i64,
    },
}

/// All keys of a range at one revision.
#[derive(Clone, Debug, PartialEq)]
pub struct Listing {
    /// The revision.
    pub revision: i64,
    /// The key-values, sorted by key.
    pub kvs: Arc<[Arc<KeyValue>]>,
}

impl Event {
    /// Revision of the event.
    pub fn revision(&self) -> i64 {
        match self {
            Event::Listed(list) => list.revision,
            Event::Put { kv, .. } => kv.mod_revision,
            Event::Deleted { revision, .. } => *revision,
        }
    }
}

/// Options for [`Informer::with_options`](super::Informer::with_options).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InformerOptions {
    /// The end of the range, which is excluded. `None`: all keys with the prefix.
    pub(super) range_end: Option<Bytes>,
    pub(super) log_events_max: usize,
    pub(super) log_bytes_max: usize,
    pub(super) page_keys: usize,
}

impl Default for InformerOptions {
    fn default() -> InformerOptions {
        InformerOptions::new()
    }
}

impl InformerOptions {
    /// Copies all keys with the given prefix, and keeps up to 65,536 recent events of 64 MiB for slow handlers.
    pub fn new() -> InformerOptions {
        InformerOptions {
            range_end: None,
            log_events_max: LOG_EVENTS_MAX,
            log_bytes_max: LOG_BYTES_MAX,
            page_keys: PAGE_KEYS,
        }
    }

    /// Copies the keys from the given one up to `range_end`, which is excluded, instead of those with a prefix.
    pub fn until(self, range_end: impl Into<Bytes>) -> InformerOptions {
        InformerOptions { range_end: Some(range_end.into()), ..self }
    }

    /// Sets the number of recent events that are retained for handlers that fall behind. At least 1.
    pub fn log_events(self, count: usize) -> InformerOptions {
        InformerOptions { log_events_max: count.max(1), ..self }
    }

    /// Sets the size of the recent events that are retained, in bytes of keys and values. A single event may be larger.
    pub fn log_bytes(self, bytes: usize) -> InformerOptions {
        InformerOptions { log_bytes_max: bytes, ..self }
    }

    /// Sets the number of keys that are listed at once. At least 1.
    pub fn page_keys(self, count: usize) -> InformerOptions {
        InformerOptions { page_keys: count.max(1), ..self }
    }
}

/// A position in the log: the number of events before it, since the informer began.
pub(super) type Position = u64;

/// Copy and log, shared by the task that follows the servers and all readers.
pub(super) struct Store {
    state: RwLock<State>,
    /// Changes whenever a reader may have something new to read, and when the informer stops.
    notifier: watch::Sender<()>,
    log_events_max: usize,
    log_bytes_max: usize,
}

/// - `keys` is the state of the range at `revision`, and the result of all events in the log.
/// - `log` holds the events from position `log_start` on; `log_bytes` is the sum of their sizes.
#[derive(Default)]
struct State {
    keys: BTreeMap<Bytes, Arc<KeyValue>>,
    revision: i64,
    has_synced: bool,
    has_stopped: bool,
    last_error: Option<Error>,
    log: VecDeque<(Event, usize)>,
    log_start: Position,
    log_bytes: usize,
    /// The list at the end of the log, shared by readers that begin there.
    listing: Option<Listing>,
}

/// The result of a read.
pub(super) enum Read {
    Event(Event),
    /// There is nothing new. The notifier fires when there is.
    Nothing,
    Stopped,
}

impl Store {
    pub(super) fn new(options: &InformerOptions) -> Store {
        Store {
            state: RwLock::default(),
            notifier: watch::Sender::new(()),
            log_events_max: options.log_events_max,
            log_bytes_max: options.log_bytes_max,
        }
    }

    /// Returns a receiver that changes whenever there may be something new.
    pub(super) fn notifier(&self) -> watch::Receiver<()> {
        self.notifier.subscribe()
    }

    /// Returns the next event for a reader, and moves its position. A reader without a position, or one whose position
    /// is no longer in the log, gets the list.
    pub(super) fn read(&self, position: &mut Option<Position>) -> Read {
        {
            let state = self.reading();
            if state.has_stopped {
                return Read::Stopped;
            }
            if !state.has_synced {
                return Read::Nothing;
            }
            let at = position.and_then(|position| position.checked_sub(state.log_start));
            if let (Some(position), Some(at)) = (position.as_mut(), at) {
                let at = usize::try_from(at).unwrap_or(usize::MAX);
                let Some((event, _)) = state.log.get(at) else { return Read::Nothing };
                *position += 1;
                return Read::Event(event.clone());
            }
        }
        let mut state = self.writing();
        *position = Some(state.log_end());
        Read::Event(Event::Listed(state.listing()))
    }

    /// Replaces the copy with a new list. The log gets the differences, the deletions last, since their revisions are
    /// not known.
    pub(super) fn replace(&self, kvs: Vec<KeyValue>, revision: i64) {
        let mut state = self.writing();
        let mut gone = std::mem::take(&mut state.keys);
        let mut put = Vec::new();
        for kv in kvs {
            let previous = gone.remove(&kv.key);
            let kv = match previous {
                Some(previous) if previous.mod_revision == kv.mod_revision => previous,
                previous => {
                    let kv = Arc::new(kv);
                    put.push(Event::Put { kv: kv.clone(), previous });
                    kv
                }
            };
            state.keys.insert(kv.key.clone(), kv);
        }
        state.revision = revision;
        state.last_error = None;
        if std::mem::replace(&mut state.has_synced, true) {
            put.sort_by_key(Event::revision);
            let gone = gone.into_values().map(|kv| Event::Deleted { kv, revision });
            self.log(&mut state, put.into_iter().chain(gone));
        }
        drop(state);
        self.notifier.send_replace(());
    }

    /// Applies the events of an update, all at once. `revision` is that of its header.
    pub(super) fn apply(&self, events: Vec<kvorum_proto::api::mvccpb::Event>, revision: i64) {
        let mut state = self.writing();
        let mut emitted = Vec::with_capacity(events.len());
        for event in events {
            let event_type = event.r#type();
            let kv = event.kv.unwrap_or_default();
            let changed_at = kv.mod_revision;
            state.revision = state.revision.max(changed_at);
            match event_type {
                EventType::Put => {
                    let kv = Arc::new(kv);
                    let previous = state.keys.insert(kv.key.clone(), kv.clone());
                    emitted.push(Event::Put { kv, previous });
                }
                EventType::Delete => {
                    let deleted = state.keys.remove(&kv.key);
                    emitted.extend(deleted.map(|kv| Event::Deleted { kv, revision: changed_at }));
                }
            }
        }
        if emitted.is_empty() {
            state.revision = state.revision.max(revision);
        }
        state.last_error = None;
        self.log(&mut state, emitted);
        drop(state);
        self.notifier.send_replace(());
    }

    /// Adds events to the log, and drops the oldest ones beyond its limits.
    fn log(&self, state: &mut State, events: impl IntoIterator<Item = Event>) {
        state.listing = None;
        for event in events {
            let bytes = bytes(&event);
            state.log_bytes += bytes;
            state.log.push_back((event, bytes));
        }
        while state.log.len() > self.log_events_max
            || (state.log_bytes > self.log_bytes_max && state.log.len() > 1)
        {
            let Some((_, bytes)) = state.log.pop_front() else { break };
            state.log_bytes -= bytes;
            state.log_start += 1;
        }
    }

    /// Records why the servers cannot be followed at the moment.
    pub(super) fn failed(&self, error: Error) {
        self.writing().last_error = Some(error);
    }

    /// Ends all readers.
    pub(super) fn stop(&self) {
        self.writing().has_stopped = true;
        self.notifier.send_replace(());
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.reading().has_stopped
    }

    pub(super) fn has_synced(&self) -> bool {
        self.reading().has_synced
    }

    pub(super) fn revision(&self) -> i64 {
        self.reading().revision
    }

    pub(super) fn last_error(&self) -> Option<Error> {
        self.reading().last_error.clone()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Arc<KeyValue>> {
        self.reading().keys.get(key).cloned()
    }

    /// The current list; `None` before the first one.
    pub(super) fn list(&self) -> Option<Listing> {
        let mut state = self.writing();
        state.has_synced.then(|| state.listing())
    }

    fn reading(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn writing(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl State {
    fn log_end(&self) -> Position {
        self.log_start + self.log.len() as Position
    }

    fn listing(&mut self) -> Listing {
        let keys = &self.keys;
        let revision = self.revision;
        let listing = self
            .listing
            .get_or_insert_with(|| Listing { revision, kvs: keys.values().cloned().collect() });
        listing.revision = revision;
        listing.clone()
    }
}

fn bytes(event: &Event) -> usize {
    let of = |kv: &KeyValue| kv.key.len() + kv.value.len();
    EVENT_BYTES
        + match event {
            Event::Listed(_) => 0,
            Event::Put { kv, previous } => of(kv) + previous.as_deref().map_or(0, of),
            Event::Deleted { kv, .. } => of(kv),
        }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::api::mvccpb::event::EventType;
    use kvorum_proto::api::mvccpb::{self, KeyValue};

    use super::super::{Event, InformerOptions};
    use super::{Position, Read, Store};

    fn kv(key: &'static str, mod_revision: i64) -> KeyValue {
        KeyValue { key: key.into(), mod_revision, ..Default::default() }
    }

    fn event(r#type: EventType, key: &'static str, revision: i64) -> mvccpb::Event {
        mvccpb::Event { r#type: r#type.into(), kv: Some(kv(key, revision)), prev_kv: None }
    }

    /// Reads all there is, as text.
    fn read(store: &Store, position: &mut Option<Position>) -> Vec<String> {
        let name = |kv: &KeyValue| String::from_utf8(kv.key.to_vec()).unwrap();
        let mut emitted = Vec::new();
        while let Read::Event(event) = store.read(position) {
            let at = event.revision();
            emitted.push(match event {
                Event::Listed(list) => {
                    let keys: Vec<String> = list.kvs.iter().map(|kv| name(kv)).collect();
                    format!("list {} at {at}", keys.join(""))
                }
                Event::Put { kv, previous: None } => format!("new {} at {at}", name(&kv)),
                Event::Put { kv, .. } => format!("put {} at {at}", name(&kv)),
                Event::Deleted { kv, .. } => format!("deleted {} at {at}", name(&kv)),
            });
        }
        emitted
    }

    #[test]
    fn readers_get_the_list_and_then_every_event() {
        let store = Store::new(&InformerOptions::new());
        let (mut early, mut late) = (None, None);
        assert!(read(&store, &mut early).is_empty(), "there is no list yet");
        store.replace(vec![kv("a", 1), kv("b", 2)], 5);
        assert_eq!(read(&store, &mut early), ["list ab at 5"]);
        store.apply(vec![event(EventType::Put, "c", 6), event(EventType::Delete, "a", 7)], 9);
        assert_eq!(read(&store, &mut late), ["list bc at 7"]);
        store.apply(vec![event(EventType::Put, "b", 10)], 10);
        assert_eq!(read(&store, &mut early), ["new c at 6", "deleted a at 7", "put b at 10"]);
        assert_eq!(read(&store, &mut late), ["put b at 10"]);
        store.stop();
        assert!(matches!(store.read(&mut late), Read::Stopped));
    }

    #[test]
    fn a_new_list_is_reported_as_its_differences() {
        let store = Store::new(&InformerOptions::new());
        store.replace(vec![kv("a", 1), kv("b", 2), kv("c", 3)], 3);
        let mut position = None;
        read(&store, &mut position);
        store.replace(vec![kv("a", 9), kv("c", 3), kv("d", 8)], 12);
        assert_eq!(read(&store, &mut position), ["new d at 8", "put a at 9", "deleted b at 12"]);
        assert_eq!(store.revision(), 12);
    }

    #[test]
    fn a_reader_that_falls_out_of_the_log_gets_a_new_list() {
        let store = Store::new(&InformerOptions::new().log_events(2));
        store.replace(Vec::new(), 1);
        let (mut slow, mut quick) = (None, None);
        assert_eq!(read(&store, &mut slow), read(&store, &mut quick));
        for (revision, key) in (2..).zip(["a", "b", "c"]) {
            store.apply(vec![event(EventType::Put, key, revision)], revision);
            assert_eq!(read(&store, &mut quick), [format!("new {key} at {revision}")]);
        }
        assert_eq!(read(&store, &mut slow), ["list abc at 4"]);
        assert!(read(&store, &mut slow).is_empty());
    }

    #[test]
    fn the_log_is_bounded_in_bytes_but_holds_one_event() {
        let store = Store::new(&InformerOptions::new().log_bytes(0));
        store.replace(Vec::new(), 1);
        let mut position = None;
        read(&store, &mut position);
        store.apply(vec![event(EventType::Put, "a", 2)], 2);
        assert_eq!(read(&store, &mut position), ["new a at 2"]);
        store.apply(vec![event(EventType::Put, "b", 3), event(EventType::Put, "c", 4)], 4);
        assert_eq!(read(&store, &mut position), ["list abc at 4"]);
    }
}
