//! Calls about the continuous backups of a cluster. Only kvorum's servers have them, not etcd's.

use kvorum_proto::admin::ancestry_client::AncestryClient;
use kvorum_proto::admin::location_client::LocationClient;
use kvorum_proto::admin::{
    BackupStatusRequest, BackupStatusResponse, CheckAncestryRequest, CheckAncestryResponse,
    SaveBackupRequest, SaveBackupResponse,
};

use crate::client::Client;
use crate::error::Error;
use crate::retry::Class;
use crate::snapshot_base::SnapshotBase;

/// The backups that a cluster uploads to its `--backup-url`. Both calls need a [`Privilege`](crate::Privilege), and fail with
/// `FailedPrecondition` if the member has no backup location.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// if client.backup_status().await?.age_seconds > 600 {
///     let saved = client.with_timeout(std::time::Duration::from_secs(3600)).save_backup().await?;
///     println!("revision {} can be restored", saved.revision);
/// }
/// # Ok(())
/// # }
/// ```
impl Client {
    /// Returns the states that can be restored, their age, and the last error of the uploads.
    pub async fn backup_status(&self) -> Result<BackupStatusResponse, Error> {
        self.unary(
            Class::Repeatable,
            LocationClient::new,
            LocationClient::status,
            BackupStatusRequest {},
        )
        .await
    }

    /// Has the leader upload a full backup and read it back. The backup has every write that was acknowledged before this
    /// call. A large store needs a [longer timeout](Client::with_timeout). The call is safe to repeat.
    pub async fn save_backup(&self) -> Result<SaveBackupResponse, Error> {
        self.unary(
            Class::Repeatable,
            LocationClient::new,
            LocationClient::save,
            SaveBackupRequest {},
        )
        .await
    }
}

impl Client {
    /// Asks whether a backup file is of this cluster, or of one from which this cluster was restored or forced. Any user may
    /// ask. Servers before version 0.5.0 answer `Unimplemented`.
    pub async fn check_ancestry(
        &self,
        backup: &SnapshotBase,
    ) -> Result<CheckAncestryResponse, Error> {
        let request = CheckAncestryRequest { header: backup.request().header };
        self.unary(Class::Repeatable, AncestryClient::new, AncestryClient::check, request).await
    }
}
