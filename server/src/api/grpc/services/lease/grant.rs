//! Grants and revocations of leases.

use bytes::Bytes;
use kvorum_machine::Reply;
use kvorum_proto::api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::LeaseGrantResponse;
use prost::Message;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::context::PermittedCall;
use crate::api::grpc::wire::reply::frame;
use crate::limits::alerts::Limit;
use crate::limits::leases;

/// Number of random ids tried when the id is taken. With 2^63 ids the second attempt is practically never needed.
const CHOICES_MAX: usize = 4;

/// Grants a lease.
pub(crate) async fn grant(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: LeaseGrantRequest = call.accept()?;
    let client = &call.permitted();
    let PermittedCall { context, permit, account } = client;
    let write = |request| async move {
        let turn_of = Some(account.client());
        Ok(context.propose(permit, turn_of, CommandKind::LeaseGrant, request).await?.reply)
    };
    let mut response = if request.id == 0 {
        grant_any(client, request.ttl, &write).await?
    } else {
        grant_as(client, request.id, request.ttl, &write).await?
    };
    // Below cluster version 5 the log accepts a grant whose user was deleted just before it. This member knows that by now.
    if let Err(denied) = client.confirm() {
        let revoke = LeaseRevokeRequest { id: response.id }.encode_to_vec();
        // If this fails, the lease has expired, or will.
        drop(client.as_member().write(CommandKind::LeaseRevoke, revoke.into()).await);
        return Err(denied);
    }
    context.fill(&mut response.header);
    frame(&response)
}

/// Grants a lease with a random free id. `write` executes the encoded grant.
pub(crate) async fn grant_any<F: Future<Output = Result<Reply, CallError>>>(
    client: &PermittedCall,
    ttl: i64,
    write: &impl Fn(Bytes) -> F,
) -> Result<LeaseGrantResponse, CallError> {
    let taken = CallError::Etcd(EtcdError::LeaseExist);
    for _ in 1..CHOICES_MAX {
        match grant_as(client, random_id(), ttl, write).await {
            Err(error) if error == taken => {}
            granted => return granted,
        }
    }
    grant_as(client, random_id(), ttl, write).await
}

async fn grant_as<F: Future<Output = Result<Reply, CallError>>>(
    client: &PermittedCall,
    id: i64,
    ttl: i64,
    write: &impl Fn(Bytes) -> F,
) -> Result<LeaseGrantResponse, CallError> {
    let ttl = ttl.max(client.context.config.raft.lease_ttl_min());
    let request = LeaseGrantRequest { id, ttl }.encode_to_vec();
    check_limit(client)?;
    client.context.resources.memory_limit.admit_put()?;
    client.context.admit_bytes(request.len()).await?;
    match write(request.into()).await? {
        Reply::LeaseGrant(response) => {
            client.context.telemetry.metrics.operations.count_granted(response.ttl);
            Ok(response)
        }
        _ => Err(CallError::Internal),
    }
}

/// Fails if the user has as many leases as it may have.
fn check_limit(client: &PermittedCall) -> Result<(), CallError> {
    let Some((user, auth_state)) = client.permit.user() else { return Ok(()) };
    let count = client.context.member.lease_count_of(&client.permit, &user);
    match leases::limit_of(&client.context.config, &auth_state, &user) {
        Some(limit) if count >= limit => {
            let user = user.escape_debug();
            client.context.resources.memory_limit.alerts().reached(Limit::Leases, || &user);
            Err(CallError::Quota(format!(
                "user \"{user}\" has reached the limit of {limit} leases: revoke some, or raise --max-leases-per-user"
            )))
        }
        Some(_) | None => Ok(()),
    }
}

/// Draws an id that has a letter in hexadecimal, so that `kvorumctl txn` cannot take its printed form for a decimal one.
fn random_id() -> i64 {
    loop {
        let id = rand::random_range(1..=i64::MAX);
        if format!("{id:x}").contains(char::is_alphabetic) {
            return id;
        }
    }
}

/// Revokes a lease, and deletes its keys.
pub(crate) async fn revoke(call: Call<'_>) -> Result<Bytes, CallError> {
    let LeaseRevokeRequest { .. } = call.accept()?;
    let context = call.context;
    let client = Some(call.account().client());
    let revoked = context.propose(&call.permit, client, CommandKind::LeaseRevoke, call.encoded);
    let reply = revoked.await?.reply;
    call.audit.record(&reply);
    match reply {
        Reply::LeaseRevoke { mut response, .. } => {
            context.fill(&mut response.header);
            frame(&response)
        }
        _ => Err(CallError::Internal),
    }
}

#[cfg(test)]
mod tests {
    use super::random_id;

    #[test]
    fn no_printed_id_is_a_decimal_number() {
        assert!((0..50_000).all(|_| format!("{:x}", random_id()).parse::<i64>().is_err()));
    }
}
