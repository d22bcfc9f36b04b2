//! History by time: reads at a time, the changes of a key, the catalog, and auto-compaction by the times of the revisions.
//!
//! The members' wall clocks stand at times that the tests set.

mod catalog;
mod clocks;
mod commands;
mod compaction;
mod reads;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_client::Client;
use kvorum_tests::{Cluster, eventually};

/// 2020-09-13T12:00:00Z.
const START_SECONDS: u64 = 1_599_998_400;

/// The time that is this many seconds after the start of a test.
fn at(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(START_SECONDS + seconds)
}

/// Sets the wall clocks of all members, and waits until they know each other's.
async fn set_clocks(cluster: &Cluster, seconds: u64) {
    for member in 0..cluster.len() {
        cluster.set_wall_clock(member, at(seconds));
    }
    for member in (0..cluster.len()).filter(|member| cluster.is_running(*member)) {
        wait_for_skew(cluster, member, false).await;
    }
}

async fn wait_for_skew(cluster: &Cluster, member: usize, is_skewed: bool) {
    let member = cluster.server(member);
    eventually("the clocks to be compared", async || {
        (member.is_clock_skewed() == is_skewed).then_some(()).ok_or("not yet")
    })
    .await;
}

/// Puts the key `k` at a time.
async fn put_at(cluster: &Cluster, seconds: u64, value: &'static str) {
    set_clocks(cluster, seconds).await;
    cluster.client_of(cluster.leader().await).put("k", value).await.unwrap();
}

/// The value of `k` at a time.
async fn value_at(client: &Client, seconds: u64) -> Option<String> {
    let found = client.get_at("k", at(seconds)).await.unwrap();
    found.map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
}

/// The changes of `k`, the newest first, as `value@seconds`; `-` for a deletion, and for no time.
async fn changes(client: &Client) -> Vec<String> {
    let (mut history, mut changes) = (client.history("k"), Vec::new());
    while let Some(change) = history.next().await.unwrap() {
        let value = change.value.unwrap_or("-".into());
        let time =
            change.time.map(|time| time.duration_since(at(0)).unwrap().as_secs().to_string());
        changes.push(format!("{}@{}", value.escape_ascii(), time.as_deref().unwrap_or("-")));
    }
    changes
}

/// Waits until a member's metrics have this line.
async fn wait_for_metric(cluster: &Cluster, member: usize, line: &str) {
    eventually(line, async || {
        let page = cluster.server(member).metrics().await.unwrap();
        page.lines().any(|found| found == line).then_some(()).ok_or("another value")
    })
    .await;
}
