//! Sends a stream of appends to one follower, many at a time. Replies are matched by id, and given to Raft in the order of the
//! appends.
//!
//! On a narrow link a large append takes many seconds. So the connection counts as lost only after a time without messages, and the
//! follower sends progress reports while an append arrives (`member::peer_appends`).
//!
//! Between appends, the leader sends notices: a new commit index, and [its syncs](crate::raft::sync_reports).
//! A notice has no reply, so it costs half of an append without entries.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, Stream, StreamExt};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use openraft::async_runtime::Select2;
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use super::results::{Appended, append_result, lost, unreachable};
use crate::environment::{Channel, PipeRx, PipeTx, RepeatLimit, Runtime, Transport};
use crate::peers::messages::{LogId, TypeConfig, Vote, codec, position};
use crate::peers::{HandshakeTx, Peer, Peers};
use crate::raft::{RoundTrips, SyncReports};

/// The most appends in flight to one follower.
const APPENDS_MAX: usize = 64;

/// The replies to appends, each with the id of its append. The stream ends with the connection.
type Replies = BoxStream<'static, (u64, peer::AppendReply)>;

/// An append connection: the sending half, and the replies from the receiving half.
pub(super) struct AppendPipe<Tx> {
    sender: Sender<Tx>,
    replies: Replies,
    notices: Notices,
}

/// The sending half of a connection. A message that the socket does not take at once is sent while replies are read, so it
/// does not delay the commit of the entries before it.
enum Sender<Tx> {
    Idle(Tx),
    Sending(BoxFuture<'static, io::Result<Tx>>),
    /// A send has failed.
    Broken,
}

impl<Tx: PipeTx> Sender<Tx> {
    /// Sends as much of a message as the socket takes now. [`Sender::flush`] sends the rest.
    fn start(&mut self, parts: Vec<Bytes>) -> io::Result<()> {
        let Sender::Idle(mut tx) = std::mem::replace(self, Sender::Broken) else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        *self = Sender::Sending(async move { tx.send(&parts).await.map(|()| tx) }.boxed());
        self.flush().now_or_never().unwrap_or(Ok(()))
    }

    /// Waits until the last message is sent. Nothing is lost when the wait is aborted.
    async fn flush(&mut self) -> io::Result<()> {
        if let Sender::Sending(sending) = self {
            let sent = sending.await;
            *self = Sender::Broken;
            *self = Sender::Idle(sent?);
        }
        Ok(())
    }
}

/// The connection for entries to one follower, and its settings. It outlives the sessions.
pub(super) struct AppendLink<T: Transport> {
    pub(super) to: MemberId,
    pub(super) peer: Arc<Peer<T>>,
    pub(super) peers: Arc<Peers<T>>,
    pub(super) sync_reports: Arc<SyncReports>,
    pub(super) election_timeout: Duration,
    pub(super) round_trips: Arc<RoundTrips>,
    pub(super) compress_bytes_min: Option<usize>,
    /// The open connection. The mutex is never locked: it only makes this type `Sync`, which half of a pipe need not be.
    pub(super) pipe: Mutex<Option<AppendPipe<HandshakeTx<T::Tx>>>>,
    pub(super) next_id: u64,
}

impl<T: Transport> AppendLink<T> {
    /// Opens a connection for `first` and the appends after it.
    async fn connect<R: Runtime>(
        &self,
        first: &AppendEntriesRequest<TypeConfig<R>>,
    ) -> io::Result<AppendPipe<HandshakeTx<T::Tx>>> {
        let AppendLink { peers, sync_reports, .. } = self;
        let (mut tx, rx) = peers.dialer.connect::<R>(self.to, Channel::Append).await?;
        if !first.entries.is_empty() {
            // A follower reports no progress before it has checked the handshake in a whole message. So that message must be short.
            let vote = Some(codec::vote_to_wire(&first.vote));
            let opening = peer::AppendRequest { vote, ..peer::AppendRequest::default() };
            codec::send(&mut tx, Body::AppendRequest(opening)).await?;
        }
        let replies = append_replies(self.to, rx, peers.warnings.clone());
        let notices = Notices::new(self.to, sync_reports.clone());
        Ok(AppendPipe { sender: Sender::Idle(tx), replies, notices })
    }
}

/// Reads the replies to appends. Nothing is lost when the wait for the next one is aborted.
fn append_replies<Rx: PipeRx>(from: MemberId, rx: Rx, warnings: Arc<RepeatLimit>) -> Replies {
    let next = move |(mut rx, warnings): (Rx, Arc<RepeatLimit>)| async move {
        let message = rx.receive().await.ok()??;
        let Ok((id, Body::AppendReply(reply))) = codec::decode(message) else {
            if let Some(suppressed) = warnings.pass(&format!("append reply of {from}")) {
                tracing::warn!(
                    peer = %from,
                    suppressed,
                    "cannot decode a peer's reply to an append: closing the connection, Raft retries"
                );
            }
            return None;
        };
        Some(((id, reply), (rx, warnings)))
    };
    Box::pin(stream::unfold((rx, warnings), next))
}

fn next_index(prev: Option<&LogId>) -> u64 {
    prev.map_or(0, |prev| prev.index.saturating_add(1))
}

/// An append that has not been answered yet.
struct Pending {
    id: u64,
    vote: Vote,
    prev: Option<LogId>,
    last: Option<LogId>,
}

/// One stream of appends to one follower.
///
/// - At most [`APPENDS_MAX`] appends are pending.
/// - The entries of an append follow its previous entry without a gap.
pub(super) struct Session<'a, T: Transport, S> {
    link: &'a mut AppendLink<T>,
    /// Raft's appends. None once the stream has ended.
    input: Option<S>,
    pending: VecDeque<Pending>,
    /// True once an append is sent. The first may be a probe, whose answer Raft needs.
    has_sent: bool,
}

enum Event<R: Runtime> {
    Append(Option<AppendEntriesRequest<TypeConfig<R>>>),
    Answer(Option<(u64, peer::AppendReply)>),
    /// The leader has a sync to report.
    ReportDue,
    /// The rest of a message was sent, or that has failed.
    Flushed(io::Result<()>),
}

impl<'a, R: Runtime, T: Transport, S> Session<'a, T, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin,
{
    pub(super) fn new(link: &'a mut AppendLink<T>, input: S) -> Self {
        Session { link, input: Some(input), pending: VecDeque::new(), has_sent: false }
    }

    /// Sends Raft's appends and receives the peer's replies, until there is one result for Raft.
    pub(super) async fn next(&mut self) -> Option<Appended<R>> {
        loop {
            if self.input.is_none() && self.pending.is_empty() {
                return None;
            }
            if self.is_left_behind() {
                return Some(Err(self.fail(lost("the follower needs entries that were purged"))));
            }
            let sent = match self.event().await {
                Ok(Event::Append(Some(request))) => self.send(request),
                Ok(Event::Append(None)) => {
                    self.input = None;
                    continue;
                }
                Ok(Event::ReportDue) => self.notify(None),
                Ok(Event::Flushed(result)) => result,
                Ok(Event::Answer(Some((id, reply)))) => match self.answered(id, reply) {
                    Some(result) => return Some(result),
                    None => continue,
                },
                Ok(Event::Answer(None)) => {
                    return Some(Err(self.fail(lost("the append connection was closed"))));
                }
                Err(error) => return Some(Err(self.fail(error))),
            };
            if let Err(error) = sent {
                return Some(Err(self.fail(unreachable(&error))));
            }
        }
    }

    /// True if the log no longer keeps the next entry that the follower needs. Raft purges no entry that a stream
    /// still needs, so the stream has to end first; then Raft sends a snapshot.
    fn is_left_behind(&self) -> bool {
        let next = self.pending.front().map(|pending| next_index(pending.prev.as_ref()));
        next.is_some_and(|next| self.link.peer.is_left_behind(next))
    }

    async fn event(&mut self) -> Result<Event<R>, RPCError<TypeConfig<R>>> {
        let Some(pipe) = self.link.pipe.get_mut() else {
            // No append was sent yet, so there is no reply to wait for.
            let request = match &mut self.input {
                Some(input) => input.next().await,
                None => None,
            };
            if let Some(first) = &request {
                let connected = self.link.connect(first).await;
                let pipe = connected.map_err(|error| unreachable(&error))?;
                *self.link.pipe.get_mut() = Some(pipe);
            }
            return Ok(Event::Append(request));
        };
        let AppendPipe { sender, replies, notices } = pipe;
        let waiting = self.pending.len();
        let answer = async {
            // An idle connection owes no reply, so it has no timeout. It is still read, to notice a close.
            if waiting == 0 {
                return Ok(replies.next().await);
            }
            let idle_time_max = self.link.election_timeout + self.link.round_trips.to(self.link.to);
            R::timeout(idle_time_max, replies.next()).await
        };
        // Backpressure: with a full window, no append is taken from Raft until a reply arrives.
        let input = self.input.as_mut().filter(|_| waiting < APPENDS_MAX);
        let output = async move {
            if matches!(sender, Sender::Sending(_)) {
                return Event::Flushed(sender.flush().await);
            }
            let next = async {
                match input {
                    Some(input) => input.next().await,
                    None => std::future::pending().await,
                }
            };
            match R::select2(pin!(next), pin!(notices.report_due())).await {
                Select2::First(request) => Event::Append(request),
                Select2::Second(()) => Event::ReportDue,
            }
        };
        match R::select2(pin!(answer), pin!(output)).await {
            Select2::First(Ok(answer)) => Ok(Event::Answer(answer)),
            Select2::First(Err(_)) => Err(lost("the peer did not answer an append in time")),
            Select2::Second(event) => Ok(event),
        }
    }

    /// Sends a notice, if the follower learns something from it.
    fn notify(&mut self, committed: Option<Position>) -> io::Result<()> {
        let pipe = self.link.pipe.get_mut().as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let Some(notice) = pipe.notices.next(committed) else { return Ok(()) };
        pipe.sender.start(vec![codec::encode(0, Body::Notice(notice))])
    }

    /// Sends an append, or a notice in place of one that has only a commit index.
    fn send(&mut self, request: AppendEntriesRequest<TypeConfig<R>>) -> io::Result<()> {
        let committed = request.leader_commit.as_ref().map(position);
        let pipe = self.link.pipe.get_mut().as_mut().ok_or(io::ErrorKind::NotConnected)?;
        if std::mem::replace(&mut self.has_sent, true)
            && pipe.notices.are_enabled()
            && request.entries.is_empty()
        {
            return self.notify(committed);
        }
        self.link.next_id += 1;
        let id = self.link.next_id;
        let synced = pipe.notices.for_append(committed);
        pipe.sender.start(codec::encode_append(
            id,
            &request,
            synced,
            self.link.compress_bytes_min,
        ))?;
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        self.pending.push_back(Pending { id, vote: request.vote, prev, last });
        debug_assert!(
            self.pending.len() <= APPENDS_MAX,
            "{} appends in flight",
            self.pending.len()
        );
        debug_assert_eq!(
            next_index(prev.as_ref()) + request.entries.len() as u64,
            next_index(last.as_ref()),
            "the entries from {prev:?} to {last:?} have a gap"
        );
        Ok(())
    }

    fn answered(&mut self, id: u64, reply: peer::AppendReply) -> Option<Appended<R>> {
        if reply.outcome.is_none() && id == 0 {
            self.link.peer.append_progress.record_part();
        }
        // The id 0, or the reply to an append of an earlier stream, which nobody waits for any more.
        if self.pending.front().is_none_or(|pending| id < pending.id) {
            return None;
        }
        let Some(pending) = self.pending.pop_front().filter(|pending| pending.id == id) else {
            return Some(Err(self.fail(lost("the replies to appends are out of order"))));
        };
        if pending.last != pending.prev {
            self.link.peer.append_progress.record_completion();
        }
        let result = append_result(reply, pending.prev, pending.last);
        if !matches!(result, Ok(Ok(_))) {
            // Raft begins a new stream, so the outstanding replies of this one are not needed.
            self.end();
        } else if let Some(pipe) = self.link.pipe.get_mut().as_mut() {
            pipe.notices.enable(pending.vote);
        }
        Some(result)
    }

    fn fail(&mut self, error: RPCError<TypeConfig<R>>) -> RPCError<TypeConfig<R>> {
        *self.link.pipe.get_mut() = None;
        self.end();
        error
    }

    fn end(&mut self) {
        self.input = None;
        self.pending.clear();
    }
}

/// The leader's record of what the follower on one connection knows.
struct Notices {
    follower: MemberId,
    sync_reports: Arc<SyncReports>,
    /// The leader's vote. None until the follower has acknowledged an append.
    vote: Option<Vote>,
    reported: Option<Position>,
    /// The newest commit index that the follower was sent.
    committed: Option<Position>,
}

impl Notices {
    fn new(follower: MemberId, sync_reports: Arc<SyncReports>) -> Notices {
        Notices { follower, sync_reports, vote: None, reported: None, committed: None }
    }

    /// True once the follower has acknowledged an append, and so is sent notices.
    fn are_enabled(&self) -> bool {
        self.vote.is_some()
    }

    /// Records that the follower has acknowledged an append with this vote.
    fn enable(&mut self, vote: Vote) {
        self.vote = Some(vote);
    }

    /// Records the commit index of an append, and returns the report that travels with it.
    fn for_append(&mut self, committed: Option<Position>) -> Option<Position> {
        self.committed = self.committed.max(committed);
        let synced = self.unreported()?;
        self.sync_reports.record(self.follower, synced);
        self.reported = Some(synced);
        Some(synced)
    }

    /// The notice of a commit index and of the newest sync. None if neither is new.
    fn next(&mut self, committed: Option<Position>) -> Option<peer::Notice> {
        let commit = committed.filter(|_| committed > self.committed);
        let synced = self.for_append(committed);
        (commit.is_some() || synced.is_some()).then(|| peer::Notice {
            vote: self.vote.as_ref().map(codec::vote_to_wire),
            leader_commit: commit.map(codec::position_to_wire),
            leader_synced: synced.map(codec::position_to_wire),
        })
    }

    /// Waits until there is a sync to report.
    async fn report_due(&self) {
        self.sync_reports.log_events.wait_for_sync(|| self.unreported().is_some()).await;
        // The same sync lets the proposer cut the next entry, which can carry the report.
        tokio::task::yield_now().await;
    }

    fn unreported(&self) -> Option<Position> {
        let synced = self.sync_reports.synced_for(self.follower, self.vote?.leader_id.term);
        synced.filter(|_| synced > self.reported.max(self.committed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: MemberId = MemberId(2);

    fn at(index: u64) -> Option<Position> {
        Some(Position::new(7, index))
    }

    /// The commit index and the report in the next notice.
    fn next(notices: &mut Notices, committed: u64) -> Option<[Option<u64>; 2]> {
        let notice = notices.next(at(committed))?;
        Some([notice.leader_commit, notice.leader_synced].map(|id| id.map(|id| id.index)))
    }

    #[test]
    fn a_follower_gets_each_commit_index_and_each_sync_beyond_it_once() {
        let reports = Arc::new(SyncReports::new(Arc::default()));
        let sync = |index| reports.log_events.record_sync(Position::new(7, index));
        reports.set_recipients([FOLLOWER].into());
        let notices = &mut Notices::new(FOLLOWER, reports.clone());
        sync(11);
        assert_eq!(notices.for_append(at(10)), None, "it has acknowledged no append");
        notices.enable(Vote::new_committed(7, 1));
        assert_eq!(next(notices, 10), Some([None, Some(11)]));
        assert_eq!(reports.after(Position::new(7, 10)).len(), 1);
        assert_eq!(next(notices, 11), Some([Some(11), None]));
        sync(12);
        assert_eq!(notices.for_append(at(11)), at(12));
        assert_eq!(next(notices, 11), None);
        sync(13);
        assert_eq!(next(notices, 13), Some([Some(13), None]));
        reports.set_recipients([].into());
        sync(14);
        assert_eq!(next(notices, 13), None);
    }
}
