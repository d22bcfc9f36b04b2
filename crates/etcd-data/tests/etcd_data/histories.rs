//! Data directories with a history of members or users (`tests/etcd/compat/histories.py`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_etcd_data::{EtcdData, EtcdMember, is_just_restored};

use crate::{DIR, file, fingerprint};

const SNAPSHOTS: &str = "/etcd/member/snap";
const LOG_DIR: &str = "/etcd/member/wal";

const OF_MEMBERS: [&str; 10] = [
    "3.4.23/churned.stopped",
    "3.4.23/churned.killed",
    "3.4.23/restored.stopped",
    "3.4.23/just-restored.stopped",
    "3.4.23/forced.killed",
    "3.5.1/promoted.stopped",
    "3.5.1/promoted.killed",
    "3.5.1/forced.stopped",
    "3.7.4/churned.killed",
    "3.7.4/bumped.stopped",
];

const OF_USERS: [&str; 4] = [
    "3.4.23/auth-enabled.stopped",
    "3.4.23/auth-used.stopped",
    "3.4.23/auth-used.killed",
    "3.7.4/auth-used.killed",
];

fn fixture_dir(history: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(history)
}

/// A disk with the data directory after a history.
fn unpack(history: &str) -> FaultyDisk {
    let disk = FaultyDisk::new();
    for entry in std::fs::read_dir(fixture_dir(history)).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let Some(name) = name.strip_suffix(".gz") else { continue };
        let dir = Path::new(if name.ends_with(".wal") { LOG_DIR } else { SNAPSHOTS });
        disk.create_dir_all(dir).unwrap();
        disk.set_contents(&dir.join(name), &file(history, name)).unwrap();
    }
    disk
}

fn open(disk: &FaultyDisk) -> EtcdData {
    EtcdData::open(Arc::new(disk.clone()), Path::new(DIR), None).unwrap()
}

/// The answers of the etcd: a line with revision, compaction revision and hash, and one for each member.
fn expected(history: &str) -> Vec<String> {
    let text = std::fs::read_to_string(fixture_dir(history).join("expected")).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// The lines of [`expected`], from the data.
fn found(data: &EtcdData) -> Vec<String> {
    let line = |EtcdMember { id, name, peer_urls, is_learner }: &EtcdMember| {
        let role = if *is_learner { " learner" } else { "" };
        format!("{id:x} {name} {}{role}", peer_urls.join(","))
    };
    let mut lines: Vec<String> = data.members().values().map(line).collect();
    lines.sort_unstable();
    let (revision, compact_revision, hash) = fingerprint(data).unwrap();
    lines.insert(0, format!("{revision} {compact_revision} {hash}"));
    lines
}

/// The snapshot files, oldest first.
fn snapshots(disk: &FaultyDisk) -> Vec<PathBuf> {
    let mut names = disk.list(Path::new(SNAPSHOTS)).unwrap();
    names.retain(|name| name.ends_with(".snap"));
    names.sort_unstable();
    names.iter().map(|name| Path::new(SNAPSHOTS).join(name)).collect()
}

#[test]
fn members_are_those_that_the_etcd_listed() {
    for history in OF_MEMBERS {
        let data = open(&unpack(history));
        assert!(data.members_error().is_none(), "{history}: {:?}", data.members_error());
        assert_eq!(found(&data), expected(history), "{history}");
    }
}

#[test]
fn a_corrupt_snapshot_gives_way_to_an_older_one_or_to_the_whole_log() {
    for history in ["3.4.23/churned.killed", "3.5.1/promoted.killed"] {
        let disk = unpack(history);
        let snapshots = snapshots(&disk);
        assert_eq!(snapshots.len(), 2, "{history}");
        for path in snapshots.iter().rev() {
            let mut content = disk.contents(path).unwrap();
            let middle = content.len() / 2;
            content[middle] ^= 1;
            disk.set_contents(path, &content).unwrap();
            assert_eq!(found(&open(&disk)), expected(history), "{history}: {}", path.display());
        }
    }
}

#[test]
fn keys_are_read_even_if_the_snapshot_cannot_be() {
    let history = "3.4.23/restored.stopped";
    let disk = unpack(history);
    let snapshot = snapshots(&disk).remove(0);
    disk.remove(&snapshot).unwrap();
    disk.create_dir_all(&snapshot).unwrap();
    let data = open(&disk);
    assert!(data.members_error().unwrap().to_string().contains(".snap"));
    assert_eq!(found(&data)[0], expected(history)[0]);
    assert!(data.members().len() > 2, "the database has members from before the restore");
}

#[test]
fn only_a_directory_that_has_not_served_counts_as_just_restored() {
    for history in OF_MEMBERS.into_iter().chain(OF_USERS) {
        let is_restored = history.contains("just-restored") || history.contains("bumped");
        let found = is_just_restored(&unpack(history), Path::new(LOG_DIR)).unwrap();
        assert_eq!(found, is_restored, "{history}");
    }
}

#[test]
fn no_beginning_of_a_bootstrap_counts_as_just_restored() {
    let (disk, path) = (unpack("3.4.23/churned.stopped"), Path::new(LOG_DIR).join(crate::LOG));
    let log = disk.contents(&path).unwrap();
    for bytes in (0..2048).step_by(8) {
        disk.set_contents(&path, &log[..bytes]).unwrap();
        assert!(!is_just_restored(&disk, Path::new(LOG_DIR)).unwrap(), "{bytes} bytes");
    }
}

#[test]
fn requests_of_users_are_applied_if_the_etcd_permitted_them() {
    for history in OF_USERS {
        let data = open(&unpack(history));
        assert_eq!(found(&data), expected(history), "{history}");
        let users: Vec<&str> = data.auth().users().map(|(name, _)| name).collect();
        assert_eq!((data.auth().is_enabled(), users), (true, vec!["ada", "root"]), "{history}");
        let mut ttls: Vec<i64> = data.leases().values().map(|lease| lease.ttl).collect();
        ttls.sort_unstable();
        let expected_ttls = if history.contains("auth-used") { vec![600, 700] } else { vec![] };
        assert_eq!(ttls, expected_ttls, "{history}");
    }
}
