//! A read from a slow disk holds up no other client of its thread.

use futures_util::FutureExt;
use futures_util::future::join_all;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::v3electionpb::LeaderRequest;
use kvorum_tests::{Cluster, eventually};

use super::records::{all_keys, fill, one_key, read, replace, stream, value, without_cache};

/// The number of lists that a member reads at a time.
const LARGE_READS_MAX: usize = 8;

#[tokio::test(flavor = "multi_thread")]
async fn reads_that_wait_for_the_disk_hold_up_neither_other_clients_nor_each_other() {
    let configure = |builder| without_cache(builder).client_threads(1);
    let cluster = Cluster::of(1).configure(configure).start().await;
    cluster.endpoint(0).put("election/1", value(1000)).await.unwrap();
    fill(&cluster, 300).await;
    let (endpoint, gate) = (&cluster.endpoint(0), cluster.read_gate(0));
    let wait_held = async |count: usize| {
        let is_held = async || if gate.held() == count { Ok(()) } else { Err(gate.held()) };
        eventually("reads to wait for the disk", is_held).await;
    };
    let closed = gate.close();

    let lists = (0..LARGE_READS_MAX).map(|_| read(endpoint, all_keys()));
    let small_reads = async {
        wait_held(LARGE_READS_MAX).await;
        let previous = async { endpoint.kv().put(replace(3)).await.unwrap().into_inner().prev_kv };
        let leader = LeaderRequest { name: "election".into() };
        let leader = async { endpoint.election().leader(leader).await.unwrap().into_inner().kv };
        let (got, streamed, previous, leader) = tokio::join!(
            read(endpoint, one_key(1)).map(Result::unwrap),
            stream(endpoint, one_key(2)).map(Result::unwrap),
            previous,
            leader,
        );
        assert!(got == [value(1)] && streamed == [value(2)]);
        assert!(previous.unwrap().value == value(3) && leader.unwrap().value == value(1000));
    };
    let other_client = async {
        wait_held(LARGE_READS_MAX + 4).await;
        endpoint.put("other", "1").await.unwrap();
        let counted = endpoint.range(pb::RangeRequest { count_only: true, ..all_keys() }).await;
        assert_eq!(counted.unwrap().count, 300);
        drop(closed);
    };
    let (lists, (), ()) = tokio::join!(join_all(lists), small_reads, other_client);
    assert!(lists.into_iter().all(|list| list.unwrap().len() == 300));
}
