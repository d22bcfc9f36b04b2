//! Backups: the whole state of one member as a stream.

use bytes::{Bytes, BytesMut};
use kvorum_proto::admin::backup_client::BackupClient;
use kvorum_proto::admin::{IncrementRequest, IncrementResponse};
use kvorum_proto::api::etcdserverpb::maintenance_client::MaintenanceClient;
use kvorum_proto::api::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::{Response, Status, Streaming};

use crate::client::Client;
use crate::error::{Error, was_never_sent};
use crate::maintenance::may_be_stale;
use crate::retry::asks_for_new_token;
use crate::snapshot_base::{
    ALIGN_BYTES, BEGINNING_BYTES, DIGEST_BYTES, SnapshotBase, SnapshotFormat, format_of,
};

/// The header that tells the server which format is requested.
const FORMAT: &str = "kvorum-snapshot-format";

/// Backups.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use std::fs::File;
/// use std::io::Write;
///
/// use kvorum_client::{SnapshotBase, SnapshotFormat};
///
/// let mut file = File::create("monday.backup")?;
/// let mut backup = client.snapshot().await?;
/// println!("from {}", backup.endpoint());
/// while let Some(chunk) = backup.next().await? {
///     file.write_all(&chunk.bytes)?;
/// }
/// file.sync_all()?;
///
/// // What has changed since then, and a backup for etcd's own tools.
/// let monday = SnapshotBase::read(&mut File::open("monday.backup")?)?;
/// let increment = client.snapshot_since(&monday).await?;
/// let for_etcd = client.snapshot_in(SnapshotFormat::Etcd).await?;
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Starts a backup at the first endpoint that answers. Call through [`Client::at`] to choose the member. The client's
    /// timeout covers connecting, but not the transfer: the first chunk may take a while, and a large state takes long.
    ///
    /// The backup is in the server's own format, so this also works with an etcd. [`Snapshot::format`] tells which has arrived.
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        let snapshot = self.snapshot_in(SnapshotFormat::Kvorum).await?;
        Ok(Snapshot { required_format: None, ..snapshot })
    }

    /// Starts a backup in the given format, like [`Client::snapshot`]. If another format arrives, [`Snapshot::next`] fails with
    /// `FailedPrecondition`. That happens if the server lacks the format, or a proxy drops the header that names it.
    pub async fn snapshot_in(&self, format: SnapshotFormat) -> Result<Snapshot, Error> {
        self.open_snapshot(Requested::Full(format)).await
    }

    /// Starts a backup of what has changed since an earlier one, like [`Client::snapshot`]. A restore needs both files.
    ///
    /// The server answers `FailedPrecondition` if it cannot continue that backup: its message says why, and usually that a
    /// full backup is due. Etcd's servers, and versions of kvorum without increments, answer `Unimplemented`.
    pub async fn snapshot_since(&self, base: &SnapshotBase) -> Result<Snapshot, Error> {
        self.open_snapshot(Requested::Increment(base.request())).await
    }

    async fn open_snapshot(&self, requested: Requested) -> Result<Snapshot, Error> {
        let deadline = Instant::now() + self.timeout();
        let connecting = async {
            self.session.start(self).await?;
            Ok::<_, Error>(self.connections.first().await)
        };
        let connection =
            timeout_at(deadline, connecting).await.unwrap_or(Err(Error::DeadlineExceeded))?;
        let endpoint = self.config().endpoints.get(connection.slot).cloned().unwrap_or_default();
        let token = self.session.token();
        let open = async |token| {
            let channel = connection.channel.clone();
            match &requested {
                Requested::Full(format) => {
                    let mut request = self.request_without_end(SnapshotRequest {}, token);
                    let format = MetadataValue::from_static(format.name());
                    request.metadata_mut().insert(FORMAT, format);
                    let opened = MaintenanceClient::new(channel).snapshot(request).await;
                    opened.map(|opened| opened.map(Chunks::Full))
                }
                Requested::Increment(request) => {
                    let request = self.request_without_end(request.clone(), token);
                    let opened = BackupClient::new(channel).increment(request).await;
                    opened.map(|opened| opened.map(Chunks::Increment))
                }
            }
        };
        let mut opened = open(token.clone()).await.map_err(Error::from);
        let refusal = opened.as_ref().err().and_then(Error::etcd);
        if self.session.can_renew_token() && refusal.is_some_and(asks_for_new_token) {
            self.session.replace(self, token, Instant::now() + self.timeout()).await?;
            opened = open(self.session.token()).await.map_err(Error::from);
        }
        let is_lost = matches!(&opened, Err(Error::Status(status)) if was_never_sent(status));
        if is_lost {
            self.connections.lost(&connection).await;
        }
        let response: Response<Chunks> = opened?;
        Ok(Snapshot {
            endpoint,
            may_be_stale: may_be_stale(&response),
            required_format: Some(requested.format()),
            chunks: response.into_inner(),
            beginning: Vec::new(),
            revision: None,
            digest: Sha256::new(),
            held: BytesMut::new(),
            received_bytes: 0,
        })
    }
}

/// The request for a backup.
enum Requested {
    Full(SnapshotFormat),
    Increment(IncrementRequest),
}

impl Requested {
    fn format(&self) -> SnapshotFormat {
        match self {
            Requested::Full(format) => *format,
            Requested::Increment(_) => SnapshotFormat::Kvorum,
        }
    }
}

/// The messages of a backup.
enum Chunks {
    Full(Streaming<SnapshotResponse>),
    Increment(Streaming<IncrementResponse>),
}

impl Chunks {
    /// The next chunk, and the revision in its header.
    async fn next(&mut self) -> Result<Option<(SnapshotChunk, Option<i64>)>, Status> {
        Ok(match self {
            Chunks::Full(chunks) => chunks.message().await?.map(|message| {
                let SnapshotResponse { header, remaining_bytes, blob: bytes, version } = message;
                (SnapshotChunk { bytes, remaining_bytes, version }, header.map(|it| it.revision))
            }),
            Chunks::Increment(chunks) => chunks.message().await?.map(|message| {
                let IncrementResponse { remaining_bytes, blob: bytes, version } = message;
                (SnapshotChunk { bytes, remaining_bytes, version }, None)
            }),
        })
    }
}

/// A backup that is being received.
///
/// All chunks in order are the content of a backup file. The file is complete only after [`Snapshot::next`] has
/// returned `None`: until then its digest has not been checked.
pub struct Snapshot {
    endpoint: String,
    may_be_stale: bool,
    /// None if the caller takes any format.
    required_format: Option<SnapshotFormat>,
    chunks: Chunks,
    /// The first bytes received, which show the format.
    beginning: Vec<u8>,
    revision: Option<i64>,
    /// Digest of everything received except `held`.
    digest: Sha256,
    /// The last bytes received, which may be the digest at the end.
    held: BytesMut,
    received_bytes: u64,
}

/// One chunk of a backup.
#[derive(Clone, Debug)]
pub struct SnapshotChunk {
    /// Content of the chunk.
    pub bytes: Bytes,
    /// Number of bytes that follow this chunk, without the digest at the end.
    pub remaining_bytes: u64,
    /// Storage version of the server; empty if the server does not report it.
    pub version: String,
}

impl Snapshot {
    /// The endpoint that sends the backup, as it is in the configuration.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// True if the member made the backup without a quorum, so that it may lack acknowledged writes. etcd, and kvorum before
    /// 0.5.0, do not tell.
    pub fn may_be_stale(&self) -> bool {
        self.may_be_stale
    }

    /// The format that has arrived. None before the first bytes, and for an unknown format.
    pub fn format(&self) -> Option<SnapshotFormat> {
        format_of(&self.beginning)
    }

    /// The revision of a full backup, which kvorum sends with each chunk. None before the first chunk, and from an etcd.
    pub fn revision(&self) -> Option<i64> {
        self.revision
    }

    /// Returns the next chunk, or `None` once all chunks have arrived and their digest matches.
    pub async fn next(&mut self) -> Result<Option<SnapshotChunk>, Error> {
        let Some((chunk, revision)) = self.chunks.next().await? else {
            self.check_digest()?;
            return self.check_format().map(|()| None);
        };
        self.revision = revision.or(self.revision);
        self.beginning.extend(chunk.bytes.iter().take(BEGINNING_BYTES - self.beginning.len()));
        if self.beginning.len() == BEGINNING_BYTES {
            self.check_format()?;
        }
        self.received_bytes += chunk.bytes.len() as u64;
        self.held.extend_from_slice(&chunk.bytes);
        let covered = self.held.len().saturating_sub(DIGEST_BYTES);
        self.digest.update(self.held.split_to(covered));
        Ok(Some(chunk))
    }

    fn check_format(&self) -> Result<(), Error> {
        let arrived = self.format();
        let Some(required) = self.required_format.filter(|it| Some(*it) != arrived) else {
            return Ok(());
        };
        let arrived = match arrived {
            Some(SnapshotFormat::Kvorum) => "kvorum's format: the server is a kvorum before 0.5.0",
            Some(SnapshotFormat::Etcd) => "etcd's format: the server is an etcd",
            None => "an unknown format: the server is neither kvorum nor etcd",
        };
        let required = required.name();
        Err(Error::Status(Status::failed_precondition(format!(
            "asked for a backup in {required}'s format, but received {arrived}, or a proxy has dropped the header {FORMAT}"
        ))))
    }

    fn check_digest(&mut self) -> Result<(), Error> {
        let corrupt = |what: String| Err(Error::Status(Status::data_loss(what)));
        if self.received_bytes % ALIGN_BYTES != DIGEST_BYTES as u64 {
            return corrupt(format!("sha256 checksum not found [bytes: {}]", self.received_bytes));
        }
        if self.digest.finalize_reset().as_slice() != &*self.held {
            return corrupt("the sha256 checksum of the snapshot does not match".to_owned());
        }
        Ok(())
    }
}
