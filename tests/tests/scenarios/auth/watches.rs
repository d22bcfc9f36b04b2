//! Watchers, which end with the permission of their user.

use std::time::Duration;

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::etcdserverpb::watch_request::RequestUnion;
use kvorum_server::Builder;
use kvorum_server::config::{AuthOptions, JwtOptions, TokenOptions};
use kvorum_tests::Cluster;
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use super::client::{User, enable, members};

const DENIED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// Opens a watch call with one watcher of a range.
pub async fn watch(
    user: &User,
    key: &str,
    end: &str,
) -> (mpsc::Sender<pb::WatchRequest>, Responses) {
    let (requests, receiver) = mpsc::channel(8);
    let create = pb::WatchCreateRequest {
        key: key.as_bytes().to_vec().into(),
        range_end: end.as_bytes().to_vec().into(),
        ..Default::default()
    };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    requests.send(create).await.unwrap();
    let receiver = futures_util::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|request| (request, receiver))
    });
    let mut client = pb::watch_client::WatchClient::new(user.endpoint.channel());
    let responses = client.watch(user.request(receiver)).await.unwrap().into_inner();
    (requests, Responses(responses))
}

pub struct Responses(Streaming<pb::WatchResponse>);

impl Responses {
    pub async fn next(&mut self) -> pb::WatchResponse {
        self.0.message().await.unwrap().expect("the stream goes on")
    }

    /// The reason for the end of the watcher, or the error of the whole call.
    pub async fn end(&mut self) -> String {
        match self.0.message().await {
            Ok(response) => response.expect("the stream goes on").cancel_reason,
            Err(status) => status.message().to_owned(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_needs_permission_for_its_whole_range() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    for (key, end, is_allowed) in [
        ("app/", "app0", true),
        ("app/a", "", true),
        ("app/", "app1", false),
        ("app/", "\0", false),
        ("", "\0", false),
    ] {
        let (_requests, mut responses) = watch(&ada, key, end).await;
        let created = responses.next().await;
        assert!(created.created);
        assert_eq!(created.canceled, !is_allowed, "{key} {end:?}");
        assert_eq!(created.cancel_reason, if is_allowed { "" } else { DENIED });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_watcher_ends_when_its_user_loses_the_permission() {
    let cluster = members(3).start().await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap().at(cluster.endpoint(1));
    let (_requests, mut responses) = watch(&ada, "app/", "app0").await;
    assert!(responses.next().await.created);
    root.put("app/a", "before").await.unwrap();
    assert_eq!(responses.next().await.events.len(), 1);
    root.revoke_role("ada", "app").await.unwrap();
    root.put("app/a", "after").await.unwrap();
    let ended = responses.next().await;
    assert!(ended.canceled && ended.events.is_empty(), "{ended:?}");
    assert_eq!(ended.cancel_reason, DENIED);
}

/// In etcd too, a client watches for days with a token that lives for minutes. The token of this test also ends with any change
/// of the rules.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_watcher_outlives_its_token_but_not_its_permission() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(secret.path(), "a secret of more than thirty-two bytes").unwrap();
    let tokens = TokenOptions::Jwt(JwtOptions {
        sign_method: "HS256".to_owned(),
        public_key: None,
        private_key: Some(secret.path().to_owned()),
        ttl: Duration::from_secs(2),
    });
    let configure = move |builder: Builder| {
        let mut options = AuthOptions::default();
        (options.bcrypt_cost, options.tokens) = (4, tokens.clone());
        builder.auth_options(options)
    };
    let cluster = Cluster::of(1).configure(configure).start().await;
    let root = enable(&cluster).await;
    let (ada, _requests, mut responses) = loop {
        let ada = root.sign_in("ada").await.unwrap();
        let (requests, mut responses) = watch(&ada, "app/", "app0").await;
        // On a slow machine the token may have expired.
        if !responses.next().await.canceled {
            break (ada, requests, responses);
        }
    };
    while !matches!(ada.get("app/a").await, Err(error) if error.code() == Code::Unauthenticated) {
        tokio::task::yield_now().await;
    }
    as_root(&root, async |root| root.add_role("unrelated").await).await;
    as_root(&root, async |root| root.put("app/a", "1").await.map(drop)).await;
    let event = responses.next().await;
    assert!(!event.canceled && event.events.len() == 1, "{event:?}");
    as_root(&root, async |root| root.revoke_role("ada", "app").await).await;
    let ended = responses.next().await;
    assert_eq!((ended.canceled, &*ended.cancel_reason), (true, DENIED));
}

/// Does something with a new token, and again if that has expired.
async fn as_root(root: &User, change: impl AsyncFn(User) -> Result<(), Status>) {
    loop {
        match change(root.sign_in("root").await.unwrap()).await {
            Err(error) if error.code() == Code::Unauthenticated => {}
            changed => return changed.unwrap(),
        }
    }
}
