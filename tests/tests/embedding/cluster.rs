//! `kvorum_server::Cluster`: several members in this process.

use std::io::ErrorKind;
use std::sync::Arc;

use kvorum_disk::{FaultyDisk, OpKind};
use kvorum_server::{Cluster, ClusterError};
use kvorum_tests::{Endpoint, eventually};

fn endpoints(cluster: &Cluster) -> Vec<Endpoint> {
    cluster.endpoints().iter().map(|url| Endpoint::new(url)).collect()
}

#[tokio::test]
async fn a_cluster_in_a_directory_goes_on_with_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let described = || Cluster::builder().members(3).data_dir(dir.path());
    let cluster = described().start().await.unwrap();
    endpoints(&cluster)[0].put("a", "1").await.unwrap();
    let id = cluster.members()[0].status().cluster;
    cluster.stop().await.unwrap();
    let cluster = described().start().await.unwrap();
    assert_eq!(cluster.members()[0].status().cluster, id);
    for endpoint in endpoints(&cluster) {
        assert_eq!(endpoint.get("a").await.unwrap().as_deref(), Some("1"));
    }
}

#[tokio::test]
async fn a_fatal_error_ends_one_member_and_nothing_else() {
    let disks: Vec<FaultyDisk> = (0..3).map(|_| FaultyDisk::new()).collect();
    let given = disks.clone();
    let cluster = Cluster::builder()
        .members(3)
        .configure(move |number, builder| builder.disk(Arc::new(given[number].clone())))
        .start()
        .await
        .unwrap();
    let leader = cluster.leader().unwrap();
    disks[leader].fail_next_on("0000000000000001.wal", OpKind::Sync, ErrorKind::Other);
    // The write may be lost with its leader.
    let _ = endpoints(&cluster)[leader].put("a", "1").await;
    let ended = cluster.wait().await.unwrap_err();
    let name = format!("m{leader}");
    assert!(matches!(&ended, ClusterError::Ended { name: found, .. } if *found == name), "{ended}");
    let other = &endpoints(&cluster)[(leader + 1) % 3];
    eventually("a write without that member", async || other.put("b", "2").await).await;
    let stopped = cluster.stop().await.unwrap_err();
    assert_eq!(stopped.to_string(), ended.to_string());
}
