//! openraft's log storage, on top of the write-ahead log.
//!
//! - An append is visible to readers when it returns, and durable when its callback is called. openraft never waits for
//!   it.
//! - A vote is durable when `save_vote` returns. So is a truncation.
//! - The commit index is not synced by itself. It is written together with the next record, or at once if it passes a
//!   change of the auth state: a member that restarts without a quorum must know its newest users.
//! - Entries that are not applied are never purged. Of the others, only as many are purged as `retention` allows, even
//!   if openraft asks for more.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt, stream};
use kvorum_machine::Leadership;
use kvorum_types::Position;
use kvorum_wal::{Done, Log, LogEntry, Read};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use super::sole_member::SoleMember;
use crate::environment::{Divergence, FatalError, MESSAGE_BYTES_MAX, Runtime, Stop};
use crate::peers::OwnHistory;
use crate::peers::messages::{
    Entry, LogId, Payload, TypeConfig, Vote, codec, log_id, position, vote_from_log, vote_to_log,
};
use crate::raft::{AuthChanges, LogEvents};

/// Maximum bytes of entries in one read for a peer. A single longer entry is read whole.
const PEER_READ_BYTES_MAX: usize = 1024 * 1024;
const _: () = assert!(PEER_READ_BYTES_MAX < MESSAGE_BYTES_MAX, "a read is sent as one message");
/// Maximum bytes of entries in one read for the applier.
const APPLY_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The index of the newest applied entry.
pub(crate) type AppliedIndex = Arc<dyn Fn() -> Option<u64> + Send + Sync>;
/// The last index that may be purged. None while no entry may be.
pub(crate) type PurgeLimit = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

/// Implements openraft's log storage.
///
/// - The term of the vote never decreases, and a term has one vote. Only the term's elected leader replaces it.
/// - `committed <= last`, and a truncation keeps every committed entry.
/// - `purged <= applied`
#[derive(Clone)]
pub(crate) struct LogStore {
    log: Log,
    voters: Arc<SoleMember>,
    applied: AppliedIndex,
    purge_limit: PurgeLimit,
    stop: Arc<Stop>,
    pub(crate) events: Arc<LogEvents>,
    pub(crate) auth_changes: Arc<AuthChanges>,
    hides_committed: bool,
    /// The id for this member's leaderships, and the history that records all. None in openraft's storage tests.
    history: Option<(u64, Arc<OwnHistory>)>,
}

impl LogStore {
    pub(crate) fn new(
        log: Log,
        voters: Arc<SoleMember>,
        applied: AppliedIndex,
        purge_limit: PurgeLimit,
        stop: Arc<Stop>,
    ) -> LogStore {
        LogStore {
            log,
            voters,
            applied,
            purge_limit,
            stop,
            events: Arc::default(),
            auth_changes: Arc::default(),
            hides_committed: false,
            history: None,
        }
    }

    /// Puts `id` into the first entry of each term in which this member leads, and reports all such entries to `history`.
    pub(crate) fn record_leaderships(&mut self, id: u64, history: Arc<OwnHistory>) {
        self.history = Some((id, history));
    }

    /// Hides the log's commit index from openraft, which would apply up to it before the workers and the connections run.
    /// The member learns it again from a leader.
    pub(crate) fn hide_committed(&mut self) {
        self.hides_committed = true;
    }

    /// Limits `range` to the entries that the log holds.
    fn clamp_range(&self, range: impl RangeBounds<u64>) -> Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let first = self.log.first_index().unwrap_or(u64::MAX);
        let after = self.log.last().map_or(0, |last| last.index + 1);
        let start = start.max(first);
        start..end.min(after).max(start)
    }

    /// Reads at least one entry of `range`, unless it is empty.
    async fn read_some(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let read = read_entries(&self.log, range.clone(), bytes_max).await?;
        record_failure(&self.stop, &read);
        let entries = read?;
        check_start(&entries, range.start)?;
        let read = entries.into_iter().map(entry_from_log).collect();
        record_failure(&self.stop, &read);
        read
    }

    /// Reads all entries of `range`, a limited batch at a time.
    fn read_all(&self, range: Range<u64>) -> impl Stream<Item = io::Result<Entry>> + Send {
        let batches = stream::try_unfold(range, move |range| async move {
            let entries = self.read_some(range.clone(), APPLY_READ_BYTES_MAX).await?;
            let rest = range.start + entries.len() as u64..range.end;
            debug_assert!(rest.start <= rest.end, "read too far: {rest:?}");
            let batch = stream::iter(entries.into_iter().map(Ok));
            io::Result::Ok((!range.is_empty()).then_some((batch, rest)))
        });
        batches.try_flatten()
    }
}

/// Reads entries from memory, or else by the log's reader. The outer error says that the reader has stopped, which is no
/// failure of the log.
pub(crate) async fn read_entries(
    log: &Log,
    range: Range<u64>,
    bytes_max: usize,
) -> io::Result<io::Result<Vec<LogEntry>>> {
    if let Read::Entries(entries) = log.read(range.clone(), bytes_max) {
        return Ok(Ok(entries));
    }
    let (tx, rx) = oneshot::channel();
    // A dropped receiver means that the read is no longer needed.
    log.read_on_disk(range, bytes_max, Box::new(move |read| drop(tx.send(read))));
    rx.await.map_err(|_| io::Error::other("the log's reader has stopped"))
}

/// Checks that the vote `new` may replace the saved one (Raft thesis 3.4).
fn check_vote(saved: Option<kvorum_wal::Vote>, new: kvorum_wal::Vote) {
    // The vote of term 0 is a placeholder from the bootstrap.
    let Some(saved) = saved.filter(|saved| saved.term > 0) else { return };
    assert!(saved.term <= new.term, "the term goes back from {saved:?} to {new:?}");
    assert!(
        saved.term < new.term || saved.candidate == new.candidate || new.committed,
        "a second vote in one term: {new:?} after {saved:?}"
    );
}

/// Checks that a read returned something and begins at `start`, so that a gap in the log is never skipped.
fn check_start(entries: &[LogEntry], start: u64) -> io::Result<()> {
    let returned = match entries.first() {
        Some(entry) if entry.position.index == start => return Ok(()),
        Some(entry) => format!("entry {}", entry.position),
        None => "nothing".to_owned(),
    };
    Err(invalid(format!("reading log entry {start} returned {returned}")))
}

pub(crate) fn entry_from_log(entry: LogEntry) -> io::Result<Entry> {
    let LogEntry { position, kind, payload } = entry;
    codec::entry_from_parts(position, u32::from(kind), payload)
        .map_err(|error| invalid(format!("entry {position}: {error}")))
}

/// Stops the member if the log failed. Called before openraft sees the error, because openraft would stop without the
/// cause.
fn record_failure<A>(stop: &Stop, result: &io::Result<A>) {
    if let Err(error) = result {
        // While a member stops, its log may be closed before openraft has exited.
        if stop.is_stopped() && kvorum_wal::is_closed(error) {
            return;
        }
        let error = io::Error::new(error.kind(), error.to_string());
        stop.fail(FatalError::Log(Arc::new(error)));
    }
}

/// Calls `submit` with a callback and waits until the callback is called.
async fn wait_for(stop: &Arc<Stop>, submit: impl FnOnce(Done)) -> io::Result<()> {
    let (tx, rx) = oneshot::channel();
    let stop = stop.clone();
    submit(Box::new(move |done| {
        record_failure(&stop, &done);
        drop(tx.send(done));
    }));
    rx.await.map_err(|_| io::Error::other("the log's writer has stopped"))?
}

impl<R: Runtime> RaftLogReader<TypeConfig<R>> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read_all(self.clamp_range(range)).try_collect().await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote().as_ref().map(vote_from_log))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_some(self.clamp_range(start..end), PEER_READ_BYTES_MAX).await
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read_all(self.clamp_range(range))
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let first = position(range.start());
        let last = position(range.end());
        let term_at = |index| {
            self.log
                .term_at(index)
                .ok_or_else(|| invalid(format!("entry {index} is not in the log")))
        };
        let mut ends = Vec::new();
        let mut next = first.index;
        while next <= last.index {
            let term = term_at(next)?;
            // Find the last entry of this term by binary search: terms never decrease.
            let mut inside = next;
            let mut outside = last.index + 1;
            while inside + 1 < outside {
                let middle = inside + (outside - inside) / 2;
                if term_at(middle)? == term { inside = middle } else { outside = middle }
            }
            ends.push(log_id(Position::new(term, inside)));
            next = inside + 1;
        }
        Ok(ends)
    }
}

impl<R: Runtime> RaftLogStorage<TypeConfig<R>> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig<R>>> {
        let purged = self.log.purged();
        Ok(LogState {
            last_purged_log_id: purged.map(log_id),
            last_log_id: self.log.last().or(purged).map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        check_vote(self.log.vote(), vote_to_log(vote));
        self.voters.voted(vote);
        wait_for(&self.stop, |done| self.log.save_vote(vote_to_log(vote), done)).await?;
        self.voters.saved(vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            // An append that failed is not in the log. It has stopped the member, but not yet openraft.
            debug_assert!(
                self.log.last() >= Some(position(&committed)) || self.stop.is_stopped(),
                "{committed} is committed, the log ends at {:?}",
                self.log.last()
            );
            let first_uncommitted = self.log.committed().map_or(0, |last| last.index + 1);
            self.log.set_committed(position(&committed));
            if self.auth_changes.has_any_from(first_uncommitted) {
                self.log.save_committed();
            }
            self.events.record_commit();
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.committed().filter(|_| !self.hides_committed).map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig<R>>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut tickets = Vec::new();
        let mut reservations = Vec::new();
        let mut log_entries = Vec::new();
        let mut leaderships = Vec::new();
        for mut entry in entries {
            let position = entry.position();
            // A leader's first entry gets the id of its leadership, by which members tell their histories apart.
            if let (Payload::Blank, Some((id, _))) = (&entry.payload, &self.history)
                && self.voters.is_own_term(position.term)
            {
                entry.payload = Payload::Leadership(*id);
            }
            let (kind, payload) = codec::payload_bytes(&entry);
            match entry.payload {
                Payload::Commands(proposal) => {
                    self.auth_changes.appended(position.index, &proposal.entry);
                    tickets.extend(proposal.ticket.map(|ticket| (ticket, position)));
                    reservations.extend(proposal.reservation);
                }
                Payload::Membership(membership) => self.voters.appended(position, &membership),
                Payload::Leadership(id) => leaderships.push(Leadership { first: position, id }),
                Payload::Blank => {}
            }
            log_entries.push(LogEntry { position, kind, payload });
        }
        let stop = self.stop.clone();
        let listeners = tickets.clone();
        let events = self.events.clone();
        let last = log_entries.last().map(|entry| entry.position);
        let done = move |done: io::Result<()>| {
            if let (Ok(()), Some(last)) = (&done, last) {
                listeners.iter().for_each(|(ticket, _)| ticket.synced());
                events.record_sync(last);
            }
            record_failure(&stop, &done);
            callback.io_completed(done);
        };
        self.events.record_append(log_entries.iter().map(|entry| entry.payload.len()).sum());
        self.log.append(log_entries, Box::new(done));
        if let Some((_, history)) = &self.history {
            leaderships.into_iter().for_each(|leadership| history.appended(leadership));
        }
        // The entries are in the log now, so the log space reserved for them can be released.
        drop(reservations);
        for (ticket, position) in tickets {
            ticket.appended(position);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let last = last.map(|last| last.index);
        // Raft never truncates a committed entry, so a leader that asks for it has another history.
        if let Some(committed) = self.log.committed().filter(|it| Some(it.index) > last) {
            let error = FatalError::SplitBrain(Divergence::LeaderLacksCommitted { committed });
            self.stop.fail(error.clone());
            return Err(io::Error::other(error));
        }
        self.voters.log_replaced();
        self.auth_changes.truncated_from(last.map_or(0, |last| last + 1));
        wait_for(&self.stop, |done| self.log.truncate_after(last, done)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let upto = position(&upto);
        let applied = (self.applied)();
        assert!(
            applied >= Some(upto.index),
            "a purge up to {upto} would remove what is not applied: applied is {applied:?}"
        );
        if self.log.term_at(upto.index) != Some(upto.term) {
            // A snapshot beyond the end of the log was installed, so the whole log is obsolete.
            self.log.purge(upto);
            return Ok(());
        }
        let Some(limit) = (self.purge_limit)() else { return Ok(()) };
        debug_assert!(Some(limit) <= (self.applied)(), "the purge limit {limit} is not applied");
        let index = upto.index.min(limit);
        if let Some(term) = self.log.term_at(index) {
            self.log.purge(Position::new(term, index));
        }
        Ok(())
    }
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
