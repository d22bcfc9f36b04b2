//! Wall clocks that are wrong.

use kvorum_client::Error;
use kvorum_tests::Cluster;

use super::{at, changes, put_at, value_at, wait_for_metric, wait_for_skew};

const YEAR: u64 = 365 * 24 * 60 * 60;

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_clock_disagrees_gives_changes_no_time() {
    let cluster = Cluster::of(3).in_memory().start().await;
    put_at(&cluster, 10, "a").await;
    let leader = cluster.leader().await;
    let (follower, client) = ((leader + 1) % 3, cluster.client_of(leader));

    cluster.set_wall_clock(leader, at(YEAR));
    wait_for_metric(&cluster, leader, "kvorum_clock_is_skewed 1").await;
    client.put("k", "b").await.unwrap();

    // A follower's clock changes nothing.
    put_at(&cluster, 30, "c").await;
    cluster.set_wall_clock(follower, at(YEAR));
    wait_for_skew(&cluster, follower, true).await;
    cluster.set_wall_clock(leader, at(31));
    cluster.client_of(follower).put("k", "d").await.unwrap();

    assert_eq!(changes(&client).await, ["d@31", "c@30", "b@-", "a@10"]);
    assert_eq!(value_at(&client, 10).await.as_deref(), Some("a"));
    assert_eq!(value_at(&client, 30).await.as_deref(), Some("c"));
    let unknown = client.revision_at(at(20)).await.unwrap_err();
    assert!(matches!(unknown, Error::TimeUnknown { .. }), "{unknown:?}");
    assert!(unknown.to_string().ends_with("revision 3 was written without a time"), "{unknown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_was_far_ahead_hides_nothing_after_its_correction() {
    let cluster = Cluster::of(1).start().await;
    for (seconds, value) in [(10, "a"), (YEAR, "b"), (30, "c"), (40, "d")] {
        put_at(&cluster, seconds, value).await;
    }
    for (seconds, value) in [(20, "a"), (35, "c"), (40, "d")] {
        assert_eq!(value_at(&cluster.client(), seconds).await.as_deref(), Some(value));
    }
}

/// Regression test: all times before such a write gave the newest value.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_under_a_clock_that_is_behind_gives_no_wrong_values() {
    let cluster = Cluster::of(1).start().await;
    let client = cluster.client();
    put_at(&cluster, 1_000, "a").await;
    put_at(&cluster, 2_000, "b").await;
    cluster.set_wall_clock(0, at(10));
    client.put("k", "c").await.unwrap();
    put_at(&cluster, 3_000, "d").await;
    assert_eq!(changes(&client).await, ["d@3000", "c@-", "b@2000", "a@1000"]);
    assert_eq!(value_at(&client, 1_500).await.as_deref(), Some("a"));

    // This clock is within the history, so it may be the right one.
    for (seconds, value) in [(1_200, "e"), (4_000, "f")] {
        put_at(&cluster, seconds, value).await;
    }
    let unknown = client.revision_at(at(1_500)).await.unwrap_err();
    assert!(matches!(unknown, Error::TimeUnknown { .. }), "{unknown:?}");
    let named = "both revisions 1 to 5 and revisions 6 to 7 claim it";
    assert!(unknown.to_string().ends_with(named), "{unknown}");
    assert!(client.revision_at(at(3_500)).await.is_err(), "e may have been written after that");
    assert_eq!(value_at(&client, 4_000).await.as_deref(), Some("f"));
}
