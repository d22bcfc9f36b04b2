//! Backups: the whole state of one member as a stream.

use bytes::{Bytes, BytesMut};
use kvorum_proto::admin::backup_client::BackupClient;
use kvorum_proto::admin::{IncrementRequest, IncrementResponse};
use kvorum_proto::api::etcdserverpb::maintenance_client::MaintenanceClient;
use kvorum_proto::api::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

use crate::client::Client;
use crate::error::{Error, was_never_sent};
use crate::retry::asks_for_new_token;
use crate::snapshot_base::{ALIGN_BYTES, DIGEST_BYTES, SnapshotBase};

/// The header that tells the server which format is wanted.
const FORMAT: &str = "kvorum-snapshot-format";

/// Format of a backup.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum SnapshotFormat {
    /// The server's own.
    #[default]
    Kvorum,
    /// That of etcd, which `etcdutl snapshot restore` takes.
    Etcd,
}

impl SnapshotFormat {
    fn name(self) -> &'static str {
        match self {
            SnapshotFormat::Kvorum => "kvorum",
            SnapshotFormat::Etcd => "etcd",
        }
    }
}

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
/// while let Some(piece) = backup.next().await? {
///     file.write_all(&piece.bytes)?;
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
    /// timeout covers connecting, but not the transfer: the first piece may take a while, and a large state takes long.
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        self.snapshot_in(SnapshotFormat::Kvorum).await
    }

    /// Starts a backup in the given format, like [`Client::snapshot`]. A server that lacks the format, as etcd's do, sends
    /// its own.
    pub async fn snapshot_in(&self, format: SnapshotFormat) -> Result<Snapshot, Error> {
        self.open_snapshot(Wanted::Full(format)).await
    }

    /// Starts a backup of what has changed since an earlier one, like [`Client::snapshot`]. A restore needs both files.
    ///
    /// The server answers `FailedPrecondition` if it cannot continue that backup: its message says why, and usually that a
    /// full backup is due. Etcd's servers, and versions of kvorum without increments, answer `Unimplemented`.
    pub async fn snapshot_since(&self, base: &SnapshotBase) -> Result<Snapshot, Error> {
        self.open_snapshot(Wanted::Increment(base.request())).await
    }

    async fn open_snapshot(&self, wanted: Wanted) -> Result<Snapshot, Error> {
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
            match &wanted {
                Wanted::Full(format) => {
                    let mut request = self.request_without_end(SnapshotRequest {}, token);
                    let format = MetadataValue::from_static(format.name());
                    request.metadata_mut().insert(FORMAT, format);
                    let opened = MaintenanceClient::new(channel).snapshot(request).await;
                    opened.map(|opened| Pieces::Full(opened.into_inner()))
                }
                Wanted::Increment(request) => {
                    let request = self.request_without_end(request.clone(), token);
                    let opened = BackupClient::new(channel).increment(request).await;
                    opened.map(|opened| Pieces::Increment(opened.into_inner()))
                }
            }
        };
        let mut opened = open(token.clone()).await.map_err(Error::from);
        let refusal = opened.as_ref().err().and_then(Error::etcd);
        if self.session.can_sign_in() && refusal.is_some_and(asks_for_new_token) {
            self.session.replace(self, token, Instant::now() + self.timeout()).await?;
            opened = open(self.session.token()).await.map_err(Error::from);
        }
        let is_lost = matches!(&opened, Err(Error::Status(status)) if was_never_sent(status));
        if is_lost {
            self.connections.lost(&connection).await;
        }
        Ok(Snapshot {
            endpoint,
            pieces: opened?,
            digest: Sha256::new(),
            held: BytesMut::new(),
            received_bytes: 0,
        })
    }
}

/// The request for a backup.
enum Wanted {
    Full(SnapshotFormat),
    Increment(IncrementRequest),
}

/// The messages of a backup.
enum Pieces {
    Full(Streaming<SnapshotResponse>),
    Increment(Streaming<IncrementResponse>),
}

impl Pieces {
    async fn next(&mut self) -> Result<Option<SnapshotPiece>, Status> {
        Ok(match self {
            Pieces::Full(pieces) => pieces.message().await?.map(|piece| SnapshotPiece {
                bytes: piece.blob,
                remaining_bytes: piece.remaining_bytes,
                version: piece.version,
            }),
            Pieces::Increment(pieces) => pieces.message().await?.map(|piece| SnapshotPiece {
                bytes: piece.blob,
                remaining_bytes: piece.remaining_bytes,
                version: piece.version,
            }),
        })
    }
}

/// A backup that is being received.
///
/// All pieces in order are the content of a backup file. The file is complete only after [`Snapshot::next`] has
/// returned `None`: until then its digest has not been checked.
pub struct Snapshot {
    endpoint: String,
    pieces: Pieces,
    /// Digest of everything received except `held`.
    digest: Sha256,
    /// The last bytes received, which may be the digest at the end.
    held: BytesMut,
    received_bytes: u64,
}

/// One piece of a backup.
#[derive(Clone, Debug)]
pub struct SnapshotPiece {
    /// Content of the piece.
    pub bytes: Bytes,
    /// Number of bytes that follow this piece, without the digest at the end.
    pub remaining_bytes: u64,
    /// Storage version of the server; empty if the server does not report it.
    pub version: String,
}

impl Snapshot {
    /// The endpoint that sends the backup, as it is in the configuration.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Returns the next piece, or `None` once all pieces have arrived and their digest matches.
    pub async fn next(&mut self) -> Result<Option<SnapshotPiece>, Error> {
        let Some(piece) = self.pieces.next().await? else {
            return self.check().map(|()| None);
        };
        self.received_bytes += piece.bytes.len() as u64;
        self.held.extend_from_slice(&piece.bytes);
        let covered = self.held.len().saturating_sub(DIGEST_BYTES);
        self.digest.update(self.held.split_to(covered));
        Ok(Some(piece))
    }

    fn check(&mut self) -> Result<(), Error> {
        let damaged = |what: String| Err(Error::Status(Status::data_loss(what)));
        if self.received_bytes % ALIGN_BYTES != DIGEST_BYTES as u64 {
            return damaged(format!("sha256 checksum not found [bytes: {}]", self.received_bytes));
        }
        if self.digest.finalize_reset().as_slice() != &*self.held {
            return damaged("the sha256 checksum of the snapshot does not match".to_owned());
        }
        Ok(())
    }
}
