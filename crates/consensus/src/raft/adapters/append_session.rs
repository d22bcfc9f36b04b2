//! Sends a stream of appends to one follower, many at a time. Replies are matched by id, and given to Raft in the order of the
//! appends.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use openraft::async_runtime::Select3;
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use super::notices::Notices;
use super::results::{Appended, append_result, lost, unreachable};
use crate::environment::{Channel, PipeRx, PipeTx, RepeatLimit, Runtime, Transport};
use crate::peers::messages::{LogId, TypeConfig, Vote, codec, position};
use crate::peers::{GreetingTx, Peer, Peers};
use crate::raft::SyncReports;

/// The most appends in flight to one follower.
const APPENDS_MAX: usize = 64;

/// The replies to appends, each with the id of its append. The stream ends with the connection.
type Replies = BoxStream<'static, (u64, peer::AppendReply)>;

/// An append connection: the sending half, and the replies from the receiving half.
pub(super) struct AppendPipe<Tx> {
    tx: Tx,
    replies: Replies,
    notices: Notices,
}

/// The connection for entries to one follower, and its settings. It outlives the sessions.
pub(super) struct AppendLink<T: Transport> {
    pub(super) to: MemberId,
    pub(super) peer: Arc<Peer<T>>,
    pub(super) peers: Arc<Peers<T>>,
    pub(super) sync_reports: Arc<SyncReports>,
    pub(super) silence_max: Duration,
    pub(super) compress_bytes_min: Option<usize>,
    /// The open connection. The mutex is never locked: it only makes this type `Sync`, which half of a pipe need not be.
    pub(super) pipe: Mutex<Option<AppendPipe<GreetingTx<T::Tx>>>>,
    pub(super) next_id: u64,
}

impl<T: Transport> AppendLink<T> {
    async fn connect<R: Runtime>(&self) -> io::Result<AppendPipe<GreetingTx<T::Tx>>> {
        let AppendLink { peers, sync_reports, .. } = self;
        let (tx, rx) = peers.dialer.connect::<R>(self.to, Channel::Append).await?;
        let replies = append_replies(self.to, rx, peers.warnings.clone());
        Ok(AppendPipe { tx, replies, notices: Notices::new(self.to, sync_reports.clone()) })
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
                return Some(Err(self.fail(lost("the follower needs entries no longer kept"))));
            }
            let sent = match self.event().await {
                Ok(Event::Append(Some(request))) => self.send(request).await,
                Ok(Event::Append(None)) => {
                    self.input = None;
                    continue;
                }
                Ok(Event::ReportDue) => self.notify(None).await,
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
            if request.is_some() {
                let connected = self.link.connect::<R>().await;
                let pipe = connected.map_err(|error| unreachable(&error))?;
                *self.link.pipe.get_mut() = Some(pipe);
            }
            return Ok(Event::Append(request));
        };
        let waiting = self.pending.len();
        let input = &mut self.input;
        // Backpressure: with a full window, no append is taken from Raft until a reply arrives.
        let next = async {
            match input {
                Some(input) if waiting < APPENDS_MAX => input.next().await,
                Some(_) | None => std::future::pending().await,
            }
        };
        let replies = &mut pipe.replies;
        let answer = async {
            // An idle connection owes no reply, so it has no timeout. It is still read, to notice a close.
            if waiting == 0 {
                return Ok(replies.next().await);
            }
            R::timeout(self.link.silence_max, replies.next()).await
        };
        match R::select3(pin!(answer), pin!(next), pin!(pipe.notices.report_due())).await {
            Select3::First(Ok(answer)) => Ok(Event::Answer(answer)),
            Select3::First(Err(_)) => Err(lost("the peer did not answer an append in time")),
            Select3::Second(request) => Ok(Event::Append(request)),
            Select3::Third(()) => Ok(Event::ReportDue),
        }
    }

    /// Takes the connection out for sending: if that is dropped halfway, the connection is closed with it.
    fn take_pipe(&mut self) -> io::Result<AppendPipe<GreetingTx<T::Tx>>> {
        self.link.pipe.get_mut().take().ok_or_else(|| io::ErrorKind::NotConnected.into())
    }

    /// Sends a notice, if the follower learns something from it.
    async fn notify(&mut self, committed: Option<Position>) -> io::Result<()> {
        let mut pipe = self.take_pipe()?;
        if let Some(notice) = pipe.notices.next(committed) {
            codec::send(&mut pipe.tx, Body::Notice(notice)).await?;
        }
        *self.link.pipe.get_mut() = Some(pipe);
        Ok(())
    }

    /// Sends an append, or a notice in place of one that has only a commit index.
    async fn send(&mut self, request: AppendEntriesRequest<TypeConfig<R>>) -> io::Result<()> {
        let committed = request.leader_commit.as_ref().map(position);
        let pipe = self.link.pipe.get_mut().as_ref();
        let takes_notices = pipe.is_some_and(|pipe| pipe.notices.are_taken());
        if std::mem::replace(&mut self.has_sent, true)
            && takes_notices
            && request.entries.is_empty()
        {
            return self.notify(committed).await;
        }
        let mut pipe = self.take_pipe()?;
        self.link.next_id += 1;
        let id = self.link.next_id;
        let synced = pipe.notices.for_append(committed);
        let parts = codec::encode_append(id, &request, synced, self.link.compress_bytes_min);
        pipe.tx.send(&parts).await?;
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
        *self.link.pipe.get_mut() = Some(pipe);
        Ok(())
    }

    fn answered(&mut self, id: u64, reply: peer::AppendReply) -> Option<Appended<R>> {
        // The reply belongs to an append of an earlier stream, which nobody waits for any more.
        if self.pending.front().is_none_or(|pending| id < pending.id) {
            return None;
        }
        let Some(pending) = self.pending.pop_front().filter(|pending| pending.id == id) else {
            return Some(Err(self.fail(lost("the replies to appends are out of order"))));
        };
        let result = append_result(reply, pending.prev, pending.last);
        if !matches!(result, Ok(Ok(_))) {
            // Raft begins a new stream, so the outstanding replies of this one are not needed.
            self.end();
        } else if let Some(pipe) = self.link.pipe.get_mut().as_mut().filter(|_| reply.takes_notices)
        {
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
