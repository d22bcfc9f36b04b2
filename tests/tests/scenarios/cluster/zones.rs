//! The autopilot keeps the voters spread over their zones.

use std::time::Duration;

use kvorum_tests::{Cluster, eventually};

/// Three voters with these flags, and a spare with the last.
async fn start(flags: [&[&str]; 4]) -> Cluster {
    let common = ["--autopilot-remove-after=5s", "--autopilot-voters=3"];
    let mut cluster = Cluster::of(3).as_processes().autopilot().flags(common).prepare();
    (0..3).for_each(|member| cluster.launch_with(member, flags[member]));
    eventually("a write", async || cluster.endpoint(0).put("key", "value").await).await;
    let spare = cluster.prepare_member();
    cluster.launch_with(spare, flags[spare]);
    cluster
}

/// Waits until member 1 lists these voters and spares, and all of them have started.
async fn wait_for_roles(cluster: &Cluster, holds: impl Fn(&str, &str) -> bool) {
    eventually("other voters and spares", async || {
        let members = cluster.endpoint(1).member_list().await.map_err(|it| it.to_string())?;
        let names = |is_learner: bool| {
            let started = members.iter().filter(|it| !it.client_ur_ls.is_empty());
            let group = started.filter(|it| it.is_learner == is_learner);
            let mut names: Vec<_> = group.map(|it| it.name.as_str()).collect();
            names.sort_unstable();
            names.join(" ")
        };
        if holds(&names(false), &names(true)) { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
}

/// Regression: the spare in zone a kept the vote of zone c, so the loss of zone a stopped the cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_zone_that_returns_gets_its_vote_back() {
    let mut cluster = start([&["--zone=a"], &["--zone=b"], &["--zone=c"], &["--zone=a"]]).await;
    wait_for_roles(&cluster, |voters, spares| (voters, spares) == ("m0 m1 m2", "m3")).await;
    cluster.kill(2);
    wait_for_roles(&cluster, |voters, _| voters == "m0 m1 m3").await;
    cluster.launch_with(2, &["--zone=c"]);
    wait_for_roles(&cluster, |voters, spares| {
        matches!((voters, spares), ("m0 m1 m2", "m3") | ("m1 m2 m3", "m0"))
    })
    .await;

    cluster.kill(0);
    cluster.kill(3);
    eventually("a write", async || cluster.endpoint(1).put("later", "value").await).await;
    assert!(eventually("a read", async || cluster.endpoint(2).get("key").await).await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_voter_with_the_lower_priority_gives_way_and_rejoins_as_a_spare() {
    let preferred = ["--zone=a", "--leader-priority=2"];
    let cluster = start([&["--zone=a"], &preferred, &["--zone=b"], &["--zone=c"]]).await;
    wait_for_roles(&cluster, |voters, spares| (voters, spares) == ("m1 m2 m3", "m0")).await;
    assert!(eventually("a read", async || cluster.endpoint(0).get("key").await).await.is_some());
}

/// Member 0 has the lower priority, and would go first. During a rotation of the secret, its peers would not let it in again.
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_with_another_secret_keeps_its_vote_until_the_rotation_is_complete() {
    let preferred = ["--zone=a", "--leader-priority=2"];
    let mut cluster = start([&["--zone=a"], &preferred, &["--zone=b"], &[]]).await;
    wait_for_roles(&cluster, |voters, spares| (voters, spares) == ("m0 m1 m2", "m3")).await;
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "another secret for tests only").unwrap();
    cluster.kill(0);
    let secret_flag = format!("--autopilot-secret-file={}", secret.path().display());
    cluster.launch_with(0, &["--zone=a", &secret_flag]);
    cluster.kill(3);
    cluster.launch_with(3, &["--zone=c"]);
    cluster.wait_ready(3).await;
    // Twice the time for which all members must be healthy before a swap.
    tokio::time::sleep(Duration::from_secs(10)).await;
    wait_for_roles(&cluster, |voters, spares| (voters, spares) == ("m0 m1 m2", "m3")).await;

    cluster.kill(0);
    cluster.launch_with(0, &["--zone=a"]);
    wait_for_roles(&cluster, |voters, spares| (voters, spares) == ("m1 m2 m3", "m0")).await;
}
