//! The cluster version waits for the oldest member. Once it is raised, older versions refuse the data.

use std::time::Duration;

use kvorum_consensus::ProposeError;
use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_server::Server;
use kvorum_server::config::ServerUrl;
use kvorum_tests::Cluster;

use crate::upgrade::start;
use crate::upgrade::versions::{Version, Versions};

/// The time limit for the end of a member that cannot continue.
const END_TIME_MAX: Duration = Duration::from_secs(30);

/// Runs a stopped member inside this process, with the current version.
async fn embed(cluster: &Cluster, member: usize) -> Server {
    let url = |text: &str| {
        let port = text.rsplit(':').next().and_then(|port| port.parse().ok());
        vec![ServerUrl::http("127.0.0.1", port.expect("a URL ends with a port"))]
    };
    let (clients, peers) = (url(&cluster.client_urls()[member]), url(&cluster.peer_url(member)));
    let server = Server::builder()
        .name(format!("m{member}"))
        .data_dir(cluster.data_dir(member))
        .listen_client_urls(clients.clone())
        .advertise_client_urls(clients)
        .listen_peer_urls(peers.clone())
        .advertise_peer_urls(peers)
        .heartbeat_interval(Duration::from_millis(50))
        .election_timeout(Duration::from_millis(500))
        .start()
        .await;
    let server = server.expect("the member starts");
    server.ready().await.expect("the member finds a leader");
    server
}

/// Requests a cluster version until the members have announced the versions that they support.
async fn raise(server: &Server, cluster_version: u32) -> Result<(), ProposeError> {
    loop {
        let raised = server.raise_cluster_version(cluster_version).await;
        if !matches!(raised, Err(ProposeError::MemberUnresponsive { .. })) {
            return raised;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn the_cluster_version_waits_for_the_last_member_and_then_shuts_the_old_version_out() {
    let versions = Versions::new();
    if versions.old_supports(CLUSTER_VERSION_MAX) {
        return eprintln!("skipped: the release supports the newest level");
    }
    let mut cluster = start(&versions).await;
    cluster.endpoint(0).put("before", "1").await.expect("a put");
    cluster.stop(2).await;
    let server = embed(&cluster, 2).await;
    let refused = raise(&server, CLUSTER_VERSION_MAX)
        .await
        .expect_err("two members are of the released version");
    eprintln!("while they are of two versions: {refused}");
    assert!(matches!(refused, ProposeError::MemberTooOld { .. }), "{refused}");
    for member in [0, 1] {
        cluster.stop(member).await;
        versions.choose(member, Version::New);
        cluster.restart(member).await;
    }
    raise(&server, CLUSTER_VERSION_MAX).await.expect("all members are of today's version");
    server.stop().await.expect("the member ends well");
    versions.choose(2, Version::New);
    cluster.restart(2).await;

    // The old version comes too late: it must not serve, and must not corrupt the data.
    cluster.stop(0).await;
    versions.choose(0, Version::Old);
    cluster.launch(0).await;
    let ended = cluster.process(0).wait(END_TIME_MAX);
    eprintln!("{}", cluster.process(0).last_log_lines());
    assert!(!ended.success(), "the released version goes on with a level that it does not know");
    cluster.kill(0);
    versions.choose(0, Version::New);
    cluster.restart(0).await;
    let found = cluster.endpoint(0).get("before").await.expect("a read");
    assert_eq!(found.as_deref(), Some("1"));
    cluster.assert_members_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_cluster_version_that_the_release_supports_is_raised_while_its_members_run() {
    let versions = Versions::new();
    let Some(version) = (1..=CLUSTER_VERSION_MAX).rfind(|version| versions.old_supports(*version))
    else {
        return eprintln!("skipped: the release has no cluster versions");
    };
    let mut cluster = start(&versions).await;
    cluster.stop(2).await;
    let server = embed(&cluster, 2).await;
    raise(&server, version).await.expect("all members support the cluster version");
    assert_eq!(server.cluster_version(), version);
    server.stop().await.expect("the member ends well");
    versions.choose(2, Version::Old);
    cluster.restart(2).await;
    cluster.endpoint(2).put("after", "1").await.expect("the release serves at that level");
    cluster.assert_members_agree().await;
}
