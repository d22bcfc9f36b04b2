//! Reads by time, with the Rust client.

use kvorum_client::admin::ChangesRequest;
use kvorum_client::api::etcdserverpb::CompactionRequest;
use kvorum_client::{Access, Client, Config, Credentials, EtcdError, Permission};
use kvorum_tests::Cluster;

use super::{at, changes, put_at, set_clocks, value_at};

#[tokio::test(flavor = "multi_thread")]
async fn all_members_agree_on_times_across_a_leader_change_and_restarts() {
    let mut cluster = Cluster::of(3).start().await;
    put_at(&cluster, 10, "a").await;
    put_at(&cluster, 20, "b").await;
    let old = cluster.leader().await;
    cluster.stop(old).await;
    // The new leader marks its first entry, although the second has not changed.
    put_at(&cluster, 20, "c").await;
    set_clocks(&cluster, 30).await;
    cluster.client_of(cluster.leader().await).delete("k").await.unwrap();
    cluster.restart(old).await;
    put_at(&cluster, 40, "d").await;
    for member in 0..3 {
        cluster.kill(member);
    }
    for member in 0..3 {
        cluster.launch(member).await;
    }

    for member in 0..3 {
        cluster.wait_ready(member).await;
        let client = cluster.client_of(member);
        assert_eq!(changes(&client).await, ["d@40", "-@30", "c@20", "b@20", "a@10"]);
        for (seconds, value) in [
            (9, None),
            (10, Some("a")),
            (19, Some("a")),
            (20, Some("c")),
            (35, None),
            (99, Some("d")),
        ] {
            assert_eq!(value_at(&client, seconds).await.as_deref(), value, "at {seconds}");
        }
    }
    cluster.assert_members_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn history_ends_at_the_last_compaction() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let client = cluster.client();
    put_at(&cluster, 10, "a").await;
    put_at(&cluster, 20, "b").await;
    set_clocks(&cluster, 30).await;
    let revision = client.put("other", "1").await.unwrap().header.unwrap().revision;
    put_at(&cluster, 40, "c").await;
    client.compact(CompactionRequest { revision, physical: true }).await.unwrap();

    assert_eq!(changes(&client).await, ["c@40", "b@20"]);
    assert_eq!(value_at(&client, 30).await.as_deref(), Some("b"));
    assert_eq!(client.revision_at(at(29)).await.unwrap_err().etcd(), Some(EtcdError::Compacted));
    let refusal = async |key: &'static str, max_revision| {
        let request = ChangesRequest { key: key.into(), max_revision, ..Default::default() };
        client.changes(request).await.unwrap_err().etcd()
    };
    assert_eq!(refusal("k", revision - 1).await, Some(EtcdError::Compacted));
    assert_eq!(refusal("k", i64::MAX).await, Some(EtcdError::FutureRev));
    assert_eq!(refusal("", 0).await, Some(EtcdError::EmptyKey));
    assert!(!cluster.data_dir(0).exists(), "a member in memory has no catalog");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_come_in_pages_and_a_namespace_applies() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let client = cluster.client().with_namespace("app/");
    for _ in 0..5 {
        client.put("k", vec![7; 600_000]).await.unwrap();
    }
    let request = ChangesRequest { key: "app/k".into(), ..Default::default() };
    let first = cluster.client().changes(request).await.unwrap();
    assert_eq!((first.changes.len(), first.next_revision), (2, 4));

    let (mut history, mut versions) = (client.history("k"), Vec::new());
    while let Some(change) = history.next().await.unwrap() {
        versions.push(change.version);
    }
    assert_eq!(versions, [5, 4, 3, 2, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_apply_as_to_any_read() {
    let cluster = Cluster::of(1).in_memory().start().await;
    put_at(&cluster, 10, "a").await;
    let open = cluster.client();
    open.put("secret", "1").await.unwrap();
    for (name, permission) in [("root", None), ("ada", Some(Permission::prefix(Access::Read, "k")))]
    {
        open.user_add(name, "password").await.unwrap();
        open.role_add(name).await.unwrap();
        open.user_grant_role(name, name).await.unwrap();
        if let Some(permission) = permission {
            open.role_grant_permission(name, permission).await.unwrap();
        }
    }
    open.auth_enable().await.unwrap();

    let mut config = Config::new(cluster.client_urls());
    config.credentials = Some(Credentials { user: "ada".into(), password: "password".into() });
    let ada = Client::new(config).unwrap();
    assert_eq!(changes(&ada).await, ["a@10"]);
    assert_eq!(value_at(&ada, 10).await.as_deref(), Some("a"));
    let denied = Some(EtcdError::PermissionDenied);
    assert_eq!(ada.history("secret").next().await.unwrap_err().etcd(), denied);
    assert_eq!(ada.get_at("secret", at(10)).await.unwrap_err().etcd(), denied);
    let nobody = Some(EtcdError::UserEmpty);
    assert_eq!(open.history("k").next().await.unwrap_err().etcd(), nobody);
    assert_eq!(open.revision_at(at(10)).await.unwrap_err().etcd(), nobody);
}
