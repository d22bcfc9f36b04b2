//! Checks that the backup of `--from` is that of the cluster whose keys are replaced.

use std::fs::File;

use kvorum_client::{Client, SnapshotBase, SnapshotBaseError};
use tonic::Code;

use crate::failure::Result;

/// The name of the cluster in a location. After `--force-new-cluster` its id has several timelines, and only root is told which
/// is the present one.
pub async fn own_cluster(client: &Client, location: &str) -> Result<String> {
    let id = client.status().await?.header.unwrap_or_default().cluster_id;
    let backups = client.backup_status().await.unwrap_or_default();
    let is_own = backups.url.trim_end_matches('/') == location.trim_end_matches('/');
    Ok(if is_own && !backups.folder.is_empty() { backups.folder } else { format!("{id:x}") })
}

/// The warning about a file that is not known to be of this cluster or of an ancestor. None also for a location, and for a
/// file that cannot be read: `kvorum snapshot dump` reports that.
pub async fn warning_about(client: &Client, path: &str) -> Result<Option<String>> {
    const UNNAMED: &str = "does not say which cluster it is from";
    let read = File::open(path).map_err(Into::into).and_then(|mut it| SnapshotBase::read(&mut it));
    let reason = match read {
        Ok(backup) => match client.check_ancestry(&backup).await {
            Ok(answer) if answer.is_own => return Ok(None),
            Ok(answer) if answer.cluster_id == 0 => UNNAMED.to_owned(),
            Ok(answer) => format!(
                "is a backup of cluster {:x}, whose history this cluster does not continue",
                answer.cluster_id
            ),
            Err(error) if error.code() == Code::Unimplemented => {
                "cannot be checked by this server".to_owned()
            }
            Err(error) => return Err(error.into()),
        },
        Err(SnapshotBaseError::EtcdFormat) => UNNAMED.to_owned(),
        Err(_) => return Ok(None),
    };
    Ok(Some(format!("Warning: {path} {reason}: make sure that its keys belong here")))
}
