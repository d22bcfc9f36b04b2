//! Requests at the leader, right after a follower has answered a write that the leader has not committed yet.

use std::time::Duration;

use kvorum_testkit::{Cluster, eventually};

/// Also the longest wait for a commit, so it is far above the delay of the acknowledgements.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread")]
async fn the_leaders_hash_and_list_of_leases_have_what_a_follower_has_answered() {
    let builder = Cluster::of(3).in_memory().with_links().configure(|member| {
        member.heartbeat_interval(HEARTBEAT_INTERVAL).election_timeout(5 * HEARTBEAT_INTERVAL)
    });
    let cluster = builder.start().await;
    let leader = cluster.leader().await;
    let followers = [1, 2].map(|offset| (leader + offset) % 3);
    for follower in followers {
        cluster.delay_replies(follower, ACKNOWLEDGEMENT_DELAY);
    }
    let [leader, follower] = [leader, followers[0]].map(|member| cluster.endpoint(member));

    let revision = eventually("a put that the leader lacks", async || {
        let written = follower.put("key", "value").await.unwrap().header.unwrap().revision;
        let applied = leader.status().await.unwrap().header.unwrap().revision;
        if applied < written { Ok(written) } else { Err(applied) }
    })
    .await;
    assert_eq!(leader.hash_kv(0).await.unwrap().header.unwrap().revision, revision);

    follower.grant(7, 600).await.unwrap();
    assert_eq!(leader.leases().await.unwrap(), [7]);
}
