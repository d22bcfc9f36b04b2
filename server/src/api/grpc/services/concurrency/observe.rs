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
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_proto::api::v3electionpb::{LeaderRequest, LeaderResponse};
use kvorum_proto::wire::Event;
use kvorum_watch::{Filters, Reply};
use tokio::sync::watch;

use super::election::leader_response;
use super::key_watch::KeyWatch;
use super::queue_range::QueueRange;
use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::end::{CallEnd, call_end};
use crate::api::grpc::context::Permitted;
use crate::api::grpc::wire::reply::{Messages, frame};

/// Starts a call.
pub(crate) async fn observe(call: Call<'_>) -> Result<Messages, CallError> {
    let request: LeaderRequest = call.accept()?;
    let client = call.permitted();
    let auth_state_changed = client.context.auth_state_changed.clone();
    let end = call_end(call.context, call.headers);
    let queue = QueueRange::below(&request.name);
    let found = VecDeque::new();
    let observing =
        Observing { client, auth_state_changed, queue, phase: Phase::Looking, found, end };
    Ok(Box::pin(stream::unfold(observing, |mut observing| async move {
        Some((observing.next().await, observing))
    })))
}

/// A running call.
struct Observing {
    client: Permitted,
    /// Changes with users, roles and permissions.
    auth_state_changed: watch::Receiver<()>,
    queue: QueueRange,
    phase: Phase,
    /// Responses to send.
    found: VecDeque<LeaderResponse>,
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
        while self.found.is_empty() {
            let Observing { client, auth_state_changed, queue, phase, end, .. } = self;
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
                Ok(()) = auth_state_changed.changed() => {
                    client.confirm().map_err(CallError::relayed)?;
                    continue;
                }
                step = replies => step?,
            };
            // Confirmed after the read, so that nothing written after a revocation is sent.
            client.confirm().map_err(CallError::relayed)?;
            match step {
                Step::Found(found, phase) => {
                    self.found.extend(found);
                    self.phase = phase;
                }
                Step::Replies(replies) => self.take(replies)?,
            }
        }
        match self.found.pop_front() {
            Some(found) => Ok(self.client.account.hold(frame(&found)?)),
            None => Err(CallError::Internal),
        }
    }

    /// Turns watch replies into responses, up to the event that ends this leadership.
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
                    self.found.push_back(leader_response(&self.client, &kv, revision)?);
                    let key = Bytes::copy_from_slice(kv.key());
                    self.phase = Phase::Led(follow_leader(&self.client, key, revision)?);
                    return Ok(());
                }
                self.found.push_back(leader_response(&self.client, &kv, reply.revision)?);
            }
        }
        Ok(())
    }
}

enum Step {
    /// Result of a lookup: the leader, if there is one, and the next state.
    Found(Option<LeaderResponse>, Phase),
    Replies(Vec<Reply>),
}

async fn look(client: &Permitted, queue: &QueueRange) -> Result<Step, CallError> {
    let (found, revision) = queue.find_first(client).await?;
    let Some(found) = found else {
        let key_watch = KeyWatch::open(client).map_err(CallError::relayed)?;
        let puts = Filters { no_put: false, no_delete: true };
        let QueueRange { first, end } = queue.clone();
        key_watch.watch(first, end, revision.saturating_add(1), puts);
        return Ok(Step::Found(None, Phase::Vacant(key_watch)));
    };
    let key = Bytes::copy_from_slice(found.key());
    let key_watch = follow_leader(client, key, revision)?;
    Ok(Step::Found(Some(leader_response(client, &found, revision)?), Phase::Led(key_watch)))
}

/// Watches the leader's key for changes after `revision`.
fn follow_leader(client: &Permitted, key: Bytes, revision: i64) -> Result<KeyWatch, CallError> {
    let key_watch = KeyWatch::open(client).map_err(CallError::relayed)?;
    key_watch.watch(key, Bytes::new(), revision.saturating_add(1), Filters::default());
    Ok(key_watch)
}
