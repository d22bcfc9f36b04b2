//! The check of a request before its handler runs, and the order of errors.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use kvorum_machine::validate;
use kvorum_proto::api::etcdserverpb::AuthenticateRequest;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::RangeRequest;
use prost::Message;

use super::method::Method;
use crate::api::audit::Audited;
use crate::api::auth::{Credentials, Password};
use crate::api::errors::{CallError, MessageError};
use crate::api::grpc::context::{Access, Barrier, Context, Keys, Permit, Relayed, Requester};
use crate::api::grpc::wire::decode::decode;
use crate::limits::alerts::Limit;
use crate::net::caller::Caller;

/// The method under which the audit log has every check of a password.
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// The read barrier before a request is checked, if it takes one.
pub(super) fn barrier_of(method: &Method, headers: &HeaderMap) -> Option<Barrier> {
    let has_password = || method.takes_password && Password::of(headers).is_some();
    method.barrier.or_else(|| has_password().then_some(Barrier::Diagnosis))
}

/// Checks that the client may send a request, while authentication is on.
pub(super) async fn admit(
    context: &Arc<Context>,
    method: &Method,
    headers: &HeaderMap,
    caller: &Caller,
    encoded: &Bytes,
) -> Result<Permit, CallError> {
    let requester = Requester::new(method.path, method.access, headers, caller);
    // A member that can write nothing cannot log anybody in, and its data has to be saved.
    let is_rescue = || method.barrier == Some(Barrier::Recovery) && context.has_lost_directory();
    // During a live migration the etcd's users apply, so no password is checked here.
    if (method.takes_password || is_rescue())
        && !context.phase().is_replaying
        && let Some(password) = Password::of(headers)
    {
        let client = || (Credentials::default(), caller.address);
        let login = Audited::begin(context.telemetry.audit.as_ref(), AUTHENTICATE, client);
        login.received(|| {
            AuthenticateRequest { name: password.user.clone(), ..Default::default() }
                .encode_to_vec()
                .into()
        });
        let checked = requester.check_password(context, &password, encoded).await;
        login.end(checked.as_ref().err());
        let permit = checked?;
        caller.account.log_in();
        return Ok(permit);
    }
    let denied = match requester.check(context, encoded).await {
        Ok(permit) => return Ok(permit),
        Err(denied) => denied,
    };
    // etcd validates a request before it checks permissions, so a validation error replaces the denial.
    check_request(context, method, headers, encoded)?;
    // Locks and elections are clients of the other services, and pass their errors on.
    let is_relayed = ["/v3lockpb.", "/v3electionpb."].iter().any(|it| method.path.starts_with(it));
    Err(if is_relayed { CallError::Relayed(Box::new(denied)) } else { denied })
}

/// Makes the checks that come before permissions in etcd: an invalid request has the same error for everybody.
fn check_request(
    context: &Context,
    method: &Method,
    headers: &HeaderMap,
    encoded: &Bytes,
) -> Result<(), CallError> {
    let is_stream = method.streams().1;
    let mut serves_learner = method.serves_learner;
    if method.access == Access::Keys(Keys::Range) && !is_stream {
        serves_learner = decode::<RangeRequest>(encoded)?.serializable;
    }
    context.admit(headers, serves_learner)?;
    match method.access {
        Access::Keys(Keys::Range) if is_stream => validate::range_stream(&decode(encoded)?)?,
        Access::Keys(Keys::Range) => validate::range(&decode(encoded)?)?,
        Access::Keys(Keys::Put) => validate::put(&decode(encoded)?)?,
        Access::Keys(Keys::DeleteRange) => validate::delete_range(&decode(encoded)?)?,
        Access::Keys(Keys::Txn) => {
            validate::txn(&decode(encoded)?, context.config.clients.limits.max_txn_ops)?;
        }
        _ => {}
    }
    Ok(())
}

/// The limit that an error stands for, unless it is counted where it is checked.
pub(super) fn uncounted_limit(method: &Method, error: &CallError) -> Option<Limit> {
    match error {
        CallError::Etcd(EtcdError::RequestTooLarge | EtcdError::TooManyOps)
        | CallError::Message(MessageError::ReceivedTooLarge { .. }) => Some(Limit::Request),
        CallError::Etcd(EtcdError::RequestTooManyRequests) if method.relayed != Relayed::Write => {
            Some(Limit::Queues)
        }
        CallError::TooManyWatchStreams => Some(Limit::Streams),
        _ => None,
    }
}
