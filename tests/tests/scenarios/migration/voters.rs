//! Three voters follow a cluster, and their leader changes meanwhile.

use std::process::Stdio;

use kvorum_tests::{Cluster, Endpoint, eventually};

use super::follower::Follower;
use super::following::{hash, is_refused};

/// Three voters. The third is started with `migrate` only if it `knows_source`. Both join as learners at once.
async fn three(source: &Endpoint, knows_source: bool) -> Vec<Follower> {
    let mut members = vec![Follower::named("m0", source.url()).run_with("").await];
    let mut peers = format!("m0={}", members[0].ports[1].url());
    let mut ids = Vec::new();
    for name in ["m1", "m2"] {
        let mut member = Follower::named(name, source.url());
        let url = member.ports[1].url();
        let add = async || members[0].endpoint.member_add(&url, true).await;
        ids.push(eventually("a learner is added", add).await.member.unwrap().id);
        peers += &format!(",{name}={url}");
        let flags = ["--initial-cluster", &peers, "--initial-cluster-state", "existing"];
        member.arguments.extend(flags.map(str::to_owned));
        if name == "m2" && !knows_source {
            member.arguments.drain(..3);
        }
        member.start();
        eventually("the learner answers", async || member.endpoint.status().await).await;
        members.push(member);
    }
    for id in ids {
        eventually("a promotion", async || members[0].endpoint.member_promote(id).await).await;
    }
    members
}

async fn leader(members: &[Follower]) -> usize {
    eventually("a leader", async || {
        for (index, member) in members.iter().enumerate() {
            let status = member.endpoint.status().await;
            if status.is_ok_and(|status| status.leader == status.header.unwrap().member_id) {
                return Ok(index);
            }
        }
        Err(())
    })
    .await
}

async fn take_over(member: &Follower) {
    // An election interrupts it, and a busy machine causes some.
    eventually("the take-over", async || {
        let taken = member.ask("take-over --force");
        let is_done =
            String::from_utf8_lossy(&member.ask("status").stdout).contains("has taken over");
        if is_done { Ok(()) } else { Err(taken) }
    })
    .await;
}

/// Regression: only the first member replayed, and only while it led. A take-over then left both sides refusing writes.
#[tokio::test(flavor = "multi_thread")]
async fn any_leader_replays_and_any_member_takes_over() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let mut members = three(&source, true).await;
    for round in 0..2 {
        let old = leader(&members).await;
        members[old].kill();
        // Replaying these twice would bring the key back.
        source.put("flips", "1").await.unwrap();
        source.delete("flips").await.unwrap();
        let other = members[(old + 1) % 3].client();
        eventually("a write", async || other.put("round", round.to_string()).await).await;
        members[old].start();
        members[old].wait_until_ready().await;
    }
    take_over(&members[(leader(&members).await + 1) % 3]).await;
    assert!(is_refused(source.put("late", "1").await));
    for member in &members {
        eventually("a read", async || member.endpoint.get("round").await).await;
        assert_eq!(hash(&member.endpoint).await, hash(&source).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_knows_no_source_serves_nothing_stale_and_passes_the_leadership_on() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let members = three(&source, false).await;
    let plain = &members[2].endpoint;
    eventually("the refusal", async || match plain.get("a").await {
        Ok(found) => panic!("it cannot know the source's revision: {found:?}"),
        Err(refused) if refused.message() == "there is no connection available" => Ok(()),
        Err(other) => Err(other),
    })
    .await;
    let id = plain.status().await.unwrap().header.unwrap().member_id;
    eventually("it leads", async || members[leader(&members).await].endpoint.move_leader(id).await)
        .await;
    source.put("a", "1").await.unwrap();
    let found = eventually("a read", async || members[0].endpoint.get("a").await).await;
    assert_eq!(found.as_deref(), Some("1"));
    take_over(&members[0]).await;
    eventually("it serves", async || plain.put("a", "2").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_leader_has_died_in_the_pause_exactly_one_side_takes_writes() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let mut members = three(&source, true).await;
    // The leader dies as soon as its fence stands: before the point of no return, or just after it.
    let old = leader(&members).await;
    let mut command = members[old].command("take-over --force");
    let mut taking_over = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    while source.put("before", "1").await.is_ok() && taking_over.try_wait().unwrap().is_none() {}
    members[old].kill();
    taking_over.wait().unwrap();

    let other = &members[(old + 1) % 3];
    eventually("a write", async || other.client().put("after", "1").await).await;
    let has_taken_over = other.client().alarm_list().await.unwrap().alarms.is_empty();
    assert_eq!(source.get("after").await.unwrap().is_none(), has_taken_over);
    assert_eq!(source.put("late", "1").await.is_err(), has_taken_over);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_joins_with_another_source_stops() {
    let (cluster, other) = (Cluster::of(1).start().await, Cluster::of(1).start().await);
    cluster.endpoint(0).put("a", "1").await.unwrap();
    other.endpoint(0).put("b", "1").await.unwrap();
    let first = Follower::started(&cluster.endpoint(0)).await;
    let mut second = Follower::named("second", other.endpoint(0).url());
    let urls = [&first, &second].map(|member| member.ports[1].url());
    first.endpoint.member_add(&urls[1], true).await.unwrap();
    let peers = format!("new={},second={}", urls[0], urls[1]);
    second.arguments.extend(
        ["--initial-cluster", &peers, "--initial-cluster-state", "existing"].map(str::to_owned),
    );
    let said = second.fail();
    assert!(said.contains("holds other data"), "{said}");
    second.arguments[2] = cluster.endpoint(0).url().to_owned();
    second.run_with("").await;
}
