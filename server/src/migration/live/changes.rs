//! The changes of a running cluster, revision by revision.

use std::vec::IntoIter;

use futures_util::FutureExt;
use kvorum_client::{Error, Watch, WatchOptions, WatchUpdate};
use kvorum_proto::api::mvccpb::Event;
use kvorum_proto::api::mvccpb::event::EventType;

use super::error::{MigrateError, Result};
use super::remote::Remote;
use crate::migration::relay::EVERY_KEY;

/// Size of the changes that are read ahead. One response may exceed it.
const BUFFER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Number of deletions from which on those of neighbouring keys are joined.
const DELETIONS_JOINED_MIN: usize = 1000;

/// One revision with all its changes, in their order.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Revision {
    pub(super) main: i64,
    pub(super) events: Vec<Event>,
}

impl Revision {
    /// The size of its keys and values.
    pub(super) fn bytes(&self) -> usize {
        let pairs = self.events.iter().filter_map(|event| event.kv.as_ref());
        pairs.map(|kv| kv.key.len() + kv.value.len()).sum()
    }

    /// True if there are so many deletions, and nothing else, that they should be joined.
    pub(super) fn is_large_deletion(&self) -> bool {
        self.events.len() >= DELETIONS_JOINED_MIN
            && self.events.iter().all(|event| event.r#type() == EventType::Delete)
    }
}

/// A watch of all keys. It resumes at another member when one fails.
pub(super) struct Changes {
    source: Remote,
    watch: Watch,
    batch_max: usize,
    /// Revisions that were received and not returned yet.
    received: IntoIter<Revision>,
    /// The last revision that was received.
    last: i64,
    /// The end of the watch, if it came together with revisions.
    end: Option<Error>,
}

impl Changes {
    /// Receives everything after revision `last`.
    pub(super) fn after(source: &Remote, last: i64, batch_max: usize) -> Changes {
        let options = WatchOptions::new().from_key().start_revision(last.saturating_add(1));
        let options = options.fragment().queue_bytes(BUFFER_BYTES_MAX);
        let watch = source.client.requiring_leader().watch(EVERY_KEY, options);
        let received = IntoIter::default();
        Changes { source: source.clone(), watch, batch_max, received, last, end: None }
    }

    /// The next revisions, without gaps, and at most `batch_max`. Nothing is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Result<Vec<Revision>> {
        if self.received.as_slice().is_empty() {
            self.received = self.receive().await?.into_iter();
        }
        Ok(self.received.by_ref().take(self.batch_max).collect())
    }

    /// Waits for a revision, and returns all that have arrived.
    async fn receive(&mut self) -> Result<Vec<Revision>> {
        let mut revisions = Vec::new();
        while self.end.is_none() {
            let update = match revisions.is_empty() {
                true => Some(self.watch.next().await),
                false => self.watch.next().now_or_never(),
            };
            match update.map(|update| update.unwrap_or(Err(Error::WatchEnded))) {
                Some(Ok(update)) => self.add(update, &mut revisions)?,
                Some(Err(error)) => self.end = Some(error),
                None => break,
            }
        }
        match self.end.clone().filter(|_| revisions.is_empty()) {
            Some(Error::Compacted { compact_revision }) => {
                Err(MigrateError::Compacted(compact_revision))
            }
            Some(error) => self.source.checked(Err(error)),
            None => Ok(revisions),
        }
    }

    fn add(&mut self, update: WatchUpdate, revisions: &mut Vec<Revision>) -> Result<()> {
        for event in update.events {
            let main = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            match revisions.last_mut() {
                Some(open) if open.main == main => open.events.push(event),
                _ if main == self.last.saturating_add(1) => {
                    self.last = main;
                    revisions.push(Revision { main, events: vec![event] });
                }
                _ => return Err(MigrateError::Gap { last: self.last, found: main }),
            }
        }
        Ok(())
    }
}
