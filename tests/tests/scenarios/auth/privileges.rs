//! Privileges: every method with every privilege, against the table in the manual, and what a privilege must not reveal.

use kvorum_client::{Privilege, SnapshotFormat};
use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_proto::admin::view_response::State;
use kvorum_proto::admin::{self, MeasureRequest};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::peer::ClusterView;
use kvorum_tests::eventually;
use prost::Message;

use super::client::{User, denied, enable, members};
use super::methods::{self, Method, call, put_leased_key, rust_client};

/// The columns of the manual's table.
const COLUMNS: [Option<Privilege>; 4] =
    [None, Some(Privilege::Monitor), Some(Privilege::Maintain), Some(Privilege::Backup)];

/// Adds a user with a role of the same name, and logs it in.
async fn user_with(root: &User, privilege: Option<Privilege>) -> User {
    let name = privilege.map_or("nobody", Privilege::name);
    root.add_user(name).await.unwrap();
    root.add_role(name).await.unwrap();
    root.grant_role(name, name).await.unwrap();
    if let Some(privilege) = privilege {
        // The members must have announced their versions to each other.
        eventually("the grant", async || {
            rust_client(root).role_grant_privilege(name, privilege).await
        })
        .await;
    }
    root.sign_in(name).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_with_every_privilege_answers_as_the_manual_says() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    put_leased_key(&root).await;
    let mut users = Vec::new();
    for privilege in COLUMNS {
        users.push(user_with(&root, privilege).await);
    }

    for method in methods::of_manual() {
        let mut answers = Vec::new();
        for user in &users {
            answers.push(if is_allowed(user, &method).await { "yes" } else { "no" });
        }
        assert_eq!(answers, method.answers, "{}", method.name);
    }
}

/// True unless the member denies the request. An allowed request may fail for other reasons, as one without a backup location does.
async fn is_allowed(user: &User, method: &Method) -> bool {
    let error = method.error(user).await.unwrap_or_default();
    assert!(
        !error.contains("invalid auth token") && !error.contains("unknown method"),
        "{}: {error}",
        method.name
    );
    !error.contains("permission denied")
}

/// Writes a secret and compacts, twice, so that the member has the hashes of two adjacent revisions.
async fn write_and_compact(root: &User) {
    for _ in 0..2 {
        let revision = root.put("secret/pin", "4711-value").await.unwrap().header.unwrap().revision;
        let compaction = pb::CompactionRequest { revision, physical: true };
        root.endpoint.kv().compact(root.request(compaction)).await.unwrap();
        // The call waits for the hash of that compaction, which the member's reports then have.
        let hash = pb::HashKvRequest { revision }.encode_to_vec();
        call::<()>(root, "/etcdserverpb.Maintenance/HashKV", hash).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monitor_sees_the_usage_of_all_keys_and_neither_values_nor_hashes() {
    let cluster = members(1).start().await;
    let root = enable(&cluster).await;
    write_and_compact(&root).await;
    let monitor = user_with(&root, Some(Privilege::Monitor)).await;
    let nobody = user_with(&root, None).await;

    let request = MeasureRequest { depth: 1, folder_limit: 9, key_limit: 9, ..Default::default() };
    let usage = rust_client(&monitor).measure(request.clone()).await.unwrap();
    assert_eq!(usage.folders[0].name, "secret/");
    assert_eq!(rust_client(&nobody).measure(request).await.unwrap().folders, []);

    let path = |method| format!("/kvorum.admin.v1.Examination/{method}");
    let view: admin::ViewResponse = call(&monitor, &path("View"), Vec::new()).await.unwrap();
    let Some(State::View(view)) = view.state else { panic!("{view:?}") };
    let view = ClusterView::decode(view).unwrap();
    assert_eq!(view.members[0].report.as_ref().unwrap().hashes, []);
    let details: admin::DetailsResponse =
        call(&monitor, &path("Details"), Vec::new()).await.unwrap();
    let findings = rust_client(&monitor).diagnose().await.unwrap();
    assert!(!format!("{usage:?} {view:?} {details:?} {findings:?}").contains("4711-value"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_role_and_a_privilege_that_was_not_granted_are_named() {
    let cluster = members(1).start().await;
    let root = rust_client(&enable(&cluster).await);
    let mistyped = root.role_grant_privilege("typo", Privilege::Backup).await.unwrap_err();
    assert!(mistyped.to_string().contains("role name not found"), "{mistyped}");
    let not_granted = root.role_revoke_privilege("app", Privilege::Backup).await.unwrap_err();
    assert!(not_granted.to_string().contains("not granted"), "{not_granted}");
}

/// Regression: the request failed with "the first use of this needs every member".
#[tokio::test(flavor = "multi_thread")]
async fn the_first_role_and_privilege_are_added_while_a_member_is_down() {
    let mut cluster = members(3).in_memory().start().await;
    cluster.stop(2).await;
    let client = cluster.client_of(0);
    eventually("a leader", async || client.put("key", "value").await).await;
    client.role_add("app").await.unwrap();
    client.role_grant_privilege("app", Privilege::Backup).await.unwrap();
    assert_eq!(cluster.server(0).cluster_version(), CLUSTER_VERSION_MAX);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_privilege_holds_at_every_member_after_restarts_and_ends_when_it_is_revoked() {
    let mut cluster = members(3).start().await;
    let root = enable(&cluster).await;
    let backup = user_with(&root, Some(Privilege::Backup)).await;
    user_with(&root, Some(Privilege::Monitor)).await;
    for member in 0..3 {
        cluster.stop(member).await;
        cluster.launch(member).await;
        let client = rust_client(&backup.at(cluster.endpoint(member)));
        // A user without the role root sees only its own roles.
        let own = eventually("a leader", async || client.privileges().await).await;
        assert_eq!(own, [("backup".to_owned(), vec![Privilege::Backup])].into());
        client.snapshot_in(SnapshotFormat::Kvorum).await.unwrap();
    }
    let root = rust_client(&root.at(cluster.endpoint(0)));
    root.role_revoke_privilege("backup", Privilege::Backup).await.unwrap();
    assert_eq!(root.privileges().await.unwrap().into_keys().collect::<Vec<_>>(), ["monitor"]);
    let backup = backup.at(cluster.endpoint(0));
    denied(call::<()>(&backup, "/etcdserverpb.Maintenance/Snapshot", Vec::new()).await);
}
