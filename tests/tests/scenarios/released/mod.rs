//! Tests that data of a released version opens completely and can be written to.
//!
//! Each folder holds the data directory and a backup of a member of that commit, and its content as text. The README there
//! says how they were made.

pub mod answers;
mod authentication;
mod forced;
mod full_disk;
mod lifecycle;
mod location;
mod rolling;
pub mod sockets;
mod timelines;
pub mod users;
mod witness;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use kvorum_client::admin::{ChangesRequest, Quota};
use kvorum_disk::{Disk, RealDisk};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint};
use pb::alarm_request::AlarmAction;
use walkdir::WalkDir;

use crate::damage::files::{contents, damage_manifest, flip, state_files};

/// The log lines at the beginning and at the end of a conversion.
pub const CONVERTING: &str = "converting the data directory to segments";
pub const CONVERTED: &str = "converted the data directory";

/// A released version.
#[derive(Clone, Copy)]
pub struct Release {
    commit: &'static str,
    version: [u32; 3],
}

/// The releases whose data directory a start converts.
pub const OLD_LAYOUT: [Release; 2] = [
    Release { commit: "a482b5d", version: [0, 1, 0] },
    Release { commit: "b1dc3ea", version: [0, 2, 0] },
];

/// The releases with segments and manifests. Each has a backup location too.
const SEGMENTS: [Release; 3] = [
    Release { commit: "6f36af9", version: [0, 3, 0] },
    Release { commit: "f286615", version: [0, 4, 0] },
    Release { commit: "a8c712a", version: [0, 5, 0] },
];

/// The releases that also have the data of whole clusters, in the folders `witness`, `forced` and `timelines`.
const CLUSTERS: [Release; 2] = [SEGMENTS[1], SEGMENTS[2]];

/// The releases with the records of the life cycle and of the current timeline. They also have the folders `authentication`,
/// `split-brain` and `attempt`.
const RECORDS: [Release; 1] = [SEGMENTS[2]];

impl Release {
    fn has_users(self) -> bool {
        self.version >= [0, 2, 0]
    }

    fn has_quotas(self) -> bool {
        self.version >= [0, 3, 0]
    }

    fn has_privileges(self) -> bool {
        self.version >= [0, 5, 0]
    }

    /// The files of its backup, the newest last.
    fn backup(self) -> &'static [&'static str] {
        if self.version >= [0, 2, 0] { &["backup.db", "increment.db"] } else { &["backup.db"] }
    }

    fn path(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/scenarios/released")
            .join(self.commit)
            .join(name)
    }

    fn text(self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the answers are there")
    }
}

/// The files of a release's data directory, with the paths that they have in `dir`.
pub fn files(release: Release, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    files_below(&release.path("data"), dir)
}

/// The decompressed files of a folder, with the paths that they have in `dir`.
fn files_below(from: &Path, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = WalkDir::new(from).into_iter().map(|entry| entry.expect("the data is there"));
    let file = |entry: walkdir::DirEntry| {
        let name = entry.path().strip_prefix(from).expect("it is below the folder");
        let packed = fs::read(entry.path()).expect("a file");
        (dir.join(name).with_extension(""), zstd::decode_all(&packed[..]).expect("it is whole"))
    };
    entries.filter(|entry| entry.file_type().is_file()).map(file).collect()
}

/// A process that was never started, with a copy of a release's data directory.
fn unpacked(release: Release) -> Cluster {
    let cluster = Cluster::of(1).as_processes().prepare();
    write_all(files(release, cluster.data_dir(0)));
    cluster
}

pub fn write_all(files: Vec<(PathBuf, Vec<u8>)>) {
    for (path, bytes) in files {
        fs::create_dir_all(path.parent().expect("a file is in a folder")).expect("a folder");
        fs::write(path, bytes).expect("a copy");
    }
}

/// Like [`write_all`], but a file's final zeroes become a hole. They are most of a member's log, and a cluster has several logs.
fn write_sparse(files: Vec<(PathBuf, Vec<u8>)>) {
    const ZEROES: [u8; 4096] = [0; 4096];
    for (path, mut bytes) in files {
        let length = bytes.len() as u64;
        while bytes.ends_with(&ZEROES) {
            bytes.truncate(bytes.len() - ZEROES.len());
        }
        write_all(vec![(path.clone(), bytes)]);
        let file = fs::File::options().write(true).open(path).expect("the file was written");
        file.set_len(length).expect("the file can grow");
    }
}

/// The checkpoints of the old layout, the newest last.
fn old_checkpoints(data_dir: &Path) -> Vec<PathBuf> {
    contents(&data_dir.join("member/checkpoint")).into_keys().collect()
}

/// The names in `member` that belong to either layout of the state.
fn layout(data_dir: &Path) -> Vec<String> {
    let mut names = RealDisk::new().list(&data_dir.join("member")).expect("a data directory");
    let prefixes = ["CURRENT", "checkpoint", "state", "store-"];
    names.retain(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    names
}

async fn end_alarms(endpoint: &Endpoint) {
    let mut maintenance = endpoint.maintenance();
    let standing = maintenance.alarm(pb::AlarmRequest::default()).await.expect("the alarms");
    for pb::AlarmMember { member_id, alarm } in standing.into_inner().alarms {
        let action = AlarmAction::Deactivate.into();
        let request = pb::AlarmRequest { action, member_id, alarm };
        maintenance.alarm(request).await.expect("the alarm ends");
    }
}

/// Writes to the member and restarts it.
async fn go_on(cluster: &mut Cluster) {
    let endpoint = cluster.endpoint(0);
    end_alarms(&endpoint).await;
    let before = endpoint.hash_kv(0).await.expect("a hash").hash_revision;
    endpoint.put("written later", "1").await.expect("a put");
    endpoint.revoke(0x10).await.expect("a revoke");
    let hash = endpoint.hash_kv(0).await.expect("a hash");
    assert_eq!(hash.hash_revision, before + 2, "a put, and the keys of a lease");
    cluster.stop(0).await;
    cluster.restart(0).await;
    let endpoint = cluster.endpoint(0);
    assert_eq!(endpoint.get("written later").await.expect("a read").as_deref(), Some("1"));
    assert_eq!(endpoint.get("leased/a").await.expect("a read"), None);
    assert_eq!(endpoint.hash_kv(0).await.expect("a hash").hash, hash.hash);
}

/// Checks the release's quotas, and that one of them refuses a key.
async fn assert_quotas(release: Release, cluster: &Cluster) {
    if !release.has_quotas() {
        return;
    }
    let quotas = cluster.client().quotas().await.expect("the quotas");
    let quotas: Vec<_> = quotas.into_iter().filter_map(|listed| listed.quota).collect();
    let expected = [
        Quota {
            prefix: "key/".into(),
            key_count_max: None,
            live_bytes_max: Some(1 << 20),
            history_bytes_max: Some(2 << 20),
        },
        Quota { prefix: "limited/".into(), key_count_max: Some(2), ..Quota::default() },
    ];
    assert_eq!(quotas, expected);
    let endpoint = cluster.endpoint(0);
    let refusal = endpoint.put("limited/c", "3").await.expect_err("the prefix has two keys");
    assert!(refusal.message().contains("quota"), "{refusal}");
    endpoint.delete("limited/a").await.expect("a delete");
    endpoint.put("limited/c", "3").await.expect("the prefix has one key");
}

/// Checks that a member with a release's data takes writes, and has its quotas and users.
async fn assert_usable(release: Release, cluster: &mut Cluster) {
    go_on(cluster).await;
    assert_quotas(release, cluster).await;
    assert_users(release, cluster).await;
}

/// Turns authentication on, and checks the release's users.
async fn assert_users(release: Release, cluster: &Cluster) {
    if release.has_users() {
        cluster.client().auth_enable().await.expect("root has its role");
        users::assert_access(release, &cluster.endpoint(0), "password").await;
    }
}

pub async fn assert_has_data(release: Release, cluster: &Cluster) {
    let endpoint = cluster.endpoint(0);
    let (data, members) = (answers::data(&endpoint).await, answers::cluster(&endpoint).await);
    assert_eq!(data.expect("the member answers"), release.text("answers.txt"));
    assert_eq!(members.expect("the member answers"), release.text("cluster.txt"));
}

/// Starts a member on a release's directory after `prepare` has changed it. Returns the log of that start.
async fn assert_converts(release: Release, prepare: impl Fn(&Path)) -> String {
    let mut cluster = unpacked(release);
    prepare(cluster.data_dir(0));
    cluster.restart(0).await;
    let log = cluster.process(0).log();
    for line in [CONVERTING, "origin=the snapshot file", CONVERTED] {
        assert!(log.contains(line), "the log lacks `{line}`:\n{log}");
    }
    assert_eq!(layout(cluster.data_dir(0)), ["state"]);
    assert_has_data(release, &cluster).await;
    assert_usable(release, &mut cluster).await;
    log
}

#[test]
fn every_release_has_its_data_here_and_a_row_in_the_docs() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let listed =
        Command::new(tests.join("operator/upgrade/release")).arg("--list").output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let kept: Vec<&str> = OLD_LAYOUT.iter().chain(&SEGMENTS).map(|it| it.commit).collect();
    assert_eq!(listed.lines().collect::<Vec<_>>(), kept);
    let page = fs::read_to_string(tests.join("../docs/formats/README.md")).unwrap();
    for commit in kept {
        let is_row = |line: &str| line.starts_with("| 0.") && line.contains(commit);
        assert!(page.lines().any(is_row), "the table of releases lacks {commit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_a_release_is_converted() {
    for release in OLD_LAYOUT {
        let log = assert_converts(release, |_| {}).await;
        assert!(!log.contains("cannot use a stored state"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conversion_needs_neither_the_store_nor_the_newest_checkpoint() {
    let damage = |dir: &Path| {
        fs::remove_dir_all(dir.join("member/store-0000000001")).expect("there is a store");
        let newest = old_checkpoints(dir).pop().expect("there are two checkpoints");
        flip(&newest, fs::metadata(&newest).expect("it is there").len() - 40);
    };
    for release in OLD_LAYOUT {
        let log = assert_converts(release, damage).await;
        assert!(log.contains("cannot use a stored state"), "{log}");
    }
}

/// Starts a member on a release's segments after `prepare` has changed the directory. Returns the log of that start.
async fn assert_opens(release: Release, prepare: impl Fn(&Path)) -> String {
    let mut cluster = unpacked(release);
    prepare(cluster.data_dir(0));
    cluster.restart(0).await;
    assert_has_data(release, &cluster).await;
    let changes = cluster
        .client()
        .changes(ChangesRequest { key: "limited/b".into(), ..Default::default() })
        .await;
    let changes = changes.expect("the history of a key").changes;
    assert!(matches!(&changes[..], [put] if put.unix_seconds > 0), "{changes:?}");
    let log = cluster.process(0).log();
    assert!(log.contains("origin=the checkpoint at") && !log.contains(CONVERTING), "{log}");
    assert_usable(release, &mut cluster).await;
    log
}

#[tokio::test(flavor = "multi_thread")]
async fn the_segments_of_a_release_are_opened_as_they_are() {
    for release in SEGMENTS {
        let log = assert_opens(release, |_| {}).await;
        let corruption = ["damaged", "is corrupt", "are corrupt", "a corrupt ", "corrupt record"];
        for line in corruption.into_iter().chain(["cannot use a stored state", "catalog"]) {
            assert!(!log.contains(line), "the log has `{line}`:\n{log}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_a_release_is_applied_to_its_older_manifest() {
    let damage = |dir: &Path| {
        damage_manifest(&state_files(dir, "manifest-").pop().expect("there are two"), false);
    };
    for release in SEGMENTS {
        let log = assert_opens(release, damage).await;
        assert!(log.contains("cannot use a stored state"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_begins_with_a_backup_of_the_release() {
    for release in OLD_LAYOUT.into_iter().chain(SEGMENTS) {
        assert_restores(release).await;
    }
}

async fn assert_restores(release: Release) {
    let mut cluster = Cluster::of(1).as_processes().prepare();
    let mut backup = PathBuf::new();
    for name in release.backup() {
        backup = cluster.data_dir(0).with_file_name(name);
        let packed = fs::read(release.path(&format!("{name}.zst"))).expect("the backup is there");
        fs::write(&backup, zstd::decode_all(&packed[..]).expect("it is whole")).expect("a copy");
    }
    let (data_dir, peer_url) = (cluster.data_dir(0).display(), cluster.peer_url(0));
    let arguments = format!(
        "snapshot restore {} --name m0 --data-dir {data_dir} --initial-cluster m0={peer_url} \
         --initial-advertise-peer-urls {peer_url}",
        backup.display()
    );
    let ended = kvorum_server::command::run(arguments.split(' ').map(Into::into), []);
    assert_eq!(ended, ExitCode::SUCCESS, "{arguments}");
    cluster.restart(0).await;
    let data = answers::data(&cluster.endpoint(0)).await.expect("the member answers");
    assert_eq!(data, release.text("answers.txt"));
    assert_usable(release, &mut cluster).await;
}
