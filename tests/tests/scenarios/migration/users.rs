//! Users, tokens and certificates while a member follows a cluster, and after it has taken over.

use kvorum_client::{
    Access, Client, Config, Credentials, Error, EtcdError, Permission, WatchOptions,
};
use kvorum_proto::api::etcdserverpb::SnapshotRequest;
use kvorum_tests::{Cluster, eventually};
use kvorum_tls::Purpose;

use super::follower::{CALL_TIME_MAX, Follower};
use crate::tls::files::Files;
use crate::tls::member::client_flags;

fn signed_in(url: &str, user: &str, password: &str) -> Client {
    let credentials = Some(Credentials { user: user.to_owned(), password: password.to_owned() });
    Client::new(Config { credentials, request_timeout: CALL_TIME_MAX, ..Config::new([url]) })
        .unwrap()
}

/// Adds root, and ada who may use `ada/`.
async fn add_users(client: &Client) {
    client.role_add("own").await.unwrap();
    client
        .role_grant_permission("own", Permission::prefix(Access::ReadWrite, "ada/"))
        .await
        .unwrap();
    for (user, role) in [("root", "root"), ("ada", "own")] {
        client.user_add(user, "old").await.unwrap();
        client.user_grant_role(user, role).await.unwrap();
    }
}

fn refusal<T: std::fmt::Debug>(result: Result<T, Error>) -> Option<EtcdError> {
    result.expect_err("it is refused").etcd()
}

/// Checks that a client may use `ada/`, and nothing else.
async fn is_ada(ada: &Client) {
    let denied = Some(EtcdError::PermissionDenied);
    let mut watch = ada.watch("ada/", WatchOptions::new().prefix());
    watch.created().await.unwrap();
    ada.put("ada/1", "1").await.unwrap();
    assert!(ada.get("ada/1").await.unwrap().is_some());
    watch.next().await.unwrap().unwrap();
    ada.keep_alive_once(ada.lease_grant(500, 0).await.unwrap().id).await.unwrap();
    ada.status().await.unwrap();
    assert_eq!(refusal(ada.put("other", "1").await), denied);
    assert_eq!(refusal(ada.get("other").await), denied);
    assert_eq!(refusal(ada.watch("ada", WatchOptions::new().prefix()).created().await), denied);
    assert_eq!(refusal(ada.hash_kv(0).await), denied);
    assert_eq!(refusal(ada.user_add("eve", "1").await), denied);
}

/// Regression: authentication that was enabled after the backup was off after the take-over.
#[tokio::test(flavor = "multi_thread")]
async fn the_users_of_the_source_count_and_are_copied_with_their_changes() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    add_users(&cluster.client()).await;
    cluster.client().user_add("gone", "old").await.unwrap();
    let new = Follower::of(&source).run_with("--user root:old").await;
    let url = new.endpoint.url();
    new.client().auth_enable().await.unwrap();
    let is_closed = async || {
        let empty = Some(EtcdError::UserEmpty);
        assert_eq!(refusal(new.client().get("ada/1").await), empty);
        assert_eq!(refusal(new.client().put("ada/1", "1").await), empty);
        assert_eq!(
            refusal(new.client().watch("ada/1", WatchOptions::new()).created().await),
            empty
        );
        assert_eq!(refusal(new.client().hash_kv(0).await), empty);
    };
    is_closed().await;
    let root = signed_in(url, "root", "old");
    root.user_change_password("ada", "new").await.unwrap();
    root.user_delete("gone").await.unwrap();
    root.role_grant_permission("own", Permission::prefix(Access::Read, "news/")).await.unwrap();
    root.hash_kv(0).await.unwrap();
    let ada = signed_in(url, "ada", "new");
    is_ada(&ada).await;
    let token = ada.token().unwrap();
    cluster
        .client()
        .with_token(&token)
        .unwrap()
        .get("ada/1")
        .await
        .expect("the token is the source's");
    let mut watch = ada.watch("news/", WatchOptions::new().prefix());
    watch.created().await.unwrap();

    let taken = new.ask("take-over --force");
    assert!(taken.status.success(), "{taken:?}");
    is_closed().await;
    is_ada(&ada).await;
    assert_eq!(root.user_list().await.unwrap().users, ["ada", "root"]);
    assert_eq!(
        refusal(signed_in(url, "ada", "old").get("ada/1").await),
        Some(EtcdError::AuthFailed)
    );
    root.put("news/1", "1").await.unwrap();
    watch.next().await.unwrap().expect("a watch that the source has allowed goes on");
    root.user_revoke_role("ada", "own").await.unwrap();
    root.put("news/2", "1").await.unwrap();
    assert_eq!(refusal(watch.next().await.unwrap()), Some(EtcdError::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_restarts_without_its_source_has_the_users_that_the_source_had_last() {
    let mut cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    add_users(&cluster.client()).await;
    let mut new = Follower::of(&source).run_with("--user root:old").await;
    cluster.client().auth_enable().await.unwrap();
    let process = new.process.as_ref().unwrap();
    eventually("the copy", async || process.log().find("copied the users").ok_or("none")).await;
    cluster.kill(0);
    new.kill();
    new.start();
    let snapshot = async || new.endpoint.maintenance().snapshot(SnapshotRequest {}).await.map(drop);
    let answer = eventually("an answer", async || match snapshot().await {
        Err(status) if status.code() == tonic::Code::Unavailable => Err(status),
        answer => Ok(answer),
    });
    assert_eq!(answer.await.unwrap_err().message(), "etcdserver: user name is empty");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_with_a_certificate_has_its_own_permissions_at_the_source() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    add_users(&cluster.client()).await;
    cluster.client().auth_enable().await.unwrap();
    let files = Files::new();
    files.valid("server", Purpose::Server);
    let new = Follower::of(&source);
    let url = new.endpoint.url().replace("http:", "https:");
    let flags = format!("--user root:old --listen-client-urls {url} {}", client_flags(&files));
    let _new = new.run_with(&flags).await;
    let certified = |name| {
        let tls = files.client(Some(&files.valid(name, Purpose::Client)));
        Client::with_tls(Config::new([&url]), tls).unwrap().with_timeout(CALL_TIME_MAX)
    };
    let ada = certified("ada");
    is_ada(&ada).await;
    assert_eq!(
        refusal(certified("eve").put("ada/1", "1").await),
        Some(EtcdError::PermissionDenied)
    );

    let root = signed_in(source.url(), "root", "old");
    root.role_grant_permission("own", Permission::prefix(Access::Write, "more/")).await.unwrap();
    ada.put("more/1", "1").await.expect("a denial is confirmed with fresh rules");
    root.user_revoke_role("ada", "own").await.unwrap();
    eventually("the revocation", async || ada.put("ada/1", "1").await.err().ok_or(())).await;
}
