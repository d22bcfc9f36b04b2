//! `kvorumctl du`.

use std::time::Duration;

use kvorum_client::admin::MeasureRequest;
use kvorum_client::{Access, Permission};
use kvorum_tests::{Cluster, eventually};

use super::{cells, control};

async fn fill(cluster: &Cluster) {
    let client = cluster.client();
    for (key, bytes) in
        [("/a/x/1", 94), ("/a/x/1", 194), ("/a/y/1", 44), ("/b/\n", 996), ("/b/gone", 3)]
    {
        client.put(key, vec![b'v'; bytes]).await.unwrap();
    }
    client.delete("/b/gone").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn folders_and_keys_are_listed_the_largest_first() {
    let cluster = Cluster::of(1).in_memory().start().await;
    fill(&cluster).await;
    let expected = [
        "PREFIX KEYS LIVE HISTORY",
        "/b/ 1 1.0 kB 1.0 kB",
        "/a/ 2 250 B 350 B",
        "/a/x/ 1 200 B 300 B",
        "total 3 1.3 kB 1.4 kB",
        "1 more folders: see --limit",
        "",
        "KEY LIVE HISTORY",
        r#""/b/\n" 1.0 kB 1.0 kB"#,
    ];
    assert_eq!(cells(&control(&cluster, 0, "du --limit 3 --keys 1").1), expected);
    cluster.endpoint(0).compact(3).await.unwrap();
    let total =
        r#""total":{"name":"L2Ev","text":"/a/","key_count":2,"live_bytes":250,"history_bytes":50}"#;
    let (code, json, _) = control(&cluster, 0, "du /a/ -w json");
    assert!(code == 0 && json.contains(total), "{json}");
    for line in ["du a b", "du --depth -1", "du --since yesterday"] {
        assert_eq!(control(&cluster, 0, line).0, 128, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn growth_survives_a_restart_and_a_user_sees_only_what_it_may_read() {
    let mut cluster = Cluster::of(1).start().await;
    fill(&cluster).await;
    let client = cluster.client();
    eventually("a sample with all keys", async || {
        cluster.leap(Duration::from_secs(300));
        let request = MeasureRequest { since_unix_seconds: u64::MAX, ..MeasureRequest::default() };
        let total = client.measure(request).await.unwrap().total.unwrap();
        if total.earlier == total.usage { Ok(()) } else { Err(total) }
    })
    .await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    client.put("/a/x/2", "1234").await.unwrap();
    client.put("/new/1", "1").await.unwrap();
    let table = cells(&control(&cluster, 0, "du --since 7d").1);
    for row in ["/a/x/ 2 210 B 310 B +1 +10 B +10 B", "/new/ 1 7 B 7 B +1 +7 B +7 B"] {
        assert!(table.iter().any(|line| line == row), "{table:#?}");
    }

    client.role_add("x").await.unwrap();
    client.role_grant_permission("x", Permission::prefix(Access::Read, "/a/x/")).await.unwrap();
    for (user, role) in [("root", "root"), ("ada", "x")] {
        client.user_add(user, "secret").await.unwrap();
        client.user_grant_role(user, role).await.unwrap();
    }
    client.auth_enable().await.unwrap();
    let (_, table, _) = control(&cluster, 0, "--user ada:secret du --since 7d");
    let expected = [
        "/a/ 2 210 B 310 B - - -",
        "/a/x/ 2 210 B 310 B +1 +10 B +10 B",
        "total 2 210 B 310 B - - -",
    ];
    assert_eq!(cells(&table)[1..4], expected);
    assert!(!table.contains("/b/") && !table.contains("/a/y"), "{table}");
    assert_eq!(control(&cluster, 0, "du").0, 1);
    for line in ["quota list", "quota set /a/ --keys 9", "quota delete /a/", "doctor"] {
        let (_, _, error) = control(&cluster, 0, &format!("--user ada:secret {line}"));
        assert!(error.contains("permission denied"), "{line}: {error}");
    }
}
