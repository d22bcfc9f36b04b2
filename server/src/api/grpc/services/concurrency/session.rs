//! The lease that a queue key is bound to.

use std::future::{Future, pending};
use std::time::Duration;

use kvorum_machine::Reply;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::LeaseRevokeRequest;
use kvorum_types::LeaseId;
use prost::Message;
use tokio::time::sleep;

use super::relayed;
use crate::api::errors::CallError;
use crate::api::grpc::context::Permitted;
use crate::api::grpc::services::lease::{grant_any, renew};

/// TTL in seconds of a lease created by the server.
pub(super) const TTL: i64 = 60;

/// Interval at which such a lease is kept alive while its call waits.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Interval at which the member's clock is read; it may jump.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The lease of one call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Session {
    pub(super) lease: LeaseId,
    /// True if the server created the lease because the client named none.
    is_ours: bool,
}

impl Session {
    /// Uses the client's lease, which may have expired, or creates one if the client names none.
    pub(super) async fn begin(context: &Permitted, lease: i64) -> Result<Session, CallError> {
        if lease != 0 {
            return Ok(Session { lease: LeaseId(lease), is_ours: false });
        }
        let granted = grant_any(context, TTL).await.map_err(relayed)?;
        Ok(Session { lease: LeaseId(granted.id), is_ours: true })
    }

    /// Runs `work`, and keeps a lease created by the server alive meanwhile. A client keeps its own lease alive.
    pub(super) async fn alive_while<T>(
        self,
        context: &Permitted,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.keep_alive(context) => never,
        }
    }

    async fn keep_alive<T>(self, context: &Permitted) -> T {
        if !self.is_ours {
            return pending().await;
        }
        let mut kept = context.components.clock.now();
        loop {
            sleep(LOOK_INTERVAL).await;
            let now = context.components.clock.now();
            if now.saturating_sub(kept) >= KEEP_ALIVE_INTERVAL {
                kept = now;
                // Errors are ignored: if the lease expires, the waiting call finds its key gone.
                let _ = renew(context, context.permit(), self.lease).await;
            }
        }
    }

    /// Revokes a lease created by the server, which also deletes its key. Returns false for a client's lease, which is
    /// kept.
    pub(super) async fn end(self, context: &Permitted) -> bool {
        if self.is_ours {
            let request = LeaseRevokeRequest { id: self.lease.0 }.encode_to_vec();
            // If this fails, the lease expires by itself.
            let _: Result<Reply, _> =
                context.as_member().propose(CommandKind::LeaseRevoke, request.into()).await;
        }
        self.is_ours
    }
}
