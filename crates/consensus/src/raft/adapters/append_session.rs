//! Sends a stream of appends to one follower, many at a time. Replies are matched by id, and given to Raft in the order of the
//! appends.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::stream::{self, Stream, StreamExt};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::async_runtime::Select3;
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;

use super::commit_hold::CommitHold;
use super::network::{Appended, Network, NetworkFactory, append_result, lost, unreachable};
use crate::environment::{Channel, PipeRx, PipeTx, RepeatLimit, Runtime, Transport};
use crate::peers::GreetingTx;
use crate::peers::messages::{LogId, TypeConfig, codec};

/// The most appends in flight to one follower.
const APPENDS_MAX: usize = 64;

/// The replies to appends, each with the id of its append. The stream ends with the connection.
type Replies = BoxStream<'static, (u64, peer::AppendReply)>;

/// An append connection: the sending half, and the replies from the receiving half.
pub(super) struct AppendPipe<Tx> {
    tx: Tx,
    replies: Replies,
}

impl<T: Transport> Network<T> {
    async fn connect<R: Runtime>(&self) -> io::Result<AppendPipe<GreetingTx<T::Tx>>> {
        let NetworkFactory { peers, .. } = &*self.factory;
        let (tx, rx) = peers.dialer.connect::<R>(self.to, Channel::Append).await?;
        Ok(AppendPipe { tx, replies: append_replies(self.to, rx, peers.warnings.clone()) })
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
    prev: Option<LogId>,
    last: Option<LogId>,
}

/// One stream of appends to one follower.
///
/// - At most [`APPENDS_MAX`] appends are pending.
/// - The entries of an append follow its previous entry without a gap.
pub(super) struct Session<'a, R: Runtime, T: Transport, S> {
    network: &'a mut Network<T>,
    /// Raft's appends. None once the stream has ended.
    input: Option<S>,
    pending: VecDeque<Pending>,
    commit_hold: CommitHold<R>,
}

enum Event<R: Runtime> {
    Append(Option<AppendEntriesRequest<TypeConfig<R>>>),
    Answer(Option<(u64, peer::AppendReply)>),
    /// The held commit index has waited long enough.
    CommitDue,
}

impl<'a, R: Runtime, T: Transport, S> Session<'a, R, T, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin,
{
    pub(super) fn new(network: &'a mut Network<T>, input: S) -> Self {
        let commit_hold = CommitHold::new();
        Session { network, input: Some(input), pending: VecDeque::new(), commit_hold }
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
            let request = match self.event().await {
                Ok(Event::Append(Some(request))) => {
                    self.commit_hold.pass(request, &*self.network.factory.has_proposals)
                }
                Ok(Event::Append(None)) => {
                    self.input = None;
                    self.commit_hold.release()
                }
                Ok(Event::CommitDue) => self.commit_hold.release(),
                Ok(Event::Answer(Some((id, reply)))) => match self.answered(id, reply) {
                    Some(result) => return Some(result),
                    None => None,
                },
                Ok(Event::Answer(None)) => {
                    return Some(Err(self.fail(lost("the append connection was closed"))));
                }
                Err(error) => return Some(Err(self.fail(error))),
            };
            if let Some(request) = request
                && let Err(error) = self.send(request).await
            {
                return Some(Err(self.fail(unreachable(&error))));
            }
        }
    }

    /// True if the log no longer keeps the next entry that the follower needs. Raft purges no entry that a stream
    /// still needs, so the stream has to end first; then Raft sends a snapshot.
    fn is_left_behind(&self) -> bool {
        let next = self.pending.front().map(|pending| next_index(pending.prev.as_ref()));
        next.is_some_and(|next| self.network.peer.is_left_behind(next))
    }

    async fn event(&mut self) -> Result<Event<R>, RPCError<TypeConfig<R>>> {
        let Some(pipe) = self.network.appends.get_mut() else {
            // No append was sent yet, so there is no reply to wait for.
            let request = match &mut self.input {
                Some(input) => input.next().await,
                None => None,
            };
            if request.is_some() {
                let connected = self.network.connect::<R>().await;
                let pipe = connected.map_err(|error| unreachable(&error))?;
                *self.network.appends.get_mut() = Some(pipe);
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
            R::timeout(self.network.factory.silence_max, replies.next()).await
        };
        match R::select3(pin!(answer), pin!(next), pin!(self.commit_hold.due())).await {
            Select3::First(Ok(answer)) => Ok(Event::Answer(answer)),
            Select3::First(Err(_)) => Err(lost("the peer did not answer an append in time")),
            Select3::Second(request) => Ok(Event::Append(request)),
            Select3::Third(()) => Ok(Event::CommitDue),
        }
    }

    async fn send(&mut self, request: AppendEntriesRequest<TypeConfig<R>>) -> io::Result<()> {
        let closed = || io::Error::from(io::ErrorKind::NotConnected);
        // Taken out while sending: if this future is dropped halfway, the connection is closed with it.
        let mut pipe = self.network.appends.get_mut().take().ok_or_else(closed)?;
        self.network.next_id += 1;
        let id = self.network.next_id;
        let parts = codec::encode_append(id, &request, self.network.factory.compress_bytes_min);
        pipe.tx.send(&parts).await?;
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        self.pending.push_back(Pending { id, prev, last });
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
        *self.network.appends.get_mut() = Some(pipe);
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
        }
        Some(result)
    }

    fn fail(&mut self, error: RPCError<TypeConfig<R>>) -> RPCError<TypeConfig<R>> {
        *self.network.appends.get_mut() = None;
        self.end();
        error
    }

    fn end(&mut self) {
        self.input = None;
        self.commit_hold.release();
        self.pending.clear();
    }
}
