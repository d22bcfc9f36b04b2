//! The Snapshot call: a backup of this member's state, as a stream.
//!
//! As in etcd, the state is sent in messages of 32 KiB, followed by its digest in a message of its own. A slow client
//! holds up nothing.
//!
//! A client may name the format in a header, as kvorum's own does. Without the header the format is etcd's, for etcd's tools,
//! unless the `user-agent` names kvorum's client.
//!
//! An increment, which has only what changed since an earlier backup, is made and sent in the same way.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::stream;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, HeaderValue};
use kvorum_consensus::{Backup, BackupFormat, BackupOptions};
use kvorum_machine::BackupBase;
use kvorum_machine::BackupDigest;
use kvorum_proto::admin::IncrementRequest;
use kvorum_proto::admin::{CheckAncestryRequest, CheckAncestryResponse};
use kvorum_proto::api::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use tracing::{info, warn};

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::context::{Context, Permit};
use crate::api::grpc::wire::reply::{Messages, frame};
use crate::config::version::VERSIONS;
use crate::limits::memory::Charge;

/// Bytes of state in one message.
const CHUNK_BYTES: usize = 32 * 1024;
/// Bytes read at a time.
const READ_BYTES: usize = 8 * CHUNK_BYTES;
/// Length of the digest at the end of a backup.
const DIGEST_BYTES: u64 = 32;

/// The header that names the format of the backup, and its values.
const FORMAT: HeaderName = HeaderName::from_static("kvorum-snapshot-format");
const FORMAT_KVORUM: &[u8] = b"kvorum";
const FORMAT_ETCD: &[u8] = b"etcd";
/// The beginning of the `user-agent` of kvorum's client.
const KVORUM_AGENT: &[u8] = b"kvorum-client/";

/// The format in which a client wants its backup.
pub(crate) fn requested_format(headers: &HeaderMap) -> Result<BackupFormat, CallError> {
    match headers.get(FORMAT).map(HeaderValue::as_bytes) {
        Some(FORMAT_KVORUM) => Ok(BackupFormat::Kvorum),
        Some(FORMAT_ETCD) => Ok(BackupFormat::Etcd),
        Some(_) => Err(CallError::BadSetting(format!("{FORMAT} must be kvorum or etcd"))),
        None => {
            let agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default();
            let is_kvorums = agent.starts_with(KVORUM_AGENT);
            Ok(if is_kvorums { BackupFormat::Kvorum } else { BackupFormat::Etcd })
        }
    }
}

/// Makes a backup, and starts to stream it.
pub(crate) async fn snapshot(call: Call<'_>) -> Result<Messages, CallError> {
    let SnapshotRequest {} = call.accept()?;
    let format = requested_format(call.headers)?;
    if format == BackupFormat::Etcd {
        log_omissions(&call);
    }
    send(call, BackupOptions { format, ..BackupOptions::default() }).await
}

/// Logs what etcd's format cannot hold. The protocol has no way to tell the client.
fn log_omissions(call: &Call<'_>) {
    let context = call.context;
    info!(
        "making a backup in etcd's format, without the times of changes and the owners of leases"
    );
    let quota_count = context.member.quotas(&call.permit).iter().len();
    if quota_count > 0
        && let Some(suppressed) = context.telemetry.warnings.pass("backup without quotas")
    {
        warn!(
            quota_count,
            suppressed,
            "a backup in etcd's format has no quotas: set them again after a restore, or use kvorum's format"
        );
    }
    let role_count = context.reader().auth().state().privileged_roles().count();
    if role_count > 0
        && let Some(suppressed) = context.telemetry.warnings.pass("backup without privileges")
    {
        warn!(
            role_count,
            suppressed,
            "a backup in etcd's format drops the privileges of roles: grant them again after a restore, or use kvorum's format"
        );
    }
}

/// Makes a backup of what has changed since another one, and starts to stream it.
pub(crate) async fn increment(call: Call<'_>) -> Result<Messages, CallError> {
    let IncrementRequest { header, digest } = call.accept()?;
    let base =
        BackupBase::parse(&header, &digest).map_err(|error| CallError::bad_setting(&error))?;
    send(call, BackupOptions { since: Some(base), ..BackupOptions::default() }).await
}

/// Tells whether a backup file is of this cluster, or of one of its ancestors.
pub(crate) async fn check_ancestry(call: Call<'_>) -> Result<Bytes, CallError> {
    let CheckAncestryRequest { header } = call.accept()?;
    // Only an increment needs the digest.
    let backup = BackupBase::parse(&header, &BackupDigest::default());
    let backup = backup.map_err(|error| CallError::bad_setting(&error))?;
    let is_own = call.context.member.descends_from(&call.permit, &backup).await?;
    frame(&CheckAncestryResponse { cluster_id: backup.cluster().0, is_own })
}

async fn send(call: Call<'_>, options: BackupOptions) -> Result<Messages, CallError> {
    let context = call.context.clone();
    let charge = call.account().reserve(READ_BYTES).await?;
    let since = Instant::now();
    let backup = back_up(&call, options).await?;
    let permit = call.permit.clone();
    let streaming =
        Streaming { context, permit, backup, since, read: Bytes::new(), sent_bytes: 0, charge };
    Ok(Box::pin(stream::try_unfold(streaming, Streaming::next)))
}

/// Makes a backup of the state that this member has now.
async fn back_up(call: &Call<'_>, options: BackupOptions) -> Result<Backup, CallError> {
    let Call { context, permit, .. } = call;
    let left_bytes = context.left_bytes().await?;
    let rate = context.maintenance(permit).backup_rate;
    let options = BackupOptions { left_bytes, rate, ..options };
    Ok(context.member.backup(permit, options).await?)
}

/// A backup being sent.
struct Streaming {
    context: Arc<Context>,
    permit: Permit,
    backup: Backup,
    since: Instant,
    /// Data read and not sent yet.
    read: Bytes,
    sent_bytes: u64,
    /// The memory of `read`.
    charge: Charge,
}

impl Streaming {
    /// The next message, and the rest of the stream.
    async fn next(mut self) -> Result<Option<(Bytes, Streaming)>, CallError> {
        self.context.resources.traffic.record();
        // A download can be long, so the permission is confirmed for every message.
        self.permit.confirm(&self.context)?;
        let state_bytes = self.backup.bytes() - DIGEST_BYTES;
        let left = self.backup.bytes() - self.sent_bytes;
        if left == 0 {
            self.context.telemetry.metrics.operations.count_backup(self.since);
            return Ok(None);
        }
        if self.read.is_empty() {
            self.read = self.backup.read_at(self.sent_bytes, READ_BYTES).await?;
            if self.read.is_empty() {
                return Err(CallError::Internal);
            }
        }
        // The digest is sent in its own message.
        let state_left = state_bytes.saturating_sub(self.sent_bytes);
        let chunk_bytes = match usize::try_from(state_left).unwrap_or(usize::MAX) {
            0 => CHUNK_BYTES,
            state_left => CHUNK_BYTES.min(state_left),
        };
        let blob = self.read.split_to(chunk_bytes.min(self.read.len()));
        self.sent_bytes += blob.len() as u64;
        let framed = frame(&SnapshotResponse {
            header: self.context.header(self.backup.revision()),
            remaining_bytes: state_bytes.saturating_sub(self.sent_bytes),
            blob,
            version: VERSIONS.storage.to_owned(),
        });
        Ok(Some((self.charge.account().hold(framed?), self)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kvorums_clients_and_those_who_ask_get_kvorums_format() {
        let expected = |agent: &'static str, format: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(USER_AGENT, HeaderValue::from_static(agent));
            if !format.is_empty() {
                headers.insert(FORMAT, HeaderValue::from_static(format));
            }
            requested_format(&headers)
        };
        assert_eq!(expected("grpc-go/1.79.3", ""), Ok(BackupFormat::Etcd));
        assert_eq!(expected("grpc-python/1.60.0 grpc-c/37.0.0", ""), Ok(BackupFormat::Etcd));
        assert_eq!(expected("backup-job/1.0 grpc-go/1.80.0", ""), Ok(BackupFormat::Etcd));
        assert_eq!(expected("backup-job/1.0 tonic/0.14.2", ""), Ok(BackupFormat::Etcd));
        assert_eq!(expected("kvorum-client/0.2.0", ""), Ok(BackupFormat::Kvorum));
        assert_eq!(expected("tonic/0.14.2", ""), Ok(BackupFormat::Etcd));
        assert_eq!(expected("tonic/0.14.2", "kvorum"), Ok(BackupFormat::Kvorum));
        assert_eq!(expected("tonic/0.14.2", "etcd"), Ok(BackupFormat::Etcd));
        assert_eq!(expected("grpc-go/1.79.3", "kvorum"), Ok(BackupFormat::Kvorum));
        assert!(expected("tonic/0.14.2", "bbolt").is_err());
        assert_eq!(requested_format(&HeaderMap::new()), Ok(BackupFormat::Etcd));
    }
}
