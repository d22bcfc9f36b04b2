//! One client floods a member, and another is served.

use std::sync::Arc;
use std::time::Duration;

use kvorum_client::api::etcdserverpb::auth_client::AuthClient;
use kvorum_client::api::etcdserverpb::kv_client::KvClient;
use kvorum_client::api::etcdserverpb::{AuthenticateRequest, PutRequest};
use kvorum_disk::OpKind;
use kvorum_tests::{Cluster, Gate, eventually};
use tokio::task::JoinSet;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// The flood is one write more than the 64 MiB of a client that may wait or be in flight.
const VALUE_BYTES: usize = 1_000_000;
const WRITES_MAX: usize = 67;

async fn put(
    channel: Channel,
    token: AsciiMetadataValue,
    value_bytes: usize,
) -> Result<i64, Status> {
    let mut request = Request::new(PutRequest {
        key: "key".into(),
        value: vec![0; value_bytes].into(),
        ..PutRequest::default()
    });
    request.metadata_mut().insert("token", token);
    Ok(KvClient::new(channel).put(request).await?.into_inner().header.unwrap().revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_whose_puts_are_refused_holds_up_no_other_user_at_its_address() {
    // The writes do not time out while the disk is held.
    let cluster =
        Cluster::of(1).configure(|member| member.election_timeout(Duration::from_secs(30)));
    let cluster = cluster.on_faulty_disks().start().await;
    let (endpoint, client, mut tokens) = (cluster.endpoint(0), cluster.client(), Vec::new());
    for user in ["root", "ada"] {
        client.user_add(user, "secret").await.unwrap();
        client.user_grant_role(user, "root").await.unwrap();
    }
    client.auth_enable().await.unwrap();
    for name in ["root", "ada"] {
        let request = AuthenticateRequest { name: name.into(), password: "secret".into() };
        let answer = AuthClient::new(endpoint.channel()).authenticate(request).await.unwrap();
        tokens.push(answer.into_inner().token.parse::<AsciiMetadataValue>().unwrap());
    }
    let channel = Channel::from_shared(endpoint.url().to_owned()).unwrap().connect_lazy();
    let gate = Arc::new(Gate::default());
    let passed = gate.clone();
    cluster.disk(0).set_hook(move |op| {
        if op.kind == OpKind::Sync {
            passed.pass();
        }
    });

    let (closed, mut flood) = (gate.close(), JoinSet::new());
    for _ in 0..=WRITES_MAX {
        flood.spawn(put(channel.clone(), tokens[0].clone(), VALUE_BYTES));
    }
    let refusal = flood.join_next().await.unwrap().unwrap().unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: too many requests");
    let pending = async || {
        let page = cluster.server(0).metrics().await.unwrap();
        page.lines()
            .find_map(|it| it.strip_prefix("etcd_server_proposals_pending ")?.parse::<usize>().ok())
    };
    let before =
        eventually("the flood's window", async || pending().await.filter(|it| *it > 0).ok_or(()))
            .await;
    assert!(before < WRITES_MAX, "{before}");
    let other = tokio::spawn(put(channel.clone(), tokens[1].clone(), 1));
    eventually("the other put", async || pending().await.filter(|it| *it > before).ok_or(())).await;
    drop(closed);
    let revision = other.await.unwrap().unwrap();
    let later = flood.join_all().await.into_iter().filter(|it| *it.as_ref().unwrap() > revision);
    assert!(later.count() > 0, "it has passed those that waited");
}
