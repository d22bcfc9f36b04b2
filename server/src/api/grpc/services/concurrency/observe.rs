//! The Observe call: streams the leader of an election and its value whenever they change.
//!
//! ```text
//!   find the oldest key --(found)--> send it --> watch it: send each put --(deleted)--+
//!     ^    |                           ^                                              |
//!     |    +--(none)--> watch all keys: the first put                                 |
//!     +-------------------------------------------------------------------------------+
//! ```
//!
//! Every response describes the leader at its revision. Changes between two lookups may be skipped, but never the
//! newest.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::stream;
use kvorum_mvcc::Read;
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_proto::api::v3electionpb::{LeaderRequest, LeaderResponse};
use kvorum_proto::wire::{Event, KeyValue};
use kvorum_watch::{Filters, Reply};

use super::election::read_leader;
use super::key_watch::KeyWatch;
use super::queue_range::{QueueRange, linearizable_view};
use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::end::{CallEnd, call_end};
use crate::api::grpc::call::reads::{Reads, answer_bytes};
use crate::api::grpc::context::PermittedCall;
use crate::api::grpc::wire::reply::Messages;
use crate::limits::memory::{COVERED_BYTES, Use};

/// Starts a call.
pub(crate) async fn observe(call: Call<'_>) -> Result<Messages, CallError> {
    let request: LeaderRequest = call.accept()?;
    let client = call.permitted();
    let observer = client.clone();
    let revoked = Box::pin(async move { observer.revoked(|_| Ok(())).await });
    let end = call_end(call.context, call.headers);
    let queue = QueueRange::below(&request.name);
    let found = VecDeque::new();
    let observing = Observing { client, revoked, queue, phase: Phase::Looking, found, end };
    Ok(Box::pin(stream::unfold(observing, |mut observing| async move {
        Some((observing.next().await, observing))
    })))
}

/// A running call.
struct Observing {
    client: PermittedCall,
    /// Ends the call when its user loses the permission.
    revoked: CallEnd,
    queue: QueueRange,
    phase: Phase,
    /// The puts of the leader's key that are still to be sent, each with the revision for its header. All observers share their bytes.
    found: VecDeque<(KeyValue, i64)>,
    end: CallEnd,
}

enum Phase {
    /// The leader is unknown: look it up.
    Looking,
    /// There is no leader: the first put creates one.
    Vacant(KeyWatch),
    /// There is a leader, and its key is watched.
    Led(KeyWatch),
}

impl Observing {
    async fn next(&mut self) -> Result<Bytes, CallError> {
        loop {
            if let Some((kv, revision)) = self.found.pop_front() {
                return encode_put(&self.client, &kv, revision).await;
            }
            let Observing { client, revoked, queue, phase, end, .. } = self;
            let replies = async {
                client.account.wait_for_reader().await;
                match phase {
                    Phase::Looking => look(client, queue).await,
                    Phase::Vacant(key_watch) | Phase::Led(key_watch) => {
                        Ok(Step::Replies(key_watch.next().await.map_err(CallError::relayed)?))
                    }
                }
            };
            let step = tokio::select! {
                biased;
                error = end => return Err(error),
                denied = revoked => return Err(denied.relayed()),
                step = replies => step?,
            };
            // Confirmed after the read, so that nothing written after a revocation is sent.
            client.confirm().map_err(CallError::relayed)?;
            match step {
                Step::Found(response, phase) => {
                    self.phase = phase;
                    if let Some(response) = response {
                        return Ok(response);
                    }
                }
                Step::Replies(replies) => self.take(replies)?,
            }
        }
    }

    /// Queues the puts of watch replies, up to the event that ends this leadership.
    fn take(&mut self, replies: Vec<Reply>) -> Result<(), CallError> {
        for reply in replies {
            if reply.canceled {
                self.phase = Phase::Looking;
                return Ok(());
            }
            for event in reply.events.iter() {
                let put = Some(event).filter(|event| event.kind() == EventType::Put);
                let Some(kv) = put.as_ref().and_then(Event::kv) else {
                    self.phase = Phase::Looking;
                    return Ok(());
                };
                if matches!(self.phase, Phase::Vacant(_)) {
                    // The first put wins the election. The remaining events are dropped: the new watch replays the leader's.
                    let revision = kv.mod_revision();
                    let key = Bytes::copy_from_slice(kv.key());
                    self.found.push_back((kv, revision));
                    self.phase = Phase::Led(follow_leader(&self.client, key, revision)?);
                    return Ok(());
                }
                self.found.push_back((kv, reply.revision));
            }
        }
        Ok(())
    }
}

enum Step {
    /// Result of a lookup: the encoded response, if there is a leader, and the next state.
    Found(Option<Bytes>, Phase),
    Replies(Vec<Reply>),
}

async fn look(client: &PermittedCall, queue: &QueueRange) -> Result<Step, CallError> {
    let view = linearizable_view(client).await?;
    let revision = view.revision();
    let Some(key) = queue.find_first(client, view.clone()).await? else {
        let key_watch = KeyWatch::open(client).map_err(CallError::relayed)?;
        let puts = Filters { no_put: false, no_delete: true };
        let QueueRange { first, end } = queue.clone();
        key_watch.watch(first, end, revision.saturating_add(1), puts);
        return Ok(Step::Found(None, Phase::Vacant(key_watch)));
    };
    let response = read_leader(client, view, key.clone()).await?;
    Ok(Step::Found(Some(response), Phase::Led(follow_leader(client, key, revision)?)))
}

/// Encodes the response for a put of the leader's key. Each observer gets its own copy of the value, so it waits for that memory first.
async fn encode_put(
    client: &PermittedCall,
    kv: &KeyValue,
    revision: i64,
) -> Result<Bytes, CallError> {
    let PermittedCall { context, account, .. } = client;
    let mut charge = account.empty(Use::Reserved);
    if kv.encoded().len() > COVERED_BYTES {
        charge.grow_to(answer_bytes(kv.encoded().len())).await?;
    }
    let response = LeaderResponse { header: context.header(revision), kv: Some(kv.into()) };
    Reads { context, account }.encode(charge, response).await
}

/// Watches the leader's key for changes after `revision`.
fn follow_leader(client: &PermittedCall, key: Bytes, revision: i64) -> Result<KeyWatch, CallError> {
    let key_watch = KeyWatch::open(client).map_err(CallError::relayed)?;
    key_watch.watch(key, Bytes::new(), revision.saturating_add(1), Filters::default());
    Ok(key_watch)
}
