//! `kvorum snapshot salvage` gets the newest state that verifies out of a corrupt member, and says what is missing.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use kvorum_tests::{Cluster, executable};

use super::files::{
    contents, damage_manifests, entry_with, flip, short_segments, state_contents, zero_from,
};
use super::starts::member_with_purged_log;

const LEASE: i64 = 7;

fn run_salvage(data_dir: &Path, backup: &Path) -> Output {
    let mut command = Command::new(executable());
    command.args(["snapshot", "salvage"]).args([data_dir, backup]).output().unwrap()
}

/// Salvages a member, checks that its files are unchanged, and restores the backup. Returns the report and the new
/// cluster.
async fn salvage(corrupt: &Cluster) -> (String, Cluster) {
    let dir = tempfile::tempdir().unwrap();
    let before = contents(corrupt.data_dir(0));
    let backup = dir.path().join("salvaged.db");
    let output = run_salvage(corrupt.data_dir(0), &backup);
    assert!(output.status.success(), "{output:?}");
    assert!(contents(corrupt.data_dir(0)) == before, "the data directory has changed");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "only the backup is left");
    let mut cluster = Cluster::of(1).prepare();
    let (data_dir, url) = (cluster.data_dir(0).display(), cluster.peer_url(0));
    let flags = format!(
        "--name m0 --data-dir {data_dir} --initial-cluster m0={url} --initial-advertise-peer-urls {url}"
    );
    let mut restore = Command::new(executable());
    let restored = restore.args(["snapshot", "restore"]).arg(&backup).args(flags.split(' '));
    let restored = restored.output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    cluster.restart(0).await;
    (String::from_utf8(output.stdout).unwrap(), cluster)
}

/// A stopped member with ten keys, a lease that was granted after the third, and a key of that lease. Returns its hash.
async fn stopped_member() -> (Cluster, u32) {
    let mut cluster = Cluster::of(1).configure(short_segments).start().await;
    let endpoint = cluster.endpoint(0);
    for number in 0..10 {
        endpoint.put(format!("key{number}"), format!("value {number}")).await.unwrap();
        if number == 2 {
            endpoint.grant(LEASE, 10_000).await.unwrap();
            endpoint.put_leased("leased", "has a lease", LEASE).await.unwrap();
        }
    }
    let hash = endpoint.hash_kv(0).await.unwrap().hash;
    cluster.stop(0).await;
    (cluster, hash)
}

async fn hash_and_ttl(cluster: &Cluster) -> (u32, i64) {
    let endpoint = cluster.endpoint(0);
    let lease = endpoint.time_to_live(LEASE).await.unwrap();
    assert_eq!(lease.keys.len(), 1, "{lease:?}");
    (endpoint.hash_kv(0).await.unwrap().hash, lease.granted_ttl)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intact_checkpoint_makes_up_for_the_end_of_the_log() {
    let (corrupt, hash) = stopped_member().await;
    let (segment, offset) = entry_with(corrupt.data_dir(0), "value 7");
    zero_from(&segment, offset);
    let (report, restored) = salvage(&corrupt).await;
    assert!(report.contains(&format!("is corrupt at offset {offset}")), "{report}");
    assert!(report.ends_with("missing    nothing that this member had\n"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await, (hash, 10_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_in_the_log_before_the_checkpoint_costs_nothing() {
    let (corrupt, hash) = stopped_member().await;
    let (segment, offset) = entry_with(corrupt.data_dir(0), "value 1");
    flip(&segment, offset + 50);
    let (report, restored) = salvage(&corrupt).await;
    assert!(report.ends_with("missing    nothing that this member had\n"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await, (hash, 10_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_leases_are_salvaged_without_any_log() {
    let (corrupt, hash) = stopped_member().await;
    fs::remove_dir_all(corrupt.data_dir(0).join("member/wal")).unwrap();
    let (report, restored) = salvage(&corrupt).await;
    assert!(report.contains("the log's end is not known"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await, (hash, 10_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_keep_their_lease_if_its_grant_is_corrupt() {
    let (corrupt, hash) = stopped_member().await;
    fs::remove_dir_all(corrupt.data_dir(0).join("member/wal")).unwrap();
    damage_manifests(corrupt.data_dir(0), false);
    let (report, restored) = salvage(&corrupt).await;
    assert!(report.contains("a checkpoint cannot be used"), "{report}");
    assert!(report.contains("the leases, users and roles of the checkpoint"), "{report}");
    assert!(report.contains("the grants of leases that have keys (1)"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await, (hash, 3600));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_checkpoint_the_log_counts_up_to_its_corruption() {
    let (corrupt, _) = stopped_member().await;
    let (segment, offset) = entry_with(corrupt.data_dir(0), "value 7");
    flip(&segment, offset + 50);
    damage_manifests(corrupt.data_dir(0), true);
    let (report, restored) = salvage(&corrupt).await;
    assert!(report.contains("missing    the writes in log entries "), "{report}");
    assert!(restored.endpoint(0).get("key6").await.unwrap().is_some());
    assert_eq!(restored.endpoint(0).get("key8").await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_record_costs_only_its_value() {
    let (corrupt, _) = stopped_member().await;
    fs::remove_dir_all(corrupt.data_dir(0).join("member/wal")).unwrap();
    let offset_in = |bytes: &[u8]| bytes.windows(7).position(|window| window == b"value 7");
    let mut files = state_contents(corrupt.data_dir(0)).into_iter();
    let (segment, offset) =
        files.find_map(|(path, bytes)| Some((path, offset_in(&bytes)?))).unwrap();
    flip(&segment, offset as u64);
    let (report, restored) = salvage(&corrupt).await;
    assert!(report.contains("the value of key \"key7\" at revision 10: it is empty"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await.1, 10_000);
    for number in 0..10 {
        let expected = if number == 7 { String::new() } else { format!("value {number}") };
        assert_eq!(restored.endpoint(0).get(format!("key{number}")).await.unwrap(), Some(expected));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_an_existing_file_and_a_directory_without_a_state_are_refused() {
    let mut cluster = member_with_purged_log().await;
    let (dir, data_dir) = (tempfile::tempdir().unwrap(), cluster.data_dir(0).to_owned());
    let refusal = |data_dir: &Path, backup: &Path| {
        let output = run_salvage(data_dir, backup);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "no file is left");
        String::from_utf8(output.stderr).unwrap()
    };
    let backup = dir.path().join("salvaged.db");
    assert!(refusal(dir.path(), &backup).contains("is no data directory"));
    assert!(refusal(&data_dir, &data_dir.join("LOCK")).contains("exists: name a new file"));
    cluster.restart(0).await;
    assert!(refusal(&data_dir, &backup).contains("is locked"));
    cluster.stop(0).await;
    damage_manifests(&data_dir, true);
    assert!(refusal(&data_dir, &backup).contains("no checkpoint can be read"));
}
