//! Checks the users that every release has in its data, from 0.2.0 on.
//!
//! | user | role | may |
//! |---|---|---|
//! | `root` | `root` | do everything |
//! | `reader` | `readers` | read the keys below `key/`. From 0.5.0 on it has the privilege `monitor` |
//! | `cron`, from 0.5.0 on | `nightly` | use the privilege `backup`. The privilege `maintain` was granted and revoked |

use std::collections::BTreeMap;

use kvorum_client::{Client, Config, Credentials, Error, Privilege};
use kvorum_tests::Endpoint;

use super::Release;

pub fn client(endpoint: &Endpoint, user: &str, password: &str) -> Client {
    let mut config = Config::new([endpoint.url()]);
    config.credentials = Some(Credentials { user: user.to_owned(), password: password.to_owned() });
    Client::new(config).expect("a URL is an endpoint")
}

#[track_caller]
pub fn assert_refused<T>(answer: Result<T, Error>, reason: &str) {
    let refusal = answer.map(drop).expect_err(reason).to_string();
    assert!(refusal.contains(reason), "{refusal}");
}

/// Checks the passwords, permissions and privileges at a member that has a quorum, and has authentication enabled.
pub(super) async fn assert_access(release: Release, endpoint: &Endpoint, reader_password: &str) {
    let reader = client(endpoint, "reader", reader_password);
    assert!(reader.get("key/00").await.expect("it may read there").is_some());
    assert_refused(reader.get("txn/outer").await, "permission denied");
    let impostor = client(endpoint, "reader", "wrong");
    assert_refused(impostor.get("key/00").await, "authentication failed");
    if !release.has_privileges() {
        return;
    }

    let granted = client(endpoint, "root", "secret").privileges().await.expect("the privileges");
    let expected = [("nightly", Privilege::Backup), ("readers", Privilege::Monitor)];
    assert_eq!(granted, BTreeMap::from(expected.map(|(role, only)| (role.to_owned(), vec![only]))));
    reader.quotas().await.expect("`monitor` lists the quotas");
    assert_refused(reader.snapshot().await, "permission denied");

    let cron = client(endpoint, "cron", "nightly");
    let mut snapshot = cron.snapshot().await.expect("`backup` takes a snapshot");
    while snapshot.next().await.expect("the snapshot is complete").is_some() {}
    assert_refused(cron.defragment().await, "permission denied");
    assert_refused(cron.quotas().await, "permission denied");
    assert_refused(cron.get("key/00").await, "permission denied");
}
