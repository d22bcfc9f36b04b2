//! Lets calls wait on a starting member that would refuse them only because it is starting.
//!
//! etcd takes no call before it is ready, so its clients wait. `no leader` ends a watch for good, and the refusal of a
//! learner makes a client give the endpoint up.

use std::time::Duration;

use http::HeaderMap;
use kvorum_consensus::ReadBarrierError;
use kvorum_proto::errors::EtcdError;

use super::context::{Context, requires_leader};
use crate::api::errors::CallError;

/// The longest wait of a call without a deadline. Clients repeat a call that has timed out.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// True if a call has to wait until the member has caught up.
pub(super) fn must_wait(context: &Context, headers: &HeaderMap, serves_learner: bool) -> bool {
    let is_unlisted = || context.is_learner() && context.known(context.member_id).is_none();
    !context.components.member.has_caught_up()
        && (requires_leader(headers) || (!serves_learner && is_unlisted()))
}

/// Waits until the member has caught up.
pub(super) async fn wait(context: &Context) -> Result<(), CallError> {
    let catching_up = async {
        loop {
            match context.components.member.caught_up().await {
                Err(ReadBarrierError::Timeout) => {}
                done => return Ok(done?),
            }
        }
    };
    let mut is_closing = context.is_closing.clone();
    tokio::select! {
        done = catching_up => done,
        _ = is_closing.wait_for(|is_closing| *is_closing) => Err(EtcdError::Stopped.into()),
        () = tokio::time::sleep(WAIT_MAX) => Err(EtcdError::Timeout.into()),
    }
}
