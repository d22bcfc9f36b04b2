//! A member that meets a corrupt record fetches it from a peer, and its client gets the right answer.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_random::Random;
use kvorum_tests::{Cluster, Endpoint, eventually};

use super::records::{
    all_keys, corrupt, fill, key, one_key, put_if_unchanged, read, replace, revision_of, store,
    stream, value, wait_repaired, wait_written, without_cache,
};

const KEY_COUNT: u64 = 40;

/// The ways in which a member can meet a record. Those that change keys come last.
#[derive(Clone, Copy, Debug)]
enum Access {
    Get,
    List,
    Stream,
    Watch,
    Hash,
    Backup,
    ReadOnlyCompare,
    AppliedCompare,
    KeptValue,
    PreviousValue,
    PreviousValueOfEvent,
}

const ACCESSES: [Access; 11] = {
    use Access::*;
    [
        Get,
        List,
        Stream,
        Watch,
        Hash,
        Backup,
        ReadOnlyCompare,
        AppliedCompare,
        KeptValue,
        PreviousValue,
        PreviousValueOfEvent,
    ]
};

async fn three_members() -> Cluster {
    let cluster = Cluster::of(3).configure(without_cache).start().await;
    fill(&cluster, KEY_COUNT).await;
    cluster
}

/// Reads the record of a key in one way, and checks the answer.
async fn check(access: Access, endpoint: Endpoint, number: u64) {
    let all: Vec<_> = (0..KEY_COUNT).map(value).collect();
    let watch = pb::WatchCreateRequest { key: key(number).into(), ..Default::default() };
    match access {
        Access::Get => assert!(read(&endpoint, one_key(number)).await.unwrap() == [value(number)]),
        Access::List => assert!(read(&endpoint, all_keys()).await.unwrap() == all),
        Access::Stream => assert!(stream(&endpoint, all_keys()).await.unwrap() == all),
        Access::Watch => {
            let mut watching = endpoint.watch();
            watching.create(pb::WatchCreateRequest { start_revision: 1, ..watch }).await;
            assert!(watching.response().await.created);
            assert!(
                watching.response().await.events[0].kv.as_ref().unwrap().value == value(number)
            );
        }
        Access::Hash => drop(endpoint.hash_kv(revision_of(KEY_COUNT - 1)).await.unwrap()),
        Access::Backup => {
            let backup = download(&endpoint).await;
            assert!(backup.windows(value(0).len()).any({
                let expected = value(number);
                move |window| window == expected
            }));
        }
        Access::ReadOnlyCompare => {
            let request = pb::TxnRequest { success: Vec::new(), ..put_if_unchanged(number) };
            assert!(endpoint.txn(request).await.unwrap().succeeded);
        }
        Access::AppliedCompare => {
            assert!(endpoint.txn(put_if_unchanged(number)).await.unwrap().succeeded);
        }
        Access::KeptValue => {
            let put = pb::PutRequest {
                key: key(number).into(),
                ignore_value: true,
                ..Default::default()
            };
            endpoint.kv().put(put).await.unwrap();
            assert!(read(&endpoint, one_key(number)).await.unwrap() == [value(number)]);
        }
        Access::PreviousValue => {
            let replaced = endpoint.kv().put(replace(number)).await.unwrap().into_inner();
            assert!(replaced.prev_kv.unwrap().value == value(number));
        }
        Access::PreviousValueOfEvent => {
            let mut watching = endpoint.watch();
            watching.create(pb::WatchCreateRequest { prev_kv: true, ..watch }).await;
            assert!(watching.response().await.created);
            endpoint.delete(key(number)).await.unwrap();
            let event = watching.response().await.events.remove(0);
            assert!(event.prev_kv.unwrap().value == value(number));
        }
    }
}

async fn download(endpoint: &Endpoint) -> Vec<u8> {
    let backup = crate::backup::saved::stream(endpoint).await;
    let mut chunks = backup.unwrap();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.message().await.unwrap() {
        bytes.extend_from_slice(&chunk.blob);
    }
    bytes
}

/// Writes a key of its own and reads it back, until it is told to stop. Each write must be applied once.
async fn serve(endpoint: Endpoint, own_key: String, is_done: Arc<AtomicBool>) {
    let request = pb::RangeRequest { key: own_key.clone().into(), ..Default::default() };
    for version in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        endpoint.put(&own_key, version.to_string()).await.unwrap();
        let found = endpoint.range(request.clone()).await.unwrap().kvs.remove(0);
        assert_eq!((found.version, found.value), (version, version.to_string().into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_that_are_corrupt_in_other_places_answer_rightly_and_end_equal() {
    let (cluster, is_done) = (three_members().await, Arc::new(AtomicBool::new(false)));
    let clients = (0..3)
        .map(|member| serve(cluster.endpoint(member), format!("own/{member}"), is_done.clone()));
    let clients: Vec<_> = clients.map(tokio::spawn).collect();
    for (round, access) in (0..).zip(ACCESSES) {
        let number_of = |member: usize| 3 * round + member as u64;
        (0..3).for_each(|member| corrupt(&cluster, member, &value(number_of(member))));
        println!("{access:?}");
        join_all((0..3).map(|member| check(access, cluster.endpoint(member), number_of(member))))
            .await;
        for member in 0..3 {
            wait_repaired(&cluster, member, round + 1).await;
        }
    }
    is_done.store(true, Ordering::Relaxed);
    join_all(clients).await.into_iter().for_each(Result::unwrap);
    cluster.assert_members_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_fill_several_replies_are_repaired_by_the_one_peer_that_has_them() {
    let cluster = Cluster::of(3).configure(without_cache).start().await;
    let mut values = vec![vec![0; 1_200_000]; 3];
    for (number, value) in (0..).zip(&mut values) {
        Random::new(number).fill(value);
        cluster.endpoint(0).put(key(number), &value).await.unwrap();
    }
    wait_written(&cluster).await;
    for member in [0, 1] {
        values.iter().for_each(|value| corrupt(&cluster, member, value));
    }
    assert!(read(&cluster.endpoint(0), all_keys()).await.unwrap() == values);
    cluster.assert_members_agree().await;
    wait_repaired(&cluster, 0, 3).await;
    wait_repaired(&cluster, 1, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn appliers_wait_for_the_only_member_with_a_copy_while_it_is_down() {
    let mut cluster = three_members().await;
    cluster.stop(2).await;
    cluster.wait_leader().await;
    [0, 1].into_iter().for_each(|member| corrupt(&cluster, member, &value(5)));
    let endpoint = cluster.endpoint(0);
    // The client may time out. The entry is applied all the same.
    tokio::spawn(async move { endpoint.txn(put_if_unchanged(5)).await });
    eventually("both appliers to wait", async || {
        let counts = [0, 1].map(|member| store(&cluster, member).corruption_counts().unrepaired);
        if counts == [1, 1] { Ok(()) } else { Err(counts) }
    })
    .await;
    assert_eq!(store(&cluster, 0).revision(), revision_of(KEY_COUNT - 1));

    cluster.restart(2).await;
    cluster.assert_members_agree().await;
    for member in [0, 1] {
        assert_eq!(cluster.endpoint(member).get("done/5").await.unwrap().as_deref(), Some(""));
        assert_eq!(store(&cluster, member).revision(), revision_of(KEY_COUNT));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_replay_needs_a_corrupt_record_starts_and_repairs_it() {
    let mut cluster = three_members().await;
    // Each stop writes a checkpoint. The member gets the first one back, as if it had crashed before the second.
    cluster.stop(0).await;
    let state_dir = cluster.data_dir(0).join("member/state");
    let paths = fs::read_dir(&state_dir).unwrap().map(|entry| entry.unwrap().path());
    let files: Vec<_> = paths.map(|path| (fs::read(&path).unwrap(), path)).collect();
    cluster.restart(0).await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("before", "1").await.unwrap();
    assert!(endpoint.txn(put_if_unchanged(5)).await.unwrap().succeeded);
    for _ in 0..3 {
        endpoint.put("after", "1").await.unwrap();
    }
    cluster.wait_synced().await;
    cluster.stop(0).await;
    fs::remove_dir_all(&state_dir).unwrap();
    fs::create_dir(&state_dir).unwrap();
    files.into_iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
    corrupt(&cluster, 0, &value(5));

    cluster.restart(0).await;
    wait_repaired(&cluster, 0, 1).await;
    cluster.assert_members_agree().await;
    assert_eq!(store(&cluster, 0).revision(), revision_of(KEY_COUNT + 4));
}
