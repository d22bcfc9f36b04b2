//! The state that a `Server` shows to its program.

use std::collections::BTreeSet;

use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_server::{Cluster, Server};
use kvorum_tests::Endpoint;

#[tokio::test]
async fn revisions_follow_writes_and_compactions() {
    let server = Server::builder().in_memory().start().await.unwrap();
    server.ready().await.unwrap();
    assert_eq!(server.revision(), 1);
    assert_eq!(server.compact_revision(), None);
    let endpoint = Endpoint::new(&server.endpoints()[0]);
    endpoint.put("a", "1").await.unwrap();
    endpoint.put("a", "2").await.unwrap();
    endpoint.compact(2).await.unwrap();
    assert_eq!(server.revision(), 3);
    assert_eq!(server.compact_revision(), Some(2));
}

#[tokio::test]
async fn a_new_cluster_shows_its_voters_and_no_faults() {
    let cluster = Cluster::builder().members(3).start().await.unwrap();
    let ids: BTreeSet<_> = cluster.members().iter().map(|server| server.status().id).collect();
    for server in cluster.members() {
        assert_eq!(server.voters(), std::slice::from_ref(&ids));
        assert_eq!(server.cluster_version(), CLUSTER_VERSION_MAX);
        assert_eq!(server.lost_record_count(), 0);
        assert_eq!(server.snapshot_traffic().bytes, 0);
        assert!(!server.is_clock_skewed());
    }
}
