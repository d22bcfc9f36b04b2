//! Members and clients with certificates made to SPIFFE's specification. `tests/deployment/identities/spire` uses a real SPIRE.

use kvorum_client::{Access, Client, EtcdError, Permission};
use kvorum_tests::{Process, eventually};
use kvorum_tls::KeyPair;

use super::files::Files;
use super::member::{
    Place, client, client_flags, endpoints, initial_cluster, logged, peer_flags, places,
};

const ADMIN: &str = "spiffe://example.org/admin";
const CART: &str = "spiffe://example.org/shop/cart";
const MEMBER: &str = "spiffe://example.org/kvorum/member";

/// The host name is of no member's address, so only its URI admits a peer.
fn renew_members(files: &Files) {
    files.svid("member", &[MEMBER], &["elsewhere.invalid"]);
    files.svid("server", &[MEMBER], &["127.0.0.1"]);
}

fn start(files: &Files, places: &[Place], member: usize, allowed: &str) -> Process {
    let flags = initial_cluster(places, "https") + &client_flags(files) + &peer_flags(files);
    let flags = format!("{flags} --client-cert-uri-user --peer-cert-allowed-uri {allowed}");
    places[member].start(files, ["https", "https"], &flags)
}

/// Gives [`ADMIN`] the role `root`, lets [`CART`] write below `cart/`, and enables authentication.
async fn enable_users(admin: &Client) {
    eventually("a leader", async || admin.put("ready", "").await).await;
    for user in ["root", ADMIN, CART] {
        eventually("a user", async || admin.user_add_without_password(user).await).await;
    }
    admin.role_add("cart").await.unwrap();
    admin
        .role_grant_permission("cart", Permission::prefix(Access::ReadWrite, "cart/"))
        .await
        .unwrap();
    for (user, role) in [("root", "root"), (ADMIN, "root"), (CART, "cart")] {
        admin.user_grant_role(user, role).await.unwrap();
    }
    admin.auth_enable().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_one_uri_names_the_user_and_the_common_name_counts_for_nothing() {
    let files = Files::new();
    let places = [Place::new("one")];
    renew_members(&files);
    let member = start(&files, &places, 0, MEMBER);
    let with = |pair: KeyPair| client(endpoints(&places, "https"), Some(files.client(Some(&pair))));
    enable_users(&with(files.svid("admin", &[ADMIN], &[]))).await;

    let cart = with(files.svid("cart", &[CART], &[]));
    cart.put("cart/1", "apples").await.unwrap();
    assert_eq!(cart.put("other", "").await.unwrap_err().etcd(), Some(EtcdError::PermissionDenied));
    for (uris, reason) in [
        (&[][..], "has no URI"),
        (&[CART, ADMIN], "has 2 URIs"),
        (&["root"], "is not of the form"),
        (&["spiffe://example.org/web"], "who does not exist"),
    ] {
        let refused = with(files.svid("stranger", uris, &[])).lease_grant(60, 0).await.unwrap_err();
        assert_eq!(refused.etcd(), Some(EtcdError::UserEmpty), "{uris:?}");
        logged(&member, &["refused an external identity", reason]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_are_admitted_by_uri_and_renewals_fail_no_request() {
    let files = Files::new();
    let places = places();
    renew_members(&files);
    let start = |member, allowed| start(&files, &places, member, allowed);
    let mut members = [0, 1, 2].map(|member| start(member, "spiffe://example.org/kvorum/"));
    let with =
        |pair: &KeyPair, places| client(endpoints(places, "https"), Some(files.client(Some(pair))));
    let admin = with(&files.svid("admin", &[ADMIN], &[]), &places[..1]);
    enable_users(&admin).await;

    let pair = files.svid("cart", &[CART], &[]);
    let lasting = with(&pair, &places);
    let reloads = |member: &Process| member.log().matches("new connections use them").count();
    for _ in 0..3 {
        let before = members.each_ref().map(reloads);
        renew_members(&files);
        files.svid("cart", &[CART], &[]);
        eventually("every member has the new files", async || {
            lasting.get("cart/1").await.unwrap();
            with(&pair, &places).get("cart/1").await.unwrap();
            let now = members.each_ref().map(reloads);
            if now.iter().zip(before).all(|(now, before)| *now > before) {
                Ok(())
            } else {
                Err(now)
            }
        })
        .await;
    }
    assert!(
        !members[0].log().contains("expires soon"),
        "a certificate for an hour is no reason for a warning"
    );

    // The last member returns with a flag that still admits its peers, and differs from theirs.
    members[2].terminate();
    members[2] = start(2, MEMBER);
    eventually("the finding", async || {
        let findings = admin.diagnose().await.map_err(|error| error.to_string())?.findings;
        let has = |kind| findings.iter().any(|finding| finding.kind == kind);
        assert!(!has("certificate-expires"), "{findings:?}");
        if has("identity-flags-differ") { Ok(()) } else { Err(format!("{findings:?}")) }
    })
    .await;

    // With a prefix of other workloads, it refuses its peers.
    members[2].terminate();
    members[2] = start(2, "spiffe://example.org/shop/");
    logged(&members[2], &["will refuse this member"]).await;
    logged(&members[2], &["peer connection refused", "is not in --peer-cert-allowed-uri"]).await;
}
