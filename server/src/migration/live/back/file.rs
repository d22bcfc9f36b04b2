//! Stops the writes of a kvorum, and saves its data for an etcd that is to be restored.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_disk::{Disk, OpenMode, RealDisk};
use kvorum_etcd_data::EtcdData;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::alarms::{SAVED, roll_back};
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::remote::Remote;
use crate::migration::live::snapshot::receive;

/// Number of backups that may lack the last writes, because the member that made them was behind.
const ATTEMPTS_MAX: usize = 5;
/// Pause before the next backup.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Saves everything for `etcdutl snapshot restore`. The cluster takes no more writes, unless this fails.
pub(super) async fn save_and_stop_writes(source: &Remote, file: &Path) -> Result<()> {
    if file.exists() {
        return Err(BackError::FileExists(file.to_owned()).into());
    }
    let begun = Instant::now();
    let revision = match save(source, file).await {
        Ok(revision) => revision,
        Err(error) => return Err(roll_back(source, SAVED, error).await),
    };
    outln!(
        "saved revision {revision} in {} ms, and the cluster takes no more writes",
        begun.elapsed().as_millis()
    );
    outln!(
        "next: etcdutl snapshot restore {} --data-dir NEW ..., and start etcd on it",
        file.display()
    );
    outln!("to continue with this cluster instead: kvorumctl alarm disarm");
    Ok(())
}

/// Stops the writes, and saves everything up to the last one.
async fn save(source: &Remote, file: &Path) -> Result<i64> {
    source.raise_alarm(SAVED).await?;
    let last = source.revision(true).await?;
    let part = file.with_added_extension("part");
    for _ in 0..ATTEMPTS_MAX {
        receive(source, &part).await?;
        let opened = part.clone();
        let data = spawn_blocking(move || EtcdData::open(Arc::new(RealDisk::new()), &opened, None));
        let data = data.await.map_err(BackError::backup)?.map_err(BackError::backup)?;
        if data.revision() == last {
            publish(&part, file).map_err(MigrateError::of_file(file))?;
            return Ok(last);
        }
        sleep(RETRY_DELAY).await;
    }
    Err(BackError::NoMemberHas(last).into())
}

/// Gives a complete backup its name, durably.
fn publish(part: &Path, file: &Path) -> io::Result<()> {
    let disk = RealDisk::new();
    disk.open(part, OpenMode::Write)?.sync_data()?;
    disk.rename(part, file)
}
