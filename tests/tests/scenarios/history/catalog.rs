//! Catalogs that are deleted, are corrupt or hang.

use std::fs;
use std::process::Command;
use std::time::SystemTime;

use kvorum_client::Client;
use kvorum_server::Server;
use kvorum_tests::Cluster;

use super::{changes, put_at, value_at, wait_for_metric};

/// A member whose catalog has indexed three puts.
async fn member_with_catalog() -> Cluster {
    let mut cluster = Cluster::of(1).start().await;
    for (seconds, value) in [(10, "a"), (20, "b"), (30, "c")] {
        put_at(&cluster, seconds, value).await;
    }
    cluster.stop(0).await;
    cluster.restart(0).await;
    wait_for_metric(&cluster, 0, "kvorum_catalog_indexed_revision 4").await;
    cluster
}

async fn assert_all_is_served(cluster: &Cluster) {
    let client = cluster.client();
    assert_eq!(value_at(&client, 25).await.as_deref(), Some("b"));
    assert_eq!(changes(&client).await, ["c@30", "b@20", "a@10"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_catalog_is_rebuilt() {
    let mut cluster = member_with_catalog().await;
    let dir = cluster.data_dir(0).join("member/catalog");
    fs::remove_dir_all(&dir).unwrap();
    assert_all_is_served(&cluster).await;

    cluster.stop(0).await;
    fs::remove_dir_all(&dir).unwrap();
    cluster.restart(0).await;
    assert_all_is_served(&cluster).await;
    wait_for_metric(&cluster, 0, "kvorum_catalog_indexed_revision 4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_catalog_is_discarded_and_stops_nothing() {
    let mut cluster = member_with_catalog().await;
    cluster.stop(0).await;
    let dir = cluster.data_dir(0).join("member/catalog");
    for name in ["conf", "db", "snap.00000000000000FF"] {
        fs::write(dir.join(name), [0xa5; 5000]).unwrap();
    }
    cluster.restart(0).await;
    assert_all_is_served(&cluster).await;
    wait_for_metric(&cluster, 0, "kvorum_catalog_discards_total 1").await;
    wait_for_metric(&cluster, 0, "kvorum_catalog_indexed_revision 4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_that_cannot_be_created_stops_nothing() {
    let mut cluster = member_with_catalog().await;
    cluster.stop(0).await;
    let dir = cluster.data_dir(0).join("member/catalog");
    fs::remove_dir_all(&dir).unwrap();
    fs::write(&dir, "a file in its place").unwrap();
    cluster.restart(0).await;
    assert_all_is_served(&cluster).await;
    cluster.client().put("k", "d").await.unwrap();
    cluster.stop(0).await;
}

/// Regression: the stop reported success, although it had left the catalog's thread behind.
#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_that_hangs_stops_nothing_and_is_reported_by_the_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Server::builder().data_dir(dir.path()).start();
    start().await.unwrap().stop().await.unwrap();
    let catalog = dir.path().join("member/catalog");
    let _ = fs::remove_dir_all(&catalog);
    fs::create_dir(&catalog).unwrap();
    // sled reads its settings from this file. Opening a named pipe blocks until somebody opens its other end.
    let settings = catalog.join("conf");
    assert!(Command::new("mkfifo").arg(&settings).status().unwrap().success());

    let server = start().await.unwrap();
    server.ready().await.unwrap();
    let client = Client::builder().endpoint(&server.endpoints()[0]).build().unwrap();
    client.put("k", "a").await.unwrap();
    assert_eq!(client.revision_at(SystemTime::now()).await.unwrap(), 2);

    let error = server.stop().await.unwrap_err().to_string();
    assert!(error.contains("`catalog` has not come back"), "{error}");
    // Let the thread go.
    fs::File::options().read(true).write(true).open(&settings).unwrap();
}
