//! The lease that a queue key is bound to.

use std::future::pending;
use std::time::Duration;

use kvorum_machine::Reply;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::LeaseRevokeRequest;
use kvorum_types::LeaseId;
use prost::Message;
use tokio::time::sleep;

use crate::api::errors::CallError;
use crate::api::grpc::context::PermittedCall;
use crate::api::grpc::services::lease::grant_any;

/// TTL in seconds of a lease created by the server.
pub(super) const TTL: i64 = 60;

/// Interval at which such a lease is renewed_at alive while its call waits.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Interval at which the member's clock is read; it may jump.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The lease of one call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Session {
    pub(super) lease: LeaseId,
    /// True if the server created the lease because the client named none.
    is_ours: bool,
}

impl Session {
    /// Uses the client's lease, which may have expired, or creates one if the client names none.
    pub(super) async fn begin(client: &PermittedCall, lease: i64) -> Result<Session, CallError> {
        if lease != 0 {
            return Ok(Session { lease: LeaseId(lease), is_ours: false });
        }
        let write = |request| client.write(CommandKind::LeaseGrant, request);
        let granted = grant_any(client, TTL, &write).await.map_err(CallError::relayed)?;
        Ok(Session { lease: LeaseId(granted.id), is_ours: true })
    }

    /// Runs `work`, and keeps a lease created by the server alive meanwhile. A client keeps its own lease alive.
    pub(super) async fn alive_while<T>(
        self,
        client: &PermittedCall,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.keep_alive(client) => never,
        }
    }

    async fn keep_alive<T>(self, client: &PermittedCall) -> T {
        if !self.is_ours {
            return pending().await;
        }
        let mut renewed_at = client.context.clock.now();
        loop {
            sleep(CLOCK_POLL_INTERVAL).await;
            let now = client.context.clock.now();
            if now.saturating_sub(renewed_at) >= KEEP_ALIVE_INTERVAL {
                renewed_at = now;
                // Errors are ignored: if the lease expires, the waiting call finds its key gone.
                let _ = client.context.renew(&client.permit, self.lease).await;
            }
        }
    }

    /// Revokes a lease created by the server, which also deletes its key. Returns false for a client's lease, which is
    /// kept.
    pub(super) async fn end(self, client: &PermittedCall) -> bool {
        if self.is_ours {
            let request = LeaseRevokeRequest { id: self.lease.0 }.encode_to_vec();
            // If this fails, the lease expires by itself.
            let _: Result<Reply, _> =
                client.as_member().write(CommandKind::LeaseRevoke, request.into()).await;
        }
        self.is_ours
    }
}
