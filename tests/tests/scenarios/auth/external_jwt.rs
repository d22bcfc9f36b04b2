//! JWTs of another issuer: their users, their end, the rotation of keys, and clients that read them from a file.

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use kvorum_client::{Client, EtcdError, WatchOptions};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::Code;

use super::client::{User, denied, enable, refused};
use crate::operators::control;
use crate::tls::member::logged;

const INVALID: &str = "etcdserver: invalid auth token";
const ISSUER: &str = "https://issuer.example";

/// A key of the issuer.
struct Key {
    id: &'static str,
    pair: Ed25519KeyPair,
}

impl Key {
    fn new(id: &'static str) -> Key {
        Key { id, pair: Ed25519KeyPair::generate().unwrap() }
    }

    fn token_for(&self, subject: &str, audience: &str, seconds: u64) -> String {
        let exp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + seconds;
        let header = json!({"alg": "EdDSA", "kid": self.id});
        let claims = json!({"iss": ISSUER, "aud": audience, "sub": subject, "exp": exp});
        let text = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        format!("{text}.{}", BASE64.encode(self.pair.sign(text.as_bytes())))
    }

    /// A valid token of the user `k8s-cart`.
    fn token(&self) -> String {
        self.token_for("cart", "kvorum", 3600)
    }
}

/// One member with the user `k8s-cart`, who may read and write below `app/`.
struct Rig {
    cluster: Cluster,
    root: User,
    dir: TempDir,
}

impl Rig {
    /// The member starts without its JWKS file, as it must if the issuer depends on it.
    async fn start() -> Rig {
        let dir = TempDir::new().unwrap();
        let flags = format!(
            "--bcrypt-cost=4 --audit-log={0}/audit --external-jwks-file={0}/jwks --external-jwt-issuer={ISSUER} \
             --external-jwt-audience=kvorum --external-jwt-user-prefix=k8s-",
            dir.path().display()
        );
        let cluster = Cluster::of(1).as_processes().flags(flags.split(' ')).start().await;
        let root = enable(&cluster).await;
        root.add_user("k8s-cart").await.unwrap();
        root.grant_role("k8s-cart", "app").await.unwrap();
        Rig { cluster, root, dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn bearer(&self, token: String) -> User {
        User { endpoint: self.cluster.endpoint(0), token: Some(token) }
    }

    /// Writes the JWKS file, and waits until the member accepts the last of the keys.
    async fn publish(&self, keys: &[&Key]) {
        let jwk = |key: &&Key| json!({"kty": "OKP", "crv": "Ed25519", "kid": key.id, "x": BASE64.encode(key.pair.public_key())});
        let listed: Vec<Value> = keys.iter().map(jwk).collect();
        fs::write(self.path("jwks"), json!({ "keys": listed }).to_string()).unwrap();
        let user = self.bearer(keys.last().unwrap().token());
        eventually("the new key", async || user.get("app/a").await).await;
    }

    async fn doctor_says(&self, text: &str) {
        eventually("the finding", async || {
            let output = control(&self.cluster, 0, "--user root:root doctor").1;
            if output.contains(text) { Ok(()) } else { Err(output) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_names_an_existing_user_and_only_the_logs_tell_why_another_is_refused() {
    let mut rig = Rig::start().await;
    let key = Key::new("first");
    rig.publish(&[&key]).await;
    let cart = rig.bearer(key.token());
    cart.put("app/a", "1").await.unwrap();
    denied(cart.put("other", "1").await);
    rig.root.add_user("somebody").await.unwrap();
    cart.put("app/a", "2").await.expect("a change of another user does not end the token");

    for (token, reason) in [
        (key.token_for("cart", "vault", 3600), "does not contain --external-jwt-audience"),
        (key.token_for("cart", "kvorum", 0), "has expired"),
        (key.token_for("ada", "kvorum", 3600), "who does not exist"),
        (key.token_for(&"a".repeat(40_000), "kvorum", 3600), "is longer than"),
        (Key::new("first").token(), "signature is wrong"),
    ] {
        let stranger = rig.bearer(token);
        let grant = stranger.request(pb::LeaseGrantRequest { ttl: 60, id: 0 });
        refused(stranger.endpoint.lease().lease_grant(grant).await, Code::Unauthenticated, INVALID);
        logged(rig.cluster.process(0), &["refused an external identity", reason]).await;
        eventually("the audit line", async || {
            let audit = fs::read_to_string(rig.path("audit")).unwrap();
            let is_denial =
                |line: &str| line.contains(r#""outcome":"denied""#) && line.contains(reason);
            if audit.lines().any(is_denial) { Ok(()) } else { Err(audit) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_rotated_without_a_restart_and_a_broken_file_keeps_them() {
    let rig = Rig::start().await;
    rig.doctor_says("CRITICAL jwks-unusable").await;
    let (old, new) = (Key::new("old"), Key::new("new"));
    rig.publish(&[&old, &new]).await;
    let (with_old, with_new) = (rig.bearer(old.token()), rig.bearer(new.token()));
    with_old.get("app/a").await.unwrap();

    fs::write(rig.path("jwks"), "").unwrap();
    rig.doctor_says("it is empty. The member keeps 2 keys").await;
    with_old.get("app/a").await.unwrap();

    rig.publish(&[&new, &Key::new("next")]).await;
    refused(with_old.get("app/a").await, Code::Unauthenticated, INVALID);
    with_new.get("app/a").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_outlives_its_token_and_ends_with_its_user() {
    let rig = Rig::start().await;
    let key = Key::new("first");
    rig.publish(&[&key]).await;
    // On a busy machine a short token may expire before the watch is created, so that is repeated.
    let (token, mut watch) = eventually("a watch with a short token", async || {
        let token = key.token_for("cart", "kvorum", 2);
        let revision = rig.root.put("app/a", "before").await.unwrap().header.unwrap().revision;
        let client = rig.cluster.client().with_token(&token).unwrap();
        let mut watch = client.watch("app/a", WatchOptions::new().start_revision(revision));
        watch.next().await.unwrap().map(|_| (token, watch))
    })
    .await;
    let expired = rig.bearer(token);
    eventually("the expiry", async || expired.get("app/a").await.err().ok_or("valid")).await;

    // A change of the auth state makes the member check the watch again.
    rig.root.add_user("somebody").await.unwrap();
    rig.root.put("app/a", "after").await.unwrap();
    let update = watch.next().await.unwrap().unwrap();
    assert_eq!(update.events[0].kv.as_ref().unwrap().value, "after");

    let delete = pb::AuthUserDeleteRequest { name: "k8s-cart".to_owned() };
    rig.root.auth().user_delete(rig.root.request(delete)).await.unwrap();
    let ended = watch.next().await.unwrap().unwrap_err();
    assert_eq!(ended.etcd(), Some(EtcdError::InvalidAuthToken));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_reads_its_token_file_again_for_calls_watches_and_keep_alives() {
    let rig = Rig::start().await;
    let (old, new) = (Key::new("old"), Key::new("new"));
    rig.publish(&[&old]).await;
    let file = rig.path("token");
    fs::write(&file, format!("\u{feff}{}\r\n", old.token())).unwrap();
    let line = format!("--auth-jwt-token-file {} put app/a 1", file.display());
    assert_eq!(control(&rig.cluster, 0, &line).1, "OK\n");

    // Each kind of stream gets a client of its own, so that each has to notice the refusal itself.
    let client = || {
        Client::builder().endpoints(rig.cluster.client_urls()).token_file(&file).build().unwrap()
    };
    let (calling, watching, renewing) = (client(), client(), client());
    let from_start = || WatchOptions::new().start_revision(1);
    let mut first_watch = watching.watch("app/a", from_start());
    first_watch.next().await.unwrap().unwrap();
    let lease = renewing.lease_grant(3600, 0).await.unwrap().id;
    let mut first_keep_alive = renewing.keep_alive(lease);
    first_keep_alive.next().await.unwrap().unwrap();

    fs::write(&file, new.token()).unwrap();
    rig.publish(&[&new]).await;
    calling.put("app/b", "2").await.unwrap();
    watching.watch("app/b", from_start()).next().await.unwrap().unwrap();
    let second_lease = calling.lease_grant(3600, 0).await.unwrap().id;
    renewing.keep_alive(second_lease).next().await.unwrap().unwrap();

    fs::write(&file, "").unwrap();
    calling.put("app/b", "3").await.expect("the last token stays");
    let (code, _, error) = control(&rig.cluster, 0, &line);
    assert!(code != 0 && error.contains("it must hold one token"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_keep_alives_wait_for_a_token_that_is_renewed_late() {
    let rig = Rig::start().await;
    let (old, new) = (Key::new("old"), Key::new("new"));
    rig.publish(&[&old]).await;
    let file = rig.path("token");
    fs::write(&file, old.token()).unwrap();
    let client = rig.cluster.client().with_token_file(&file).unwrap();
    client.put("app/a", "1").await.unwrap();
    let lease = client.lease_grant(3600, 0).await.unwrap().id;

    rig.publish(&[&new]).await;
    let mut watch = client.watch("app/a", WatchOptions::new().start_revision(1));
    let mut keep_alive = client.keep_alive(lease);
    // With a password, a stream ends at its fourth refusal.
    for kind in ["watch", "keep-alive"] {
        eventually("more than four refusals", async || {
            let audit = fs::read_to_string(rig.path("audit")).unwrap();
            let is_refusal = |line: &&str| {
                line.contains(&format!(r#""kind":"{kind}""#)) && line.contains("denied")
            };
            let count = audit.lines().filter(is_refusal).count();
            if count > 4 { Ok(()) } else { Err(count) }
        })
        .await;
    }
    fs::write(&file, new.token()).unwrap();
    watch.next().await.unwrap().unwrap();
    keep_alive.next().await.unwrap().unwrap();

    // A token that has never worked is a mistake, and no reason to wait.
    fs::write(&file, old.token()).unwrap();
    let line = format!("--auth-jwt-token-file {} lease keep-alive {lease:x}", file.display());
    let (code, output, error) = control(&rig.cluster, 0, &line);
    assert!(code != 0 && error.contains(INVALID), "{output} {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invented_issuers_do_not_hide_other_refusals_from_the_log() {
    let mut rig = Rig::start().await;
    let key = Key::new("first");
    rig.publish(&[&key]).await;
    for number in 0..100 {
        let claims = BASE64.encode(json!({ "iss": number.to_string() }).to_string());
        refused(
            rig.bearer(format!("e30.{claims}.")).get("app/a").await,
            Code::Unauthenticated,
            INVALID,
        );
    }
    rig.bearer(key.token_for("web", "kvorum", 3600)).get("app/a").await.unwrap_err();
    logged(rig.cluster.process(0), &["k8s-web", "who does not exist"]).await;
}
