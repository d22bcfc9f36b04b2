//! The scrubber finds corruption that no client has met: by itself, and for `kvorumctl check disk`.

use std::fs;
use std::time::Duration;

use kvorum_client::metrics::fetch;
use kvorum_tests::{Cluster, eventually};

use super::records::{corrupt, fill, run, value, wait_repaired, without_cache};

/// Runs `check disk` on all members. Returns its exit code and its lines, without endpoints and sizes.
fn check_disk(cluster: &Cluster) -> (i32, Vec<String>) {
    let urls = cluster.client_urls().join(",");
    let (code, said) = run("kvorumctl", &["--endpoints", &urls, "check", "disk"]);
    let shorten = |line: &str| match line.split_once(" checked, ") {
        Some((start, rest)) => format!("{} {rest}", &start[..5]),
        None => line.trim().to_owned(),
    };
    (code, said.lines().map(shorten).collect())
}

/// Waits until a metric of a member has a value.
async fn wait_for_metric(
    cluster: &Cluster,
    member: usize,
    name: &str,
    is_expected: fn(f64) -> bool,
) {
    let (client, url) = (cluster.client(), cluster.client_urls().remove(member));
    eventually(name, async || {
        let value = fetch(&client, &url).await.unwrap().sum(name, &[]).unwrap();
        if is_expected(value) { Ok(()) } else { Err(value) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_disk_repairs_what_a_peer_has_and_names_what_is_lost() {
    let cluster = Cluster::of(3).configure(without_cache).start().await;
    fill(&cluster, 150).await;
    let (intact, advice) = ("PASS: no corrupt record", "Check the disk of this member.");
    assert_eq!(check_disk(&cluster), (0, vec![intact.to_owned(); 3]));

    [3, 140].into_iter().for_each(|number| corrupt(&cluster, 1, &value(number)));
    let (code, lines) = check_disk(&cluster);
    assert_eq!(lines, [intact, "PASS: 2 corrupt records, none is left", advice, intact]);
    assert_eq!(code, 0);
    wait_repaired(&cluster, 1, 2).await;
    wait_for_metric(&cluster, 1, "kvorum_store_mended_records", |count| count == 2.0).await;
    assert_eq!(check_disk(&cluster), (0, vec![intact.to_owned(); 3]));

    (0..3).for_each(|member| corrupt(&cluster, member, &value(7)));
    let lost = [
        "FAIL: 1 corrupt record, 1 not repaired",
        "key \"key/007\" at revision 9: lost, no member has a copy",
        "Overwrite or delete the lost keys and compact, or restore a backup.",
        advice,
    ];
    let (code, lines) = check_disk(&cluster);
    assert_eq!(lines, lost.repeat(3));
    assert_eq!(code, 1);
    wait_for_metric(&cluster, 2, "kvorum_store_lost_records", |count| count == 1.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_disk_finds_a_corrupt_manifest_and_fails_for_a_member_that_is_down() {
    let mut cluster = Cluster::of(1).configure(without_cache).start().await;
    fill(&cluster, 3).await;
    cluster.stop(0).await;
    let url = cluster.client_urls().remove(0);
    let flags = ["--endpoints", &url, "--dial-timeout=200ms", "--command-timeout=200ms"];
    let (code, said) = run("kvorumctl", &[&flags[..], &["check", "disk"]].concat());
    assert!(code == 1 && said.contains(&format!("FAIL: {url}: not checked: ")), "{said}");

    cluster.restart(0).await;
    let files = fs::read_dir(cluster.data_dir(0).join("member/state")).unwrap();
    let paths = files.map(|entry| entry.unwrap().path());
    let manifest =
        paths.filter(|path| path.to_str().unwrap().contains("/manifest-")).max().unwrap();
    let mut bytes = fs::read(&manifest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&manifest, bytes).unwrap();
    let (code, lines) = check_disk(&cluster);
    assert_eq!((code, &*lines[1]), (0, "1 corrupt manifest: the member writes a new checkpoint"));
    eventually("the manifest to be replaced", async || {
        let (_, lines) = check_disk(&cluster);
        if lines == ["PASS: no corrupt record"] { Ok(()) } else { Err(lines) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrubber_finds_corruption_by_itself() {
    let cluster = Cluster::of(1).configure(without_cache).start().await;
    fill(&cluster, 10).await;
    corrupt(&cluster, 0, &value(7));
    wait_for_metric(&cluster, 0, "kvorum_scrub_bytes_total", |bytes| bytes == 0.0).await;
    cluster.leap(Duration::from_secs(11 * 60));
    wait_for_metric(&cluster, 0, "kvorum_scrub_last_timestamp_seconds", |time| time > 0.0).await;
    wait_for_metric(&cluster, 0, "kvorum_store_lost_records", |count| count == 1.0).await;
}
