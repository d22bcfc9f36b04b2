//! The further checks of an implicit conversion: the image converts etcd's data by default.

use std::sync::Arc;

use futures_util::future::join_all;
use kvorum_disk::Disk;
use kvorum_etcd_data::{ReadOptions, database_in, has_v2_keys};
use kvorum_peer::DiscoveryClient;

use super::convert::open;
use super::import::{ImportError, is_ours};
use crate::config::ServerUrl;
use crate::storage::dirs::Dirs;

/// Refuses data with keys that a conversion would drop, and data of which another member is known to run etcd.
///
/// Asking the other members only spares the operator a failed attempt. The data is protected by the cluster id, which differs
/// between members that convert different data. Data that cannot be read passes, because the conversion reports its error.
pub(crate) async fn check_implied(
    disk: &Arc<dyn Disk>,
    dirs: &Dirs,
    client: &DiscoveryClient<'_>,
) -> Result<(), ImportError> {
    if !matches!(database_in(&**disk, &dirs.data), Ok(Some(_))) || is_ours(&**disk, &dirs.wal)? {
        return Ok(());
    }
    if has_v2_keys(disk.clone(), &dirs.data, &dirs.wal).unwrap_or(false) {
        return Err(ImportError::V2Keys(dirs.data.clone()));
    }
    let peer_urls = peer_urls(disk, dirs).unwrap_or_default();
    let asking = peer_urls.iter().map(|url| async move {
        client.is_etcd(url).await.then(|| ImportError::PeerRunsEtcd(url.to_string()))
    });
    join_all(asking).await.into_iter().flatten().next().map_or(Ok(()), Err)
}

/// The URLs of the other members, from the data: etcd ignores `--initial-cluster` after its first start, so that may be outdated.
fn peer_urls(disk: &Arc<dyn Disk>, dirs: &Dirs) -> Option<Vec<ServerUrl>> {
    let options = ReadOptions { log_dir: Some(&dirs.wal), ..ReadOptions::default() };
    let (data, _lock) = open(disk.clone(), &dirs.data, &options).ok()?;
    let own = data.member()?;
    let others = data.members().values().filter(|member| member.id != own.0);
    Some(others.flat_map(|member| &member.peer_urls).filter_map(|url| url.parse().ok()).collect())
}
