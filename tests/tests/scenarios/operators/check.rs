//! `kvorumctl check datascale`. `check perf` takes a minute, so its result is tested beside its code.

use kvorum_tests::Cluster;

use super::run;

#[tokio::test(flavor = "multi_thread")]
async fn a_check_writes_only_below_a_free_prefix_and_leaves_nothing() {
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("/mine/1", "1").await.unwrap();
    let urls = cluster.client_urls().join(",");
    let check = |flags: &[&str]| {
        run("kvorumctl", &[&["--endpoints", &urls, "check", "datascale"], flags].concat(), &[])
    };
    let expected =
        "Error: prefix \"/mine/\" has keys. Delete with 'kvorumctl del --prefix /mine/' first\n";
    assert_eq!(check(&["--prefix=/mine/"]), (3, String::new(), expected.to_owned()));
    assert_eq!(check(&["--prefix="]).0, 128, "all keys would be deleted");

    let (code, said, errors) = check(&["--auto-compact", "--auto-defrag"]);
    assert_eq!((code, errors.as_str()), (0, ""), "{said}");
    let lines: Vec<&str> = said.lines().collect();
    let [start, compacting, compacted, defragmenting, defragmented, result] = lines[..] else {
        panic!("{said}")
    };
    let load = "[10000 key-value pairs, 1024 bytes per key-value, 50 concurrent clients]";
    assert_eq!(start, format!("Start data scale check for work load {load}."));
    assert!(compacting.starts_with("Compacting with revision 1000"), "{said}");
    assert!(compacted.starts_with("Compacted with revision 1000"), "{said}");
    assert_eq!(defragmenting, format!("Defragmenting \"{urls}\""));
    assert_eq!(defragmented, format!("Defragmented \"{urls}\""));
    assert!(result.starts_with("PASS: Approximate system memory used : "), "{said}");
    assert_eq!(endpoint.get("/mine/1").await.unwrap().as_deref(), Some("1"));
    let status = endpoint.hash_kv(0).await.unwrap();
    assert_eq!(status.compact_revision, status.header.unwrap().revision);
}
