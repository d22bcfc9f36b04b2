//! The beginning: a backup of the running etcd becomes the data directory of a new member.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_client::{Error, SnapshotFormat};
use kvorum_consensus::remove_member_files;
use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::ReadOptions;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::info;

use super::error::{MigrateError, Result};
use super::origin;
use super::remote::{Remote, WORK_TIME_MAX};
use super::settings::LiveSettings;
use crate::config::{ClusterState, MemberConfig};
use crate::migration::conversion::{Conversion, Purpose};
use crate::migration::etcd_data::{self, Source};
use crate::net::sockets::check_free;
use crate::storage::dirs::{Dirs, MEMBER, NEW};
use crate::storage::leftovers;
use crate::storage::restore::bootstrap;

/// A backup of the etcd, in the new data directory until it is read.
pub(super) const BACKUP: &str = "etcd-backup.db";
/// The directory of a member that starts again, until it is deleted.
const DELETED: &str = "member.deleted";

/// Interval between two messages about the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Longest time for which the etcd may be unresponsive during a backup.
const UNRESPONSIVE_TIME_MAX: Duration = Duration::from_secs(60);

/// Creates the data directory from a backup of the etcd, unless an earlier run has done so. A member that joins the cluster
/// gets its data from there.
pub(crate) async fn prepare(settings: &LiveSettings) -> Result<()> {
    let config = &settings.member;
    let data_dir = &config.storage.data_dir;
    if data_dir.join(MEMBER).exists() && data_dir.join(origin::FILE).exists() {
        return resume(config).await;
    }
    if config.bootstrap.initial_cluster_state == ClusterState::Existing {
        return Ok(());
    }
    check(config)?;
    // A large backup takes minutes, so what would stop the member after it is found before.
    check_free(&settings.member).map_err(MigrateError::setup)?;
    let source = Remote::new(&settings.source)?;
    let cluster = source.cluster().await?;
    if !source.corrupt_alarms().await?.is_empty() {
        return Err(MigrateError::ForeignAlarm(source.endpoints()));
    }
    let made = DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
    made.map_err(MigrateError::of_file(data_dir))?;
    // A second process would write into the same backup. The member takes this lock again when it starts.
    let _locks = Dirs::of(config).lock(&RealDisk::new()).await.map_err(MigrateError::setup)?;
    if leftovers::has_data(data_dir) {
        let dir = data_dir.display();
        return Err(MigrateError::Setup(format!(
            "{dir}: another process has just created a member here"
        )));
    }
    delete(&data_dir.join(DELETED))?;
    leftovers::clear(&Dirs::of(config)).map_err(MigrateError::of_file(data_dir))?;
    // Before there is a member, so that every member which replays an etcd has this record.
    origin::record(data_dir, cluster)?;
    let backup = data_dir.join(BACKUP);
    receive(&source, &backup).await?;
    info!("converting the backup");
    let config = config.clone();
    let revision =
        spawn_blocking(move || convert(&backup, &config)).await.map_err(MigrateError::setup)??;
    info!(revision, data_dir = %data_dir.display(), "converted the backup of the etcd");
    Ok(())
}

/// Replaces the backup by the directory of a member, and returns its revision.
fn convert(backup: &Path, config: &MemberConfig) -> Result<i64> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let data_dir = &config.storage.data_dir;
    let opened = etcd_data::open(disk.clone(), backup, &ReadOptions::default());
    let (data, _lock) = opened.map_err(MigrateError::setup)?;
    if data.digest().is_none() {
        let error = io::Error::other("the end with its digest is missing");
        return Err(MigrateError::of_file(backup)(error));
    }
    let bootstrap = bootstrap(config, &etcd_data::marks(&data).map_err(MigrateError::setup)?);
    let source = Source(data);
    let mut state = Conversion::new(&source);
    state.purpose = Purpose::Live;
    etcd_data::convert(&disk, &state, data_dir, None, bootstrap).map_err(MigrateError::setup)?;
    disk.rename(&data_dir.join(NEW), &data_dir.join(MEMBER))
        .map_err(MigrateError::of_file(data_dir))?;
    origin::remove(backup)?;
    Ok(source.0.revision())
}

/// Deletes what an earlier run has left.
async fn resume(config: &MemberConfig) -> Result<()> {
    let data_dir = &config.storage.data_dir;
    let _locks = Dirs::of(config).lock(&RealDisk::new()).await.map_err(MigrateError::setup)?;
    delete(&data_dir.join(DELETED))?;
    origin::remove(&data_dir.join(BACKUP))
}

/// Deletes the data of the new member, so that [`prepare`] begins again.
pub(crate) fn delete_member(settings: &LiveSettings) -> Result<()> {
    let data_dir = &settings.member.storage.data_dir;
    let member = data_dir.join(MEMBER);
    let deleted = data_dir.join(DELETED);
    delete(&deleted)?;
    // Half a member would start as an empty one if this process were killed now.
    RealDisk::new().rename(&member, &deleted).map_err(MigrateError::of_file(&member))?;
    delete(&deleted)
}

/// Deletes a member's files in a directory, and the directory unless it has others.
fn delete(dir: &Path) -> Result<()> {
    remove_member_files(&RealDisk::new(), dir).map_err(MigrateError::of_file(dir))
}

/// Checks the settings and the directory of the first member.
fn check(config: &MemberConfig) -> Result<()> {
    let data_dir = &config.storage.data_dir;
    if leftovers::has_data(data_dir) {
        return Err(MigrateError::Setup(format!(
            "{} belongs to a kvorum that follows no etcd: give `kvorum migrate` a new --data-dir, or start this member with \
             `kvorum`",
            data_dir.display()
        )));
    }
    config.check_bootstrap().map_err(MigrateError::setup)?;
    if config.storage.wal_dir.is_some() {
        return Err(MigrateError::setup(
            "the first member of a live migration keeps its log in --data-dir: leave out --wal-dir",
        ));
    }
    if config.bootstrap.initial_cluster.members().count() != 1 {
        return Err(MigrateError::setup(
            "the first member follows the etcd alone: leave the others out of --initial-cluster, add them with `kvorumctl \
             member add`, and start them with this command and --initial-cluster-state existing",
        ));
    }
    leftovers::check(&Dirs::of(config))
        .map_err(|_| MigrateError::Setup(format!("data-dir {} is not empty", data_dir.display())))
}

/// Receives a backup into a file.
pub(super) async fn receive(source: &Remote, path: &Path) -> Result<()> {
    let failed = MigrateError::of_file(path);
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    let mut file = BufWriter::new(file.map_err(failed)?);
    // A kvorum makes the whole backup first.
    let opened = timeout(WORK_TIME_MAX, source.client.snapshot_in(SnapshotFormat::Etcd)).await;
    let mut chunks = source.checked(opened.unwrap_or(Err(Error::DeadlineExceeded)))?;
    let begun = Instant::now();
    let mut reported = begun;
    let mut received_bytes = 0_u64;
    loop {
        let chunk = timeout(UNRESPONSIVE_TIME_MAX, chunks.next())
            .await
            .unwrap_or(Err(Error::DeadlineExceeded));
        let Some(chunk) = source.checked(chunk)? else { break };
        file.write_all(&chunk.bytes).map_err(failed)?;
        received_bytes += chunk.bytes.len() as u64;
        if reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            report(received_bytes, chunk.remaining_bytes, begun.elapsed());
        }
    }
    file.flush().map_err(failed)?;
    info!(mib = received_bytes >> 20, took = ?begun.elapsed(), "received a backup of the etcd");
    Ok(())
}

fn report(received_bytes: u64, remaining_bytes: u64, elapsed: Duration) {
    let left = elapsed.mul_f64(remaining_bytes as f64 / received_bytes.max(1) as f64);
    info!(
        mib = received_bytes >> 20,
        mib_left = remaining_bytes >> 20,
        seconds_left = left.as_secs(),
        "receiving a backup of the etcd"
    );
}
