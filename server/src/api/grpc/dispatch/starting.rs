//! Lets calls wait on a member that would refuse them, or answer them from an empty state, only because it is starting. They
//! also wait in the moment of an election.
//!
//! etcd takes no call before it is ready, so its clients wait. `no leader` ends a watch for good, and the refusal of a
//! learner makes a client drop the endpoint.
//!
//! A member with autopilot may take minutes to join. Meanwhile it refuses calls, so that clients try another endpoint.

use std::time::Duration;

use http::{HeaderMap, Response};
use kvorum_consensus::ReadBarrierError;
use kvorum_proto::errors::EtcdError;

use super::method::Method;
use super::table;
use crate::api::errors::CallError;
use crate::api::grpc::context::{Context, STARTING_WAIT_MAX, requires_leader};
use crate::api::grpc::services::admin::doctor;
use crate::api::grpc::wire::reply::{self, Answered, ReplyBody};

/// The wait of a call at a member that joins by autopilot. It throttles the retries of a client with no other endpoint.
pub(crate) const JOIN_WAIT: Duration = Duration::from_millis(100);

/// The reason why a member with `--root-password-file` serves no client yet.
pub(super) const AWAITS_AUTH: &str =
    "the member waits for a quorum that enables authentication, as --root-password-file asks";

/// A call that requires a leader waits for an election timeout divided by this, counted from the loss of the last one.
const ELECTION_WAIT_DIVISOR: u32 = 4;

/// True if a call has to wait until the member has caught up, or has a new leader.
pub(super) fn must_wait(context: &Context, headers: &HeaderMap, method: &Method) -> bool {
    if context.member.has_caught_up() {
        return requires_leader(headers) && election_time_left(context).is_some();
    }
    let is_too_early = match method.serves_learner {
        true => method.needs_data && context.is_unlisted(),
        false => context.is_unlisted() || is_joining_member(context),
    };
    requires_leader(headers) || is_too_early
}

/// True for a member with autopilot that has no vote. A replacement is listed as a voter before its vote counts.
fn is_joining_member(context: &Context) -> bool {
    context.config.role.autopilot.is_some()
        && (context.is_learner() || (context.is_joining && !context.member.has_vote()))
}

/// The response of a member that still asks its peers to join.
pub(crate) fn still_joining() -> Response<ReplyBody> {
    reply::with_error(CallError::Joining)
}

/// Answers a call while a restore has yet to end, or authentication has yet to be enabled. The doctor gets the reason. Other
/// clients are sent on to another member, after a pause.
pub(super) async fn answer_before_service(
    context: &Context,
    path: &str,
    reason: String,
) -> Result<Answered, CallError> {
    if path == table::VIEW {
        return doctor::waiting(&context.config.name, reason).map(Answered::One);
    }
    tokio::time::sleep(JOIN_WAIT).await;
    Err(CallError::Joining)
}

fn election_time_left(context: &Context) -> Option<Duration> {
    let time_max = context.config.raft.election_timeout / ELECTION_WAIT_DIVISOR;
    time_max.checked_sub(context.member.leaderless_time()?)
}

/// Waits until the member has caught up, and an election that has just begun is over.
pub(super) async fn wait(context: &Context) -> Result<(), CallError> {
    if let Some(time_left) = election_time_left(context) {
        let mut leadership = context.member.watch_status();
        drop(
            tokio::time::timeout(time_left, leadership.wait_for(|now| now.leader.is_some())).await,
        );
    }
    let catching_up = async {
        loop {
            match context.member.caught_up().await {
                Err(ReadBarrierError::Timeout) => {}
                done => return Ok(done?),
            }
        }
    };
    let mut is_closing = context.is_closing.clone();
    // A join can take minutes, so its clients fail fast and try another member.
    let (wait_max, error) = match is_joining_member(context) {
        true => (JOIN_WAIT, CallError::Joining),
        false => (STARTING_WAIT_MAX, EtcdError::Timeout.into()),
    };
    tokio::select! {
        done = catching_up => done,
        _ = is_closing.wait_for(|is_closing| *is_closing) => Err(EtcdError::Stopped.into()),
        () = tokio::time::sleep(wait_max) => Err(error),
    }
}
