//! `kvorum snapshot salvage` gets the newest state that verifies out of a damaged member, and says what is missing.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use kvorum_testkit::{Cluster, executable};

use super::files::{
    contents, damage_checkpoints, entry_with, flip, reboot, short_segments, store_contents,
    zero_from,
};
use super::starts::member_with_purged_log;

const LEASE: i64 = 7;

fn run_salvage(data_dir: &Path, backup: &Path) -> Output {
    let mut command = Command::new(executable());
    command.args(["snapshot", "salvage"]).args([data_dir, backup]).output().unwrap()
}

/// Salvages a member, checks that its files are unchanged, and restores the backup. Returns the report and the new
/// cluster.
async fn salvage(damaged: &Cluster) -> (String, Cluster) {
    let (dir, before) = (tempfile::tempdir().unwrap(), contents(damaged.data_dir(0)));
    let backup = dir.path().join("salvaged.db");
    let output = run_salvage(damaged.data_dir(0), &backup);
    assert!(output.status.success(), "{output:?}");
    assert!(contents(damaged.data_dir(0)) == before, "the data directory has changed");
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
async fn an_intact_store_makes_up_for_the_end_of_the_log_also_after_a_reboot() {
    let (damaged, hash) = stopped_member().await;
    let (segment, offset) = entry_with(damaged.data_dir(0), "value 7");
    zero_from(&segment, offset);
    reboot(damaged.data_dir(0));
    let (report, restored) = salvage(&damaged).await;
    assert!(report.contains(&format!("is damaged at offset {offset}")), "{report}");
    assert!(report.ends_with("missing    nothing that this member had\n"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await, (hash, 10_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_replayed_from_the_entries_behind_the_damage() {
    let (damaged, hash) = stopped_member().await;
    let (segment, offset) = entry_with(damaged.data_dir(0), "value 1");
    flip(&segment, offset + 50);
    let (report, restored) = salvage(&damaged).await;
    assert!(report.contains("users and roles in unreadable log entries (1)"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await, (hash, 10_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_keys_of_a_store_are_salvaged_without_any_log() {
    let (damaged, hash) = stopped_member().await;
    fs::remove_dir_all(damaged.data_dir(0).join("member/wal")).unwrap();
    let (report, restored) = salvage(&damaged).await;
    assert!(report.contains("the log's end is not known"), "{report}");
    assert!(report.contains("the grants of leases that have keys (1)"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await, (hash, 3600));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_store_the_log_counts_up_to_its_damage() {
    let (damaged, _) = stopped_member().await;
    let (segment, offset) = entry_with(damaged.data_dir(0), "value 7");
    flip(&segment, offset + 50);
    store_contents(damaged.data_dir(0)).keys().for_each(|path| flip(path, 100));
    let (report, restored) = salvage(&damaged).await;
    assert!(report.contains("missing    the writes in log entries "), "{report}");
    assert!(restored.endpoint(0).get("key6").await.unwrap().is_some());
    assert_eq!(restored.endpoint(0).get("key8").await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_come_from_a_checkpoint_whose_blocks_are_damaged() {
    let damaged = member_with_purged_log(true).await;
    damage_checkpoints(damaged.data_dir(0), false);
    let (report, restored) = salvage(&damaged).await;
    assert!(report.contains("a checkpoint cannot be used"), "{report}");
    assert!(report.ends_with("missing    nothing that this member had\n"), "{report}");
    assert_eq!(hash_and_ttl(&restored).await.1, 10_000);
    assert!(restored.endpoint(0).get("key149").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_an_existing_file_and_a_directory_without_a_state_are_refused() {
    let mut cluster = member_with_purged_log(false).await;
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
    damage_checkpoints(&data_dir, true);
    store_contents(&data_dir).keys().for_each(|path| flip(path, 0));
    assert!(refusal(&data_dir, &backup).contains("no store or checkpoint verifies"));
}
