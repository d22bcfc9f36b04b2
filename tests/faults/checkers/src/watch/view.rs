//! One watcher, while its responses are compared with the store.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::api::etcdserverpb::WatchResponse;
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_proto::api::mvccpb::{Event, KeyValue};

use super::{Compactions, Guarantee, asks_for};
use crate::fault::Fault;
use crate::history::{Moment, ReceivedResponse, Watcher};
use crate::model::{Change, Store};
use crate::words;

type CheckResult = Result<(), Fault<Guarantee>>;

/// The position of a watcher at its end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reached {
    /// The revision up to which all events have come.
    pub complete: i64,
    /// The revision from which the next watcher must resume.
    pub next: i64,
}

/// The state of a watcher while its responses are checked against the store.
pub(super) struct View<'a> {
    store: &'a Store,
    compactions: &'a Compactions,
    watcher: &'a Watcher,
    /// The first revision to be watched; None before the `created` response.
    start: Option<i64>,
    /// The compaction revision for which the watcher was cancelled; None while it lives.
    canceled_for: Option<i64>,
    /// The events that came, by revision and place in it.
    reported: BTreeSet<(i64, usize)>,
    /// The newest revision of any event or progress response.
    newest: i64,
    /// The revision up to which no event is missing.
    complete: i64,
    /// Fragments of a response that is not complete yet.
    parts: Vec<&'a ReceivedResponse>,
}

impl<'a> View<'a> {
    pub(super) fn new(
        store: &'a Store,
        compactions: &'a Compactions,
        watcher: &'a Watcher,
    ) -> View<'a> {
        View {
            store,
            compactions,
            watcher,
            start: None,
            canceled_for: None,
            reported: BTreeSet::new(),
            newest: 0,
            complete: 0,
            parts: Vec::new(),
        }
    }

    /// Checks all responses. Returns how far the watcher came; None if it was not created.
    pub(super) fn check(mut self) -> Result<Option<Reached>, Fault<Guarantee>> {
        self.watcher.heard.iter().try_for_each(|heard| self.hear(heard))?;
        Ok(self.start.map(|start| {
            let complete = self.newest.max(start - 1);
            Reached { complete, next: self.canceled_for.unwrap_or(complete + 1) }
        }))
    }

    fn fault(
        &self,
        guarantee: Guarantee,
        what: impl Into<String>,
        heard: &ReceivedResponse,
    ) -> Fault<Guarantee> {
        let heard = format!("[{}] {}", heard.at.place, words::message(&heard.response));
        Fault::new(guarantee, what).between([self.watcher.to_string(), heard])
    }

    fn hear(&mut self, heard: &'a ReceivedResponse) -> CheckResult {
        let response = &heard.response;
        if self.canceled_for.is_some() {
            let what = "a response after the end of the watcher";
            return Err(self.fault(Guarantee::RightlyCancelled, what, heard));
        }
        self.form(heard)?;
        if response.created {
            return self.created(heard);
        }
        let Some(start) = self.start else {
            // A response for the whole stream has nothing to do with a watcher that is not created yet.
            let is_of_stream = response.watch_id < 0 && response.events.is_empty();
            let what = "a response before the watcher was created";
            let fault = || self.fault(Guarantee::CreatedFirst, what, heard);
            return if is_of_stream { Ok(()) } else { Err(fault()) };
        };
        if response.canceled {
            return self.canceled(start, heard);
        }
        if response.events.is_empty() {
            return self.progress(start, heard);
        }
        self.parts.push(heard);
        if response.fragment {
            return Ok(());
        }
        self.events(start, heard)
    }

    /// Checks what holds for every response.
    fn form(&self, heard: &ReceivedResponse) -> CheckResult {
        let response = &heard.response;
        let what = if response.header.is_none() {
            "a response without a header"
        } else if response.fragment && !self.watcher.request.fragment {
            "a fragment that was not asked for"
        } else if response.events.is_empty() && !self.parts.is_empty() {
            "a response between fragments"
        } else {
            return Ok(());
        };
        Err(self.fault(Guarantee::WellFormed, what, heard))
    }

    fn created(&mut self, heard: &ReceivedResponse) -> CheckResult {
        if self.start.is_some() {
            return Err(self.fault(Guarantee::CreatedFirst, "created twice", heard));
        }
        if !heard.response.events.is_empty() {
            let what = "events in the response that creates the watcher";
            return Err(self.fault(Guarantee::CreatedFirst, what, heard));
        }
        let start = match self.watcher.request.start_revision {
            0 => revision(&heard.response) + 1,
            start => start,
        };
        self.start = Some(start);
        self.complete = start - 1;
        if heard.response.canceled {
            return Err(self.fault(Guarantee::RightlyCancelled, "refused", heard));
        }
        Ok(())
    }

    fn canceled(&mut self, start: i64, heard: &ReceivedResponse) -> CheckResult {
        let compacted = heard.response.compact_revision;
        self.canceled_for = Some(compacted);
        if compacted == 0 {
            // No client here cancels a single watcher; it closes the stream.
            let what = "cancelled without a request or a compaction";
            return Err(self.fault(Guarantee::RightlyCancelled, what, heard));
        }
        if revision(&heard.response) != 0 || !heard.response.events.is_empty() {
            let what = "a cancellation with a revision or with events";
            return Err(self.fault(Guarantee::WellFormed, what, heard));
        }
        let next = start.max(self.newest + 1);
        let is_cause =
            |(revision, call): &(i64, Moment)| *revision == compacted && *call < heard.at;
        if next >= compacted || !self.compactions.iter().any(is_cause) {
            let what = format!("cancelled for a compaction to {compacted}, but {next} is next");
            return Err(self.fault(Guarantee::RightlyCancelled, what, heard));
        }
        Ok(())
    }

    fn progress(&mut self, start: i64, heard: &ReceivedResponse) -> CheckResult {
        let done = revision(&heard.response);
        // A watcher without a start revision gets progress from its creation on, even if nothing has happened since.
        let asked = if self.watcher.request.start_revision == 0 { start - 1 } else { start };
        let least = self.newest.max(asked);
        if done < least {
            let what = format!("progress {done} after revision {least}");
            return Err(self.fault(Guarantee::Bookmarkable, what, heard));
        }
        if let Some(missing) = self.missing(done, heard.at) {
            let what = format!("progress {done}, but an event is missing: {}", text(missing));
            return Err(self.fault(Guarantee::Bookmarkable, what, heard));
        }
        self.newest = self.newest.max(done);
        Ok(())
    }

    /// Checks the events of a response, with all its fragments.
    fn events(&mut self, start: i64, last: &'a ReceivedResponse) -> CheckResult {
        let parts = std::mem::take(&mut self.parts);
        let mut counts: BTreeMap<i64, usize> = BTreeMap::new();
        let has_reported = !self.reported.is_empty();
        for heard in &parts {
            for event in &heard.response.events {
                let revision = self.event(start, event, heard)?;
                *counts.entry(revision).or_default() += 1;
            }
        }
        for (revision, count) in &counts {
            let expected = self.expected(*revision, last.at).count();
            if *count < expected {
                let what =
                    format!("{count} of {expected} changes of revision {revision} in one response");
                return Err(self.fault(Guarantee::Atomic, what, last));
            }
        }
        let newest = counts.keys().next_back().copied().unwrap_or_default();
        if revision(&last.response) < newest {
            let what = format!(
                "an event of revision {newest} in a response of revision {}",
                revision(&last.response)
            );
            return Err(self.fault(Guarantee::Bookmarkable, what, last));
        }
        if let Some(missing) = self.missing(newest, last.at) {
            let guarantee = match has_reported {
                _ if self.comes_after(last, missing) => Guarantee::Ordered,
                true => Guarantee::Reliable,
                false => Guarantee::Resumable,
            };
            return Err(self.fault(guarantee, format!("missing: {}", text(missing)), last));
        }
        Ok(())
    }

    /// Checks one event and returns its revision.
    fn event(
        &mut self,
        start: i64,
        event: &Event,
        heard: &ReceivedResponse,
    ) -> Result<i64, Fault<Guarantee>> {
        let kv = event.kv.clone().unwrap_or_default();
        let is_delete = event.r#type() == EventType::Delete;
        let revision = kv.mod_revision;
        let text = words::event(event);
        let fault = |guarantee, what: String| Err(self.fault(guarantee, what, heard));
        if !asks_for(&self.watcher.request, is_delete, &kv.key) {
            return fault(Guarantee::Filtered, format!("not requested: {text}"));
        }
        if revision < start {
            return fault(
                Guarantee::Resumable,
                format!("{text} is before the start revision {start}"),
            );
        }
        let is_it = |change: &Change| change.kv.key == kv.key && change.is_delete == is_delete;
        let changes = self.store.changes(revision).iter().enumerate();
        let same: Vec<(usize, &Change)> = changes.filter(|(_, change)| is_it(change)).collect();
        let Some((last, change)) = same.last() else {
            return fault(Guarantee::True, format!("{text} did not happen"));
        };
        let left = same.iter().find(|(place, _)| !self.reported.contains(&(revision, *place)));
        let Some((place, _)) = left else {
            return fault(Guarantee::Unique, format!("{text} again"));
        };
        if same.len() == 1 && change.kv != kv {
            let KeyValue { create_revision, version, .. } = change.kv;
            let is_same_put = change.kv == KeyValue { create_revision, version, ..kv };
            let guarantee = if is_same_put { Guarantee::IsCreate } else { Guarantee::True };
            let right = words::key_value(&change.kv);
            return fault(guarantee, format!("{text}, expected {right}"));
        }
        if self.reported.last().is_some_and(|newest| (revision, *last) < *newest)
            || revision <= self.newest
        {
            return fault(Guarantee::Ordered, format!("{text} after {}", self.newest));
        }
        if let Some(previous) = self.wrong_previous(event, heard) {
            let reported = event.prev_kv.as_ref().map_or("nothing".to_owned(), words::key_value);
            let what = format!("{text}: the previous value is {previous}, not {reported}");
            return fault(Guarantee::PreviousValue, what);
        }
        let place = (revision, *place);
        self.reported.insert(place);
        Ok(revision)
    }

    /// The expected previous value as text, if the event has another one.
    fn wrong_previous(&self, event: &Event, heard: &ReceivedResponse) -> Option<String> {
        let kv = event.kv.as_ref()?;
        let before = self.store.at(&kv.key, kv.mod_revision - 1);
        let expected = before.filter(|_| self.watcher.request.prev_kv);
        let may_lack = || {
            let may_be =
                |(revision, call): &(i64, Moment)| *revision >= kv.mod_revision && *call < heard.at;
            self.compactions.iter().any(may_be)
        };
        let is_right = match (&event.prev_kv, expected) {
            (None, Some(_)) => may_lack(),
            (found, expected) => found.as_ref() == expected,
        };
        (!is_right).then(|| expected.map_or("nothing".to_owned(), words::key_value))
    }

    /// The changes of a revision that the watcher asks for, with their places.
    fn expected(&self, revision: i64, at: Moment) -> impl Iterator<Item = (usize, &'a Change)> {
        let request = &self.watcher.request;
        let changes = self.store.changes(revision);
        // A compaction keeps only the last change of each key of its own revision.
        let may_lack = self.compactions.iter().any(|(to, call)| *to == revision && *call < at);
        let is_last = move |place: usize, change: &Change| {
            changes[place + 1..].iter().all(|later| later.kv.key != change.kv.key)
        };
        let asked = move |(place, change): &(usize, &Change)| {
            asks_for(request, change.is_delete, &change.kv.key)
                && (!may_lack || is_last(*place, change))
        };
        changes.iter().enumerate().filter(asked)
    }

    /// Finds a change up to a revision that the watcher asks for and did not get.
    fn missing(&mut self, up_to: i64, at: Moment) -> Option<&'a Change> {
        while self.complete < up_to {
            let next = self.complete + 1;
            for (place, change) in self.expected(next, at) {
                if !self.reported.contains(&(next, place)) {
                    return Some(change);
                }
            }
            self.complete = next;
        }
        self.newest = self.newest.max(up_to);
        None
    }

    /// True if a change comes in a later response than it should.
    fn comes_after(&self, heard: &ReceivedResponse, change: &Change) -> bool {
        let later = self.watcher.heard.iter().filter(|later| later.at > heard.at);
        let mut events = later.flat_map(|later| &later.response.events);
        let place = (&change.kv.key, change.kv.mod_revision);
        events.any(|event| event.kv.as_ref().is_some_and(|kv| (&kv.key, kv.mod_revision) == place))
    }
}

fn text(change: &Change) -> String {
    let kind = if change.is_delete { "delete" } else { "put" };
    format!("{kind} {}", words::key_value(&change.kv))
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}
