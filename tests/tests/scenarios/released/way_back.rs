//! `kvorum downgrade-layout`. The tests in `upgrade` start the released versions on what it writes.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_testkit::{Cluster, executable};

use super::{
    CONVERTED, OLD_LAYOUT, assert_has_data, assert_users, layout, old_checkpoints, unpacked,
};
use crate::damage::files::{contents, damage_manifests, short_segments};

/// The offset of the format version in the log's identity file.
const FORMAT_VERSION_OFFSET: usize = 8;

/// Runs the command. Returns its report, or its error.
pub(super) fn downgrade(data_dir: &Path, wal_dir: Option<&Path>) -> Result<String, String> {
    let mut command = Command::new(executable());
    command.arg("downgrade-layout").arg(data_dir);
    if let Some(wal_dir) = wal_dir {
        command.arg("--wal-dir").arg(wal_dir);
    }
    let output = command.output().unwrap();
    match output.status.code() {
        Some(0) => Ok(String::from_utf8(output.stdout).unwrap()),
        Some(1) => Err(String::from_utf8(output.stderr).unwrap()),
        _ => panic!("{output:?}"),
    }
}

/// The released versions open a log only if this is 1.
fn format_version(wal_dir: &Path) -> u8 {
    fs::read(wal_dir.join("identity")).unwrap()[FORMAT_VERSION_OFFSET]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_converted_directory_goes_back_and_is_converted_again() {
    let release = OLD_LAYOUT[1];
    let mut cluster = unpacked(release);
    let dir = cluster.data_dir(0).to_owned();
    cluster.restart(0).await;
    cluster.stop(0).await;
    assert_eq!(format_version(&dir.join("member/wal")), 2);

    let report = downgrade(&dir, None).unwrap();
    assert!(report.contains("now has the layout of kvorum 0.1.0 and 0.2.0"), "{report}");
    assert!(report.contains("written    the state after log entry "), "{report}");
    assert_eq!(layout(&dir), ["checkpoint"]);
    assert_eq!(old_checkpoints(&dir).len(), 1);
    assert_eq!(format_version(&dir.join("member/wal")), 1);

    cluster.restart(0).await;
    assert_eq!(cluster.process(0).log().matches(CONVERTED).count(), 2);
    assert_has_data(release, &cluster).await;
    assert_users(release, &cluster).await;
}

/// A running member with one key.
async fn member() -> Cluster {
    let cluster = Cluster::of(1).configure(short_segments).start().await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_run_changes_nothing() {
    let mut cluster = member().await;
    cluster.stop(0).await;
    let dir = cluster.data_dir(0);
    downgrade(dir, None).unwrap();
    let before = contents(dir);
    let report = downgrade(dir, None).unwrap();
    assert!(report.contains("already has the layout"), "{report}");
    assert!(contents(dir) == before, "a file has changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_in_another_directory_has_to_be_named() {
    let mut cluster = member().await;
    cluster.stop(0).await;
    let (dir, elsewhere) = (cluster.data_dir(0), cluster.data_dir(0).with_file_name("log"));
    fs::rename(dir.join("member/wal"), &elsewhere).unwrap();
    let refusal = downgrade(dir, None).unwrap_err();
    assert!(refusal.contains("name the member's --wal-dir"), "{refusal}");
    assert_eq!(layout(dir), ["state"]);
    downgrade(dir, Some(&elsewhere)).unwrap();
    assert_eq!((layout(dir), format_version(&elsewhere)), (vec!["checkpoint".to_owned()], 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_and_another_directory_are_refused() {
    let (cluster, empty) = (member().await, tempfile::tempdir().unwrap());
    let refusal = downgrade(cluster.data_dir(0), None).unwrap_err();
    assert!(refusal.contains("is locked") && refusal.contains("stop the member"), "{refusal}");
    assert_eq!(layout(cluster.data_dir(0)), ["state"]);
    let refusal = downgrade(empty.path(), None).unwrap_err();
    assert!(refusal.contains("is no data directory"), "{refusal}");
    assert!(contents(empty.path()).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_cannot_be_read_is_kept_for_this_version() {
    let cluster = crate::damage::starts::member_with_purged_log().await;
    let dir = cluster.data_dir(0);
    damage_manifests(dir, false);
    let before = contents(dir);
    let refusal = downgrade(dir, None).unwrap_err();
    assert!(refusal.contains("no intact checkpoint"), "{refusal}");
    assert!(contents(dir) == before, "a file has changed");
}
