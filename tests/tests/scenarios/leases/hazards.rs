//! Regression tests over whole members for etcd's bugs with leases and locks, by the number of the issue.
//!
//! | issue | tested here | tested in the crates |
//! |---|---|---|
//! | 15247 | a stalled leader that was replaced | `consensus` (`etcd_15247_*`), `machine` (the guard in the log) |
//! | 13508 | a checkpoint through a restart | `consensus` (`etcd_13508_*`), `lease` (`bug_13508_*`) |
//! | 20615 | keep-alives during a revoke | `consensus`, `lease`; `streams` in this folder |
//! | 9496 | a new leader with many leases | `consensus`, `lease` |
//! | 11408 | a lock whose lease ended in the queue | the service in `locks`; the client's mutex here |

use std::time::Duration;

use kvorum_client::Error;
use kvorum_client::concurrency::{Mutex, Session, SessionOptions};
use kvorum_server::Builder;
use kvorum_tests::{Cluster, eventually};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The TTL in seconds of leases during which the leader is paused for longer.
const TTL: i64 = 4;

/// etcd: a paused leader was replaced. When it went on, it took all leases for expired and revoked them.
#[tokio::test]
async fn etcd_15247_a_leader_that_stood_still_past_all_leases_revokes_none_of_them() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let stalled = cluster.leader().await;
    let other = cluster.endpoint((stalled + 1) % 3);
    // Clients of the other members keep their leases alive throughout: on a slow machine, granting them all may outlast the TTL.
    let kept = tokio::spawn({
        let other = other.clone();
        async move {
            loop {
                for id in 1..=20 {
                    let _ = other.keep_alive(id).await;
                }
                sleep(Duration::from_millis(500)).await;
            }
        }
    });
    for id in 1..=20 {
        other.grant(id, TTL).await.unwrap();
        other.put_leased(format!("key/{id}"), "value", id).await.unwrap();
    }
    cluster.process(stalled).pause();
    sleep(Duration::from_secs(TTL.unsigned_abs() + 2)).await;
    assert_eq!(other.get("key/1").await.unwrap().as_deref(), Some("value"));
    cluster.process(stalled).resume();
    cluster.wait_ready(stalled).await;
    // Once the old leader has applied this, its outdated decisions would have taken effect.
    cluster.endpoint(stalled).put("beside", "").await.unwrap();
    for endpoint in cluster.endpoints() {
        for id in 1..=20 {
            let left = endpoint.time_to_live(id).await.unwrap();
            assert!(left.ttl >= 0 && left.keys == [format!("key/{id}")], "{left:?}");
        }
    }
    kept.abort();
    cluster.assert_members_agree().await;
}

/// etcd: a lease checkpoint was lost at the next restart, so leases never ended.
#[tokio::test]
async fn etcd_13508_a_restart_leaves_a_lease_the_ttl_of_its_checkpoint() {
    let often = |builder: Builder| builder.lease_checkpoint_interval(Duration::from_secs(60));
    let mut cluster = Cluster::of(1).configure(often).start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.grant(1, 1000).await.unwrap();
    endpoint.time_to_live(1).await.unwrap();
    let applied = async || endpoint.status().await.unwrap().raft_applied_index;
    let before = applied().await;
    cluster.leap(Duration::from_secs(100));
    // Only lease checkpoints make entries here.
    eventually("a checkpoint", async || match applied().await {
        index if index > before => Ok(()),
        index => Err(index),
    })
    .await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    let left = cluster.endpoint(0).time_to_live(1).await.unwrap().ttl;
    assert!((1..=901).contains(&left), "{left}");
}

/// etcd: a keep-alive was answered with a full TTL after the revocation of the lease had been answered.
#[tokio::test]
async fn etcd_20615_no_member_keeps_a_lease_alive_after_its_revoke_was_answered() {
    let cluster = Cluster::of(3).start().await;
    let endpoints = cluster.endpoints();
    let mut streams = Vec::new();
    for endpoint in &endpoints {
        streams.push(endpoint.keeping_alive(999).await.unwrap());
    }
    for stream in &mut streams {
        assert_eq!(stream.response().await.ttl, 0);
    }
    for id in 1..=60 {
        let revoker = &endpoints[id as usize % 3];
        revoker.grant(id, 100).await.unwrap();
        for stream in &mut streams {
            stream.send(id).await;
            assert_eq!(stream.response().await.ttl, 100);
        }
        // These are in flight during the revocation, so both answers are right.
        for stream in &streams {
            stream.send(id).await;
        }
        revoker.revoke(id).await.unwrap();
        for stream in &mut streams {
            stream.send(id).await;
            assert!([0, 100].contains(&stream.response().await.ttl));
            assert_eq!(stream.response().await.ttl, 0, "{id}");
        }
    }
}

/// etcd: a new leader first renewed all its leases. With many of them, requests timed out meanwhile.
#[tokio::test]
async fn etcd_9496_a_new_leader_serves_while_it_counts_its_leases() {
    const LEASES: i64 = 20_000;
    const CLIENTS: i64 = 50;
    let mut cluster = Cluster::of(3).start().await;
    let mut granting = JoinSet::new();
    for client in 0..CLIENTS {
        let endpoint = cluster.endpoint(client as usize % 3);
        granting.spawn(async move {
            for id in (1 + client..=LEASES).step_by(CLIENTS as usize) {
                endpoint.grant(id, 10_000).await.unwrap();
            }
        });
    }
    granting.join_all().await;
    for _ in 0..2 {
        let old = cluster.leader().await;
        cluster.kill(old);
        let endpoint = cluster.endpoint((old + 1) % 3);
        // The last leases are renewed last. Each request has only its normal timeout.
        eventually("a leader", async || endpoint.get("key").await.map_err(|e| e.to_string())).await;
        for id in [LEASES, 1, LEASES / 2] {
            assert_eq!(endpoint.keep_alive(id).await.unwrap(), 10_000);
        }
        endpoint.put_leased("key", "value", LEASES).await.unwrap();
        assert_eq!(endpoint.leases().await.unwrap().len(), LEASES as usize);
        cluster.restart(old).await;
    }
}

/// etcd: a client got the lock it waited for, although its lease had expired meanwhile and its key was gone.
#[tokio::test]
async fn etcd_11408_a_mutex_whose_lease_ended_in_the_queue_is_not_locked() {
    let cluster = Cluster::of(3).start().await;
    let client = cluster.client();
    let session = async || Session::open(&client, SessionOptions::new().ttl(300)).await.unwrap();
    let (first, second) = (session().await, session().await);
    let held = Mutex::new(&first, "name").lock().await.unwrap();
    let lease = second.lease();
    let waiting = tokio::spawn(async move { Mutex::new(&second, "name").lock().await });
    let endpoint = cluster.endpoint(0);
    let key = format!("name/{lease:x}");
    eventually("the second in the queue", async || {
        endpoint.get(&key).await.map_err(|status| status.to_string())?.ok_or_else(String::new)
    })
    .await;
    // In this order the waiting client cannot learn of one end before the other.
    endpoint.revoke(lease).await.unwrap();
    let _ = held.unlock().await;
    assert!(matches!(waiting.await.unwrap(), Err(Error::SessionExpired)));
    // The queue is empty, so the next client gets the lock at once.
    let third = session().await;
    Mutex::new(&third, "name").try_lock().await.unwrap().unlock().await.unwrap();
}
