//! `kvorumctl get --at` and `kvorumctl history`.

use kvorum_tests::Cluster;

use super::{put_at, set_clocks};
use crate::operators::run;

/// Runs kvorumctl two hours east of Greenwich.
fn kvorumctl(cluster: &Cluster, arguments: &[&str]) -> (i32, String, String) {
    let urls = cluster.client_urls().join(",");
    run("kvorumctl", &[&["--endpoints", &urls], arguments].concat(), &[("TZ", "EET-2")])
}

async fn member_with_history() -> Cluster {
    let cluster = Cluster::of(1).start().await;
    put_at(&cluster, 0, "a").await;
    put_at(&cluster, 300, "b\n").await;
    set_clocks(&cluster, 600).await;
    cluster.client().delete("k").await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn get_reads_at_a_time_and_shows_it_with_its_zone() {
    let cluster = member_with_history().await;
    let shown = "At 2020-09-13T14:04:00+02:00: revision 2\n";
    for time in ["2020-09-13 14:04", "2020-09-13T12:04:00Z"] {
        let done = kvorumctl(&cluster, &["get", "", "--prefix", "--at", time]);
        assert_eq!(done, (0, "k\na\n".to_owned(), shown.to_owned()));
    }
    for time in ["10m ago", "10:05"] {
        let (code, said, shown) = kvorumctl(&cluster, &["get", "k", "--at", time]);
        assert_eq!((code, said.as_str()), (0, ""), "{shown}");
        assert!(shown.ends_with("+02:00: revision 4\n"), "{shown}");
    }
    for mistake in [&["--at", "10m", "ago"][..], &["--at="], &["--at", "10:05", "--rev", "2"]] {
        assert_eq!(kvorumctl(&cluster, &[&["get", "k"], mistake].concat()).0, 128, "{mistake:?}");
    }
    let (code, _, error) = kvorumctl(&cluster, &["get", "k", "--at", "2002-09-13"]);
    assert!(code == 1 && error.contains("before the cluster's first write"), "{error}");

    cluster.endpoint(0).compact(3).await.unwrap();
    let refusal = "Error: cannot read at 2020-09-13T14:04:00+02:00: etcdserver: mvcc: required revision has been compacted\n";
    assert_eq!(kvorumctl(&cluster, &["get", "k", "--at", "2020-09-13 14:04"]).2, refusal);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_lists_the_changes_of_a_key() {
    let cluster = member_with_history().await;
    let lines = "2020-09-13T14:10:00+02:00, 4, deleted\n\
                 2020-09-13T14:05:00+02:00, 3, changed, \"b\\n\"\n\
                 2020-09-13T14:00:00+02:00, 2, created, \"a\"\n";
    assert_eq!(kvorumctl(&cluster, &["history", "k"]), (0, lines.to_owned(), String::new()));
    let json = r#"{"changes":[{"revision":3,"time":"2020-09-13T14:05:00+02:00","unix_seconds":1599998700,"change":"changed","version":2,"value":"Ygo="}],"next_revision":2}"#;
    let one = kvorumctl(&cluster, &["history", "k", "--rev=3", "--limit=1", "-w", "json"]);
    assert_eq!(one.1.trim_end(), json);
    assert!(kvorumctl(&cluster, &["history", "k", "-w", "table"]).1.contains("REVISION"));
    assert_eq!(kvorumctl(&cluster, &["history", "never"]), (0, String::new(), String::new()));
    assert_eq!(kvorumctl(&cluster, &["history"]).0, 128);
}
