//! `kvorumctl doctor --bundle`.

use std::fs;

use kvorum_tests::{Cluster, eventually};
use serde_json::Value;

use super::control;

/// Every key, value, user and credential of this cluster contains `hush`.
#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_has_all_members_and_no_key_value_or_credential() {
    let folder = tempfile::tempdir().unwrap();
    let [secret, file] =
        ["secret", "bundle"].map(|name| folder.path().join(name).display().to_string());
    fs::write(&secret, "hush-".repeat(8)).unwrap();
    let flags = [
        &format!("--auth-token=jwt,sign-method=HS256,priv-key={secret}"),
        "--bcrypt-cost=4",
        "--initial-cluster-token=hush-token",
        "--max-leases-per-user=1",
        "--warning-apply-duration=1ns",
        "--warning-unary-request-duration=1ns",
    ];
    let mut cluster = Cluster::of(3).as_processes().flags(flags).start().await;
    let succeeds = async |line: &str| {
        let said = control(&cluster, 0, line);
        if said.0 == 0 { Ok(()) } else { Err(said) }
    };
    let as_user = "--user hush-user:hush-own lease grant 600";
    for line in [
        "quota set --keys 1 /hush/",
        "put /hush/key hush-value",
        "user add root:hush-root",
        "user add hush-user:hush-own",
        "auth enable",
        as_user,
    ] {
        eventually(line, async || succeeds(line).await).await;
    }
    succeeds(as_user).await.unwrap_err();
    succeeds("--user root:hush-root put /hush/second hush-value").await.unwrap_err();
    assert!(cluster.process(0).log().contains("hush"), "the log has nothing to hide");

    let (text, bundle) = eventually("all members", async || {
        let said = control(&cluster, 0, &format!("--user root:hush-root doctor --bundle {file}"));
        assert!(said.1.contains("/hush/") && said.1.contains("hush-user"), "{said:?}");
        let text = fs::read_to_string(&file).unwrap();
        let bundle: Value = serde_json::from_str(&text).unwrap();
        if bundle["endpoints"][2].is_object() { Ok((text, bundle)) } else { Err(said) }
    })
    .await;
    // The start of a bcrypt hash, and of a JWT.
    for secret in ["hush", "$2a$", "eyJhbG"] {
        assert_eq!(text.split(',').find(|part| part.contains(secret)), None);
    }
    for member in 0..3 {
        let endpoint = &bundle["endpoints"][member];
        assert!(endpoint["metrics"].as_str().unwrap().contains("etcd_server_has_leader"));
        assert!(endpoint["settings"].to_string().contains("leases_per_user_max: Some(1)"));
        assert!(bundle["members"][member]["applied_index"].as_u64() > Some(0));
    }
    assert!(
        bundle["endpoints"][0]["warnings"].to_string().contains("a limit on clients is reached")
    );
    assert!(bundle["findings"].to_string().contains("prefix-1"));
}
