//! A cluster with authentication and a privilege, whose members have two versions.

use kvorum_client::{Client, Privilege};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint, eventually};
use pb::auth_client::AuthClient;
use tonic::Status;

use super::WAY;
use super::versions::{Version, Versions};
use crate::cluster::autopilot::wait_for_readyz;
use crate::released::users::{assert_refused, client};

async fn log_in(endpoint: &Endpoint, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest { name: "ada".to_owned(), password: password.to_owned() };
    Ok(AuthClient::new(endpoint.channel()).authenticate(request).await?.into_inner().token)
}

fn client_with_token(endpoint: &Endpoint, token: &str) -> Client {
    Client::builder().endpoint(endpoint.url()).build().unwrap().with_token(token).unwrap()
}

/// Starts three members of the release with `root`, and with `ada`, who has only the privilege `monitor`.
async fn start(versions: &Versions) -> Cluster {
    (0..3).for_each(|member| versions.choose(member, Version::Old));
    let cluster = Cluster::of(3).as_processes().flags(["--bcrypt-cost=4"]).start().await;
    let client = cluster.client();
    // The first user needs an answer from every member.
    eventually("the first user", async || client.user_add("root", "secret").await).await;
    client.user_grant_role("root", "root").await.unwrap();
    client.role_add("monitors").await.unwrap();
    client.role_grant_privilege("monitors", Privilege::Monitor).await.unwrap();
    client.user_add("ada", "first").await.unwrap();
    client.user_grant_role("ada", "monitors").await.unwrap();
    client.auth_enable().await.unwrap();
    cluster
}

/// Logs in at each member, and checks that every member gives that token the privilege and nothing else. Returns the tokens.
async fn assert_tokens_work_everywhere(cluster: &Cluster, password: &str) -> Vec<String> {
    let mut tokens = Vec::new();
    for issuer in cluster.endpoints() {
        let token = eventually("a login", async || log_in(&issuer, password).await).await;
        for endpoint in cluster.endpoints() {
            let ada = client_with_token(&endpoint, &token);
            eventually("the quotas", async || ada.quotas().await).await;
            assert_refused(ada.get("key").await, "permission denied");
        }
        tokens.push(token);
    }
    tokens
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn both_versions_accept_the_same_tokens_until_the_password_changes() {
    let versions = Versions::new();
    let mut cluster = start(&versions).await;
    let mut tokens = assert_tokens_work_everywhere(&cluster, "first").await;
    for (round, version) in WAY.into_iter().enumerate() {
        for member in 0..cluster.len() {
            cluster.stop(member).await;
            versions.choose(member, version);
            // `restart` would wait for a read without a user.
            cluster.launch(member).await;
            wait_for_readyz(&cluster, member).await;

            let password = format!("{round}.{member}");
            let root = client(&cluster.endpoint(member), "root", "secret");
            eventually("a change", async || root.user_change_password("ada", &password).await)
                .await;
            let new_tokens = assert_tokens_work_everywhere(&cluster, &password).await;
            for token in std::mem::replace(&mut tokens, new_tokens) {
                for endpoint in cluster.endpoints() {
                    let outdated = client_with_token(&endpoint, &token);
                    assert_refused(outdated.quotas().await, "invalid auth token");
                }
            }
        }
    }
}
