//! A member that follows a cluster stands in for it: clients may call either.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_client::{EtcdError, WatchOptions};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::v3electionpb::{CampaignRequest, LeaderRequest};
use kvorum_proto::api::v3lockpb::{LockRequest, UnlockRequest};
use kvorum_tests::{Cluster, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::follower::Follower;
use super::following::{hash, write_everything};
use crate::cluster::recovery_reads::{assert_answered_as_stale, may_be_stale};

/// Regression: writes at the new member failed, and its linearizable reads were stale.
#[tokio::test(flavor = "multi_thread")]
async fn every_write_goes_to_the_source_and_is_answered_once_it_is_applied_here() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let follower = Follower::started(&source).await;
    let new = &follower.endpoint;
    write_everything(new, 1).await;
    assert_eq!(hash(new).await, hash(&source).await);
    for number in 0..50 {
        let value = number.to_string();
        source.put("there", value.clone()).await.unwrap();
        assert_eq!(new.get("there").await.unwrap().as_ref(), Some(&value));
        new.put("here", value.clone()).await.unwrap();
        let read =
            pb::RangeRequest { key: "here".into(), serializable: true, ..Default::default() };
        assert_eq!(new.range(read).await.unwrap().kvs[0].value, value);
    }
    let own = new.status().await.unwrap().header.unwrap();
    let passed_on = new.put("here", "last").await.unwrap().header.unwrap();
    assert_eq!((passed_on.cluster_id, passed_on.member_id), (own.cluster_id, own.member_id));
    // A lease without keys is not in the watch.
    source.grant(99, 300).await.unwrap();
    assert_eq!(new.keep_alive(99).await.unwrap(), 300);
    assert_eq!(new.time_to_live(99).await.unwrap().granted_ttl, 300);
    assert!(new.leases().await.unwrap().contains(&99));
    let refused = new.put_leased("a", "1", 12345).await.unwrap_err();
    assert_eq!(EtcdError::from_message(refused.message()), Some(EtcdError::LeaseNotFound));
    new.compact(20).await.unwrap();
    assert_eq!(hash(new).await, hash(&source).await);
    assert_eq!(hash(&source).await.1, 20);
}

/// Regression test: they had only the writes that were replayed so far, and did not say so.
#[tokio::test(flavor = "multi_thread")]
async fn snapshots_and_hashes_have_the_sources_writes_or_say_that_they_may_be_stale() {
    let mut cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let follower = Follower::started(&source).await;
    let mut maintenance = follower.endpoint.maintenance();
    let put = async || source.put("key", "value").await.unwrap().header.unwrap().revision;
    for _ in 0..20 {
        let revision = put().await;
        let hash = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.unwrap();
        assert!(may_be_stale(&hash) || hash.get_ref().hash_revision == revision, "{hash:?}");
    }
    eventually("a snapshot for which the source answers in time", async || {
        let revision = put().await;
        let saved = maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap();
        if may_be_stale(&saved) {
            return Err("no answer");
        }
        let first = saved.into_inner().message().await.unwrap().unwrap();
        assert_eq!(first.header.unwrap().revision, revision);
        Ok(())
    })
    .await;
    cluster.kill(0);
    assert_answered_as_stale(&follower.endpoint).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_and_a_watch_that_wait_here_go_on_across_the_take_over() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let follower = Follower::started(&source).await;
    let new = follower.endpoint.clone();
    new.grant(1, 500).await.unwrap();
    let held = source.lock().lock(LockRequest { name: "lock".into(), lease: 1 }).await.unwrap();
    let campaign = CampaignRequest { name: "boss".into(), lease: 1, value: "ada".into() };
    new.election().campaign(campaign).await.unwrap();
    let leader = source.election().leader(LeaderRequest { name: "boss".into() }).await.unwrap();
    assert_eq!(leader.into_inner().kv.unwrap().value, "ada");
    new.get("lock").await.unwrap();
    let mut watch = follower.client().watch("lock/", WatchOptions::new().prefix());
    watch.created().await.unwrap();
    let mut locks = new.lock();
    let waiting =
        tokio::spawn(
            async move { locks.lock(LockRequest { name: "lock".into(), lease: 0 }).await },
        );
    let queued = watch.next().await.unwrap().unwrap().events.remove(0).kv.unwrap().key;
    assert!(source.get(&queued).await.unwrap().is_some());

    assert!(follower.ask("take-over --force").status.success());
    assert!(!waiting.is_finished());
    let key = held.into_inner().key;
    new.lock().unlock(UnlockRequest { key: key.clone() }).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().into_inner().key, queued);
    assert_eq!(watch.next().await.unwrap().unwrap().events[0].kv.as_ref().unwrap().key, key);
}

/// Passes connections on to `to`. The first request with `marker` reaches it, and that connection's answers are lost.
async fn lossy_proxy(listener: TcpListener, to: String, marker: &'static [u8]) {
    let has_lost = Arc::new(AtomicBool::new(false));
    loop {
        let (mut client, _) = listener.accept().await.unwrap();
        let (mut server, has_lost) = (TcpStream::connect(&to).await.unwrap(), has_lost.clone());
        tokio::spawn(async move {
            let (mut request, mut answer) = (vec![0; 1 << 16], vec![0; 1 << 16]);
            loop {
                tokio::select! {
                    read = client.read(&mut request) => {
                        let request = &request[..read.ok().filter(|bytes| *bytes > 0)?];
                        server.write_all(request).await.ok()?;
                        if request.windows(marker.len()).any(|it| it == marker) && !has_lost.swap(true, Ordering::SeqCst) {
                            break;
                        }
                    }
                    read = server.read(&mut answer) => {
                        client.write_all(&answer[..read.ok().filter(|bytes| *bytes > 0)?]).await.ok()?;
                    }
                }
            }
            drop(client);
            // The server continues with the request as long as its connection is open.
            tokio::io::copy(&mut server, &mut tokio::io::sink()).await.ok()
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_answer_is_lost_is_not_sent_again() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(lossy_proxy(listener, source.url().replace("http://", ""), b"only once"));
    let new = Follower::named("new", &url).run_with("").await;
    let lost = new.client().put("key", "only once").await.unwrap_err();
    assert_eq!(lost.etcd(), Some(EtcdError::Timeout));
    let found =
        eventually("the write", async || new.client().get("key").await.ok().flatten().ok_or(()));
    assert_eq!(found.await.version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_source_a_member_refuses_what_could_be_wrong_and_serves_its_operator() {
    let mut cluster = Cluster::of(1).start().await;
    cluster.endpoint(0).put("a", "1").await.unwrap();
    let new = Follower::started(&cluster.endpoint(0)).await;
    cluster.kill(0);
    eventually("the outage is noticed", async || {
        let refused = new.endpoint.get("a").await.expect_err("a linearizable read could be stale");
        if refused.message() == "there is no connection available" { Ok(()) } else { Err(refused) }
    })
    .await;
    let refused = new.endpoint.put("a", "2").await.unwrap_err();
    assert_eq!(refused.message(), "there is no connection available");
    let read = pb::RangeRequest { key: "a".into(), serializable: true, ..Default::default() };
    assert_eq!(new.endpoint.range(read).await.unwrap().kvs[0].value, "1");
    assert_eq!(new.endpoint.member_list().await.unwrap().len(), 1);
    assert!(!new.ask("take-over --force").status.success());

    cluster.restart(0).await;
    eventually("it follows again", async || new.endpoint.get("a").await).await;
    new.endpoint.put("a", "3").await.unwrap();
}

/// Regression: the member went on relaying, and its reads lacked the writes that it had acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_stops_when_its_source_goes_back_in_time() {
    let mut cluster = Cluster::of(1).start().await;
    cluster.endpoint(0).put("a", "1").await.unwrap();
    let new = Follower::started(&cluster.endpoint(0)).await;
    cluster.stop(0).await;
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.restart(0).await;
    eventually("the member names the cause", async || {
        let log = std::fs::read_to_string(new.dir.path().join("log")).unwrap();
        if log.contains("holds other data than this cluster") { Ok(()) } else { Err(log) }
    })
    .await;
}

/// Regression: the call waited for the users of the source, until its deadline.
#[tokio::test(flavor = "multi_thread")]
async fn alarms_are_served_when_the_source_is_lost_in_the_pause() {
    let mut cluster = Cluster::of(1).start().await;
    let mut new = Follower::started(&cluster.endpoint(0)).await;
    cluster.kill(0);
    let pause = pb::AlarmMember {
        member_id: u64::from_be_bytes(*b"\0\0kvwait"),
        alarm: pb::AlarmType::Corrupt.into(),
    };
    new.client().alarm_raise(pause).await.unwrap();
    new.kill();
    new.start();
    // Only a member that knows its leader asks the source.
    eventually("the member leads", async || {
        let status = new.endpoint.status().await;
        if status.as_ref().is_ok_and(|it| it.leader != 0) { Ok(()) } else { Err(status) }
    })
    .await;
    let client = new.client().with_timeout(std::time::Duration::from_secs(5));
    let listed = eventually("the alarms are listed", async || client.alarm_list().await).await;
    assert_eq!(listed.alarms.len(), 2);
}
