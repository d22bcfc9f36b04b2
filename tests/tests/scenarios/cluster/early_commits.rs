//! Requests at the leader, right after a follower has answered a write that the leader has not committed yet.

use std::time::Duration;

use kvorum_proto::api::etcdserverpb::{HashKvRequest, HashRequest, SnapshotRequest};
use kvorum_tests::{Cluster, Endpoint, eventually};

use super::recovery_reads::may_be_stale;
use crate::first_light::api::{CompareResult, TargetUnion, compare, whether};

/// Several heartbeat intervals, and far less than the election timeout.
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(500);

/// A cluster whose leader gets the acknowledgements of its followers late.
struct SlowAcknowledgements {
    _cluster: Cluster,
    leader: Endpoint,
    follower: Endpoint,
}

/// A lock whose lease was revoked.
struct RevokedLock {
    lease: i64,
    create_revision: i64,
    delete_revision: i64,
}

impl SlowAcknowledgements {
    async fn start() -> SlowAcknowledgements {
        let builder = Cluster::of(3).as_processes().with_links().flags(["--election-timeout=5000"]);
        let cluster = builder.start().await;
        let leader = cluster.leader().await;
        let followers = [1, 2].map(|offset| (leader + offset) % 3);
        for follower in followers {
            cluster.delay_replies(follower, ACKNOWLEDGEMENT_DELAY);
        }
        let [leader, follower] = [leader, followers[0]].map(|member| cluster.endpoint(member));
        SlowAcknowledgements { _cluster: cluster, leader, follower }
    }

    /// Takes a lock at the leader, and revokes it through a follower. Returns while the leader's own state still has the lock.
    async fn revoke_lock(&self) -> RevokedLock {
        let SlowAcknowledgements { leader, follower, .. } = self;
        eventually("a revoke that the leader lacks", async || {
            let lease = leader.grant(0, 600).await.unwrap().id;
            let locked = leader.put_leased("lock", "", lease).await.unwrap();
            let create_revision = locked.header.unwrap().revision;
            let delete_revision = follower.revoke(lease).await.unwrap().header.unwrap().revision;
            let applied = leader.status().await.unwrap().header.unwrap().revision;
            match applied < delete_revision {
                true => Ok(RevokedLock { lease, create_revision, delete_revision }),
                false => Err(applied),
            }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_confirms_no_lock_that_a_follower_has_revoked() {
    let members = SlowAcknowledgements::start().await;
    let lock = members.revoke_lock().await;
    let created = TargetUnion::CreateRevision(lock.create_revision);
    let is_owner = whether(vec![compare("lock", CompareResult::Equal, created)]);
    assert!(!members.leader.txn(is_owner).await.unwrap().succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_lists_no_lease_that_a_follower_has_revoked() {
    let members = SlowAcknowledgements::start().await;
    let lock = members.revoke_lock().await;
    assert!(!members.leader.leases().await.unwrap().contains(&lock.lease));
}

/// On a busy machine the quorum may answer too late. The response then says so, and the test tries again.
#[tokio::test(flavor = "multi_thread")]
async fn the_leaders_snapshot_has_what_a_follower_has_answered() {
    let members = SlowAcknowledgements::start().await;
    let (saved, lock) = eventually("a snapshot with a quorum", async || {
        let lock = members.revoke_lock().await;
        let response = members.leader.maintenance().snapshot(SnapshotRequest {}).await.unwrap();
        if may_be_stale(&response) { Err("no quorum") } else { Ok((response, lock)) }
    })
    .await;
    let first = saved.into_inner().message().await.unwrap().unwrap();
    assert_eq!(first.header.unwrap().revision, lock.delete_revision);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leaders_hashes_have_what_a_follower_has_answered() {
    let members = SlowAcknowledgements::start().await;
    eventually("hashes with a quorum", async || {
        let mut maintenance = members.leader.maintenance();
        let first = members.revoke_lock().await;
        let hash = maintenance.hash(HashRequest {}).await.unwrap();
        let second = members.revoke_lock().await;
        let hash_kv = maintenance.hash_kv(HashKvRequest { revision: 0 }).await.unwrap();
        if may_be_stale(&hash) || may_be_stale(&hash_kv) {
            return Err("no quorum");
        }
        assert_eq!(hash.into_inner().header.unwrap().revision, first.delete_revision);
        assert_eq!(hash_kv.into_inner().header.unwrap().revision, second.delete_revision);
        Ok(())
    })
    .await;
}
