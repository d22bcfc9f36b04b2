//! Members serve over the connections that a member with a closed peer port opens.

use kvorum_tests::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn all_members_serve_when_the_peer_port_of_one_is_closed() {
    for offset in [0, 1] {
        let cluster = Cluster::of(3).with_links().start().await;
        let closed = (cluster.leader().await + offset) % 3;
        cluster.set_peer_port_closed(closed, true);
        for endpoint in cluster.endpoints() {
            eventually("a write", async || endpoint.put("key", endpoint.url()).await).await;
            eventually("a read", async || endpoint.get("key").await).await;
        }
        cluster.assert_members_agree().await;
    }
}
