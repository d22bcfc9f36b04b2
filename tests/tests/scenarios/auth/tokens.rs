//! Tokens, from their making to their end.

use std::time::{Duration, SystemTime};

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::eventually;
use tonic::Code;

use super::client::{enable, members, refused};

const INVALID: &str = "etcdserver: invalid auth token";

/// In etcd a token is valid at the members that ran when it was made.
#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_valid_at_members_that_restarted_or_joined_after_it_was_made() {
    let mut cluster = members(3).start().await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    cluster.kill(1);
    cluster.launch(1).await;
    let joined = cluster.endpoint(1);
    ada.at(joined).put("app/a", "1").await.unwrap();
    ada.at(cluster.endpoint(2)).put("app/a", "2").await.unwrap();
    cluster.kill(0);
    cluster.launch(0).await;
    assert_eq!(ada.at(cluster.endpoint(0)).get("app/a").await.unwrap().as_deref(), Some("2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn simple_tokens_begin_and_end_at_every_member_whatever_its_wall_clock_shows() {
    let mut cluster = members(3).start().await;
    let hour = Duration::from_secs(60 * 60);
    let root = enable(&cluster).await;
    let earlier = root.sign_in("ada").await.unwrap();
    for (member, wall_time) in [(1, SystemTime::now() - hour), (2, SystemTime::now() + hour)] {
        cluster.stop(member).await;
        cluster.set_wall_clock(member, wall_time);
        cluster.launch(member).await;
        let earlier = earlier.at(cluster.endpoint(member));
        eventually("a read with the earlier token", async || earlier.get("app/a").await).await;
    }
    let mut unused = Vec::new();
    for login in cluster.endpoints() {
        let ada = root.at(login).sign_in("ada").await.unwrap();
        for endpoint in cluster.endpoints() {
            ada.at(endpoint).get("app/a").await.unwrap();
        }
        unused.push(ada.sign_in("ada").await.unwrap());
    }
    // A wall clock that stands still keeps no token alive.
    (0..3).for_each(|member| cluster.set_wall_clock(member, SystemTime::now()));
    cluster.leap(hour);
    for (ada, endpoint) in unused.iter().zip(cluster.endpoints().into_iter().rev()) {
        eventually("the end of the token", async || {
            match ada.at(endpoint.clone()).get("app/a").await {
                Err(error) if error.message() == INVALID => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_ends_the_tokens_of_its_user_only() {
    let cluster = members(3).start().await;
    let root = enable(&cluster).await;
    let ada = root.sign_in("ada").await.unwrap();
    let request = pb::AuthUserChangePasswordRequest {
        name: "ada".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    root.auth().user_change_password(root.request(request)).await.unwrap();
    for endpoint in cluster.endpoints() {
        refused(ada.at(endpoint.clone()).get("app/a").await, Code::Unauthenticated, INVALID);
        root.at(endpoint).get("app/a").await.unwrap();
    }
    let ada = root.sign_in_with("ada", "new").await.unwrap();
    ada.get("app/a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_survives_the_end_of_authentication() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    root.auth().auth_disable(root.request(pb::AuthDisableRequest {})).await.unwrap();
    // While authentication is off, nobody looks at tokens.
    root.put("a", "1").await.unwrap();
    root.auth().auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    refused(root.get("a").await, Code::Unauthenticated, INVALID);
    root.sign_in("root").await.unwrap().get("a").await.unwrap();
}

/// A browser cannot set the header `Authorization` on a WebSocket.
#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_takes_a_token_as_a_subprotocol_or_a_cookie() {
    let cluster = members(1).start().await;
    let token = enable(&cluster).await.token.unwrap();
    for (headers, is_allowed) in [
        (String::new(), false),
        (format!("sec-websocket-protocol: Bearer, {token}\r\n"), true),
        (format!("cookie: a=b; token={token}\r\n"), true),
        (format!("authorization: {token}\r\n"), true),
    ] {
        let mut client = crate::gateway::websockets::Client::open(&cluster, "/v3/kv/put", &headers);
        assert_eq!(client.head.contains(": Bearer\r\n"), headers.contains("Bearer"));
        assert_eq!(client.ask(r#"{"key":"YQ=="}"#)["header"].is_object(), is_allowed, "{headers}");
    }
}
