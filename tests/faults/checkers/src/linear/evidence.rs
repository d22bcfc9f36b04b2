//! The facts about revisions that responses show: when each key was last written, and with which value.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::response_op::Response;
use kvorum_proto::api::etcdserverpb::{RangeRequest, RangeResponse, TxnResponse};
use kvorum_proto::api::mvccpb::KeyValue;
use kvorum_proto::api::mvccpb::event::EventType;

use crate::history::{History, Input, Moment, Op, Output, Watcher};
use crate::model::{Change, KeyRange, is_bounded, is_local};

/// True if the response says that its request made the revision in the header.
pub fn makes_revision(output: &Output) -> bool {
    match output {
        Output::Put(_) => true,
        Output::DeleteRange(response) => response.deleted > 0,
        Output::Txn(response) => txn_makes_revision(response),
        _ => false,
    }
}

fn txn_makes_revision(response: &TxnResponse) -> bool {
    let mut waiting = vec![response];
    while let Some(response) = waiting.pop() {
        for op in response.responses.iter().filter_map(|op| op.response.as_ref()) {
            match op {
                Response::ResponsePut(_) => return true,
                Response::ResponseDeleteRange(deleted) if deleted.deleted > 0 => return true,
                Response::ResponseTxn(inner) => waiting.push(inner),
                _ => {}
            }
        }
    }
    false
}

/// The agreement of a guess with watchers and serializable reads, which other checkers check.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Agreement {
    /// They showed exactly this change.
    Shown,
    /// They showed a part of the change. A watcher of some keys shows no more, but a watcher of all keys shows
    /// everything.
    InPart,
    /// They showed nothing about it.
    Open,
    /// They showed something else.
    Unconfirmed,
}

/// The result of a serializable read of whole ranges: the last write of each key.
#[derive(Debug)]
struct Held {
    keys: KeyRange,
    written: BTreeMap<Bytes, i64>,
}

/// The known facts about revisions and keys.
#[derive(Debug, Default)]
pub struct Evidence {
    /// Key-values shown by the responses checked here, by revision and key.
    written: BTreeMap<(i64, Bytes), KeyValue>,
    /// For each key, the revisions at which those responses showed it, with its mod revision then.
    seen: BTreeMap<Bytes, BTreeMap<i64, i64>>,
    /// Key-values shown by watchers and serializable reads, by revision and key; None for a deletion.
    hints: BTreeMap<(i64, Bytes), Option<KeyValue>>,
    /// For each key, the create revision that they showed for a mod revision.
    lives: BTreeMap<Bytes, BTreeMap<i64, i64>>,
    /// States shown by serializable reads, by revision.
    held: BTreeMap<i64, Vec<Held>>,
    /// The place in the history at which they first showed this revision.
    first_reported: BTreeMap<i64, u64>,
}

impl Evidence {
    /// The evidence of a whole history.
    pub fn new(history: &History) -> Evidence {
        let mut evidence = Evidence::of(&history.ops);
        evidence.hear(&history.watchers);
        evidence
    }

    /// The evidence of some requests, for the keys of these requests.
    pub fn of<'a>(ops: impl IntoIterator<Item = &'a Op>) -> Evidence {
        let mut evidence = Evidence::default();
        for op in ops {
            let is_hint = is_local(&op.input);
            let now = op.output.revision().unwrap_or_default();
            if let Some(end) = op.end.filter(|_| is_hint) {
                evidence.tell(now, end);
            }
            match (&op.input, &op.output) {
                (Input::Range(request), Output::Range(found)) => {
                    let at = if request.revision > 0 { request.revision } else { now };
                    evidence.show(found, (!request.keys_only).then_some(at), is_hint);
                    if is_hint && is_whole(request, found) {
                        let written = found.kvs.iter().map(|kv| (kv.key.clone(), kv.mod_revision));
                        let held = Held {
                            keys: KeyRange::new(&request.key, &request.range_end),
                            written: written.collect(),
                        };
                        evidence.held.entry(at).or_default().push(held);
                    }
                }
                // A read within a transaction names no revision; the request is needed for that.
                (Input::Txn(_), Output::Txn(response)) if is_hint => evidence.show_txn(response),
                _ => {}
            }
        }
        evidence
    }

    fn hear(&mut self, watchers: &[Watcher]) {
        for heard in watchers.iter().flat_map(|watcher| &watcher.heard) {
            for event in &heard.response.events {
                event.prev_kv.iter().for_each(|kv| self.hint(kv));
                let Some(kv) = &event.kv else { continue };
                match event.r#type() {
                    EventType::Put => self.hint(kv),
                    EventType::Delete => {
                        self.hints.insert((kv.mod_revision, kv.key.clone()), None);
                    }
                }
                self.tell(kv.mod_revision, heard.at);
            }
        }
        let mut first = u64::MAX;
        for place in self.first_reported.values_mut().rev() {
            first = first.min(*place);
            *place = first;
        }
    }

    fn tell(&mut self, revision: i64, at: Moment) {
        let first = self.first_reported.entry(revision).or_insert(at.place);
        *first = at.place.min(*first);
    }

    /// True if watchers or serializable reads had shown this revision, or a later one, before `call`.
    pub fn was_reported_before(&self, revision: i64, call: Moment) -> bool {
        self.first_reported.range(revision..).next().is_some_and(|(_, first)| *first < call.place)
    }

    fn hint(&mut self, kv: &KeyValue) {
        self.hints.entry((kv.mod_revision, kv.key.clone())).or_insert_with(|| Some(kv.clone()));
        let lives = self.lives.entry(kv.key.clone()).or_default();
        lives.insert(kv.mod_revision, kv.create_revision);
    }

    fn show(&mut self, found: &RangeResponse, at: Option<i64>, is_hint: bool) {
        let Some(at) = at else { return };
        for kv in &found.kvs {
            if is_hint {
                self.hint(kv);
                continue;
            }
            self.written.insert((kv.mod_revision, kv.key.clone()), kv.clone());
            self.seen.entry(kv.key.clone()).or_default().insert(at, kv.mod_revision);
        }
    }

    fn show_txn(&mut self, response: &TxnResponse) {
        for op in &response.responses {
            if let Some(Response::ResponseRange(found)) = &op.response {
                self.show(found, Some(0), true);
            }
        }
    }

    /// The newest revision that watchers or serializable reads showed.
    pub fn last_shown(&self) -> i64 {
        self.hints.last_key_value().map_or(0, |((revision, _), _)| *revision)
    }

    /// Compares a revision made of these changes with the evidence. None if some checked response would be wrong.
    pub fn agrees(&self, revision: i64, changes: &[Change]) -> Option<Agreement> {
        let change_of = |key: &Bytes| changes.iter().rev().find(|change| change.kv.key == *key);
        for ((_, key), kv) in shown_at(&self.written, revision) {
            if change_of(key).is_none_or(|change| change.is_delete || change.kv != *kv) {
                return None;
            }
        }
        if changes.iter().any(|change| self.was_seen_around(&change.kv.key, revision)) {
            return None;
        }
        let held = |change: &Change| self.held_next(&change.kv.key, revision);
        let is_unconfirmed = |change: &Change| {
            self.was_shown_around(change, revision)
                || held(change).flatten().is_some_and(|written| written < revision)
        };
        if changes.iter().any(is_unconfirmed) {
            return Some(Agreement::Unconfirmed);
        }
        let mut shown = BTreeSet::new();
        for ((_, key), hint) in shown_at(&self.hints, revision) {
            let left = |change: &Change| (!change.is_delete).then(|| change.kv.clone());
            if change_of(key).is_none_or(|change| left(change) != *hint) {
                return Some(Agreement::Unconfirmed);
            }
            shown.insert(key);
        }
        let is_whole = changes.iter().all(|change| shown.contains(&change.kv.key));
        let is_gone = |change: &Change| change.is_delete && held(change) == Some(None);
        match (shown.is_empty(), is_whole) {
            (true, _) if changes.iter().any(is_gone) => Some(Agreement::InPart),
            (true, _) => Some(Agreement::Open),
            (false, true) => Some(Agreement::Shown),
            (false, false) => Some(Agreement::InPart),
        }
    }

    /// The mod revision of a key in the first serializable read at this revision or later that covers the key.
    /// `Some(None)` means that the key did not exist.
    fn held_next(&self, key: &Bytes, revision: i64) -> Option<Option<i64>> {
        let mut states = self.held.range(revision..).flat_map(|(_, states)| states);
        let state = states.find(|state| state.keys.contains(key))?;
        Some(state.written.get(key).copied())
    }

    /// True if a later response shows the key as it was before this revision.
    fn was_seen_around(&self, key: &Bytes, revision: i64) -> bool {
        let seen = self.seen.get(key).and_then(|seen| seen.range(revision..).next());
        seen.is_some_and(|(_, written)| *written < revision)
    }

    /// True if the key was shown with another create revision than it has after this change.
    fn was_shown_around(&self, change: &Change, revision: i64) -> bool {
        let lives = self.lives.get(&change.kv.key);
        // A transaction may put the key in the revision in which it deletes it.
        let from = revision + i64::from(change.is_delete);
        let next = lives.and_then(|lives| lives.range(from..).next());
        next.is_some_and(|(_, created)| {
            let is_same = !change.is_delete && change.kv.create_revision == *created;
            *created <= revision && !is_same
        })
    }
}

/// True if a response contains every key of its range.
fn is_whole(request: &RangeRequest, found: &RangeResponse) -> bool {
    !request.count_only && !found.more && !is_bounded(request)
}

fn shown_at<T>(
    map: &BTreeMap<(i64, Bytes), T>,
    revision: i64,
) -> impl Iterator<Item = (&(i64, Bytes), &T)> {
    map.range((revision, Bytes::new())..(revision + 1, Bytes::new()))
}
