//! Serves the connection on which a leader sends its entries.

use std::pin::pin;
use std::task::Poll;

use futures_util::future::{BoxFuture, FutureExt, ready};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;

use super::peer_service::{AppendResponse, PeerService};
use crate::environment::{Environment, PipeRx, PipeTx};
use crate::peers::messages::{CodecError, codec};
use crate::peers::{Rx, Tx};

/// The most appends of one connection in Raft at a time.
const APPENDS_MAX: usize = 64;

/// Raft's answer to an append; none if Raft has stopped.
type Appended<R> = BoxFuture<'static, Option<AppendResponse<R>>>;

impl<E: Environment> PeerService<E> {
    pub(super) async fn serve_appends(&self, from: MemberId, mut tx: Tx<E>, mut rx: Rx<E>) {
        let (pending_tx, mut pending) = mpsc::channel::<(u64, Appended<E::Runtime>)>(APPENDS_MAX);
        // Appends are pipelined: one half hands them to Raft as they come, and the other replies in the same order.
        let feeding = async {
            while let Ok(Some(message)) = rx.receive().await {
                let (id, append) = match codec::decode(message) {
                    Ok((id, Body::AppendRequest(append))) => (id, append),
                    Ok(_) => return self.warn_unreadable(from, &CodecError::Missing("an append")),
                    Err(error) => return self.warn_unreadable(from, &error),
                };
                let appended = match self.feed(append).await {
                    Ok(Some(appended)) => appended,
                    // Closed without an answer: the peer tries again.
                    Ok(None) => return,
                    Err(error) => return self.warn_unreadable(from, &error),
                };
                if pending_tx.send((id, appended)).await.is_err() {
                    return;
                }
            }
        };
        let answering = async {
            while let Some((id, appended)) = pending.recv().await {
                let Some(response) = appended.await else { return };
                let reply = self.append_reply(response);
                if tx.send(&[codec::encode(id, Body::AppendReply(reply))]).await.is_err() {
                    return;
                }
            }
        };
        E::select2(Box::pin(feeding), Box::pin(answering)).await;
    }

    /// Hands an append to Raft, in the order of the calls. Returns Raft's future answer, or none if the log has
    /// no space for the entries, or must not have them.
    async fn feed(
        &self,
        append: peer::AppendRequest,
    ) -> Result<Option<Appended<E::Runtime>>, CodecError> {
        debug_assert!(self.raft.is_admitted(), "{} takes entries unadmitted", self.raft.id);
        let mut request = codec::append_from_wire::<E::Runtime>(append)?;
        if self.stops_as_split(&request)
            || !self.writer.reserve_for_entries(&mut request.entries).await
        {
            return Ok(None);
        }
        // No snapshot is installed while this guard lives.
        let in_flight = self.snapshots.feed.clone().read_owned().await;
        // Checked under the guard, because `delete_state` sets the flag under the write lock.
        if !self.may_take(&mut request) {
            return Ok(None);
        }
        let openraft = self.raft.openraft.clone();
        let mut appended: Appended<E::Runtime> = Box::pin(async move {
            let response = openraft.append_entries(request).await;
            drop(in_flight);
            response.ok()
        });
        // The first poll puts the append into Raft's queue, which has space for far more than is ever in flight.
        // Without `unconstrained`, the poll would do nothing if this task had just used up its cooperative budget. A later
        // append would then come first and be answered with a conflict, which the leader must take for a log that has lost
        // acknowledged entries.
        let first = std::future::poll_fn(|context| {
            Poll::Ready(pin!(unconstrained(appended.as_mut())).poll(context))
        })
        .await;
        Ok(Some(match first {
            Poll::Ready(response) => ready(response).boxed(),
            Poll::Pending => appended,
        }))
    }
}
