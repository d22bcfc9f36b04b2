//! Tests that data of a released version opens completely and can be written to.
//!
//! Each folder holds the data directory and a backup of a member of that commit, and its content as text. The README there
//! says how they were made.

mod answers;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use kvorum_client::{Client, Config, Credentials};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_testkit::{Cluster, Endpoint};
use pb::alarm_request::AlarmAction;
use walkdir::WalkDir;

/// The offset of the machine's boot id in `CURRENT`.
const BOOT_ID_OFFSET: usize = 24;
const CRC_BYTES: usize = 4;

/// A released version.
#[derive(Clone, Copy)]
struct Release {
    commit: &'static str,
    /// The files of its backup, the newest last.
    backup: &'static [&'static str],
    has_users: bool,
}

const RELEASES: [Release; 2] = [
    Release { commit: "a482b5d", backup: &["backup.db"], has_users: false },
    Release { commit: "b1dc3ea", backup: &["backup.db", "increment.db"], has_users: true },
];

impl Release {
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

/// Decompresses a copy of the data directory to `dir`.
fn unpack(release: Release, dir: &Path) {
    let from = release.path("data");
    for entry in WalkDir::new(&from) {
        let entry = entry.expect("the data is there");
        if entry.file_type().is_file() {
            let name = entry.path().strip_prefix(&from).expect("it is below the folder");
            let to = dir.join(name).with_extension("");
            fs::create_dir_all(to.parent().expect("a file is in a folder")).expect("a folder");
            let packed = fs::read(entry.path()).expect("a file");
            fs::write(to, zstd::decode_all(&packed[..]).expect("it is whole")).expect("a copy");
        }
    }
}

/// Puts this machine's boot id into `CURRENT`. Otherwise the store would be discarded and rebuilt.
fn adopt_store(dir: &Path) {
    let path = dir.join("member/CURRENT");
    let mut bytes = fs::read(&path).expect("the store is named");
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("Linux has one");
    let end = bytes.len() - CRC_BYTES;
    bytes[BOOT_ID_OFFSET..end].copy_from_slice(boot_id.trim().as_bytes());
    let crc = crc32c::crc32c(&bytes[..end]);
    bytes[end..].copy_from_slice(&crc.to_le_bytes());
    fs::write(path, bytes).expect("the store is named");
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

/// Turns authentication on, and checks the password and the permissions of the release's user.
async fn assert_users(release: Release, cluster: &Cluster) {
    if !release.has_users {
        return;
    }
    cluster.client().auth_enable().await.expect("root has its role");
    let client = |password: &str| {
        let mut config = Config::new(cluster.client_urls());
        config.credentials =
            Some(Credentials { user: "reader".to_owned(), password: password.to_owned() });
        Client::new(config)
    };
    let reader = client("password").expect("a client");
    assert!(reader.get("key/00").await.expect("it may read there").is_some());
    reader.get("txn/outer").await.expect_err("it may read nothing else");
    client("wrong").expect("a client").get("key/00").await.expect_err("the password is wrong");
}

async fn assert_opens(release: Release, origin: &str, prepare: impl Fn(&Path)) {
    let mut cluster = Cluster::of(1).as_processes().prepare();
    unpack(release, cluster.data_dir(0));
    prepare(cluster.data_dir(0));
    cluster.restart(0).await;
    let log = cluster.process(0).log();
    assert!(log.contains(origin), "the state has another origin than {origin}:\n{log}");
    let endpoint = cluster.endpoint(0);
    let (data, members) = (answers::data(&endpoint).await, answers::cluster(&endpoint).await);
    assert_eq!(data.expect("the member answers"), release.text("answers.txt"));
    assert_eq!(members.expect("the member answers"), release.text("cluster.txt"));
    go_on(&mut cluster).await;
    assert_users(release, &cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_goes_on_with_the_store_of_the_release() {
    for release in RELEASES {
        assert_opens(release, "origin=the store", adopt_store).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_rebuilds_the_state_from_checkpoint_and_log_of_the_release() {
    let forget_store = |dir: &Path| {
        fs::remove_file(dir.join("member/CURRENT")).expect("the store is named");
    };
    for release in RELEASES {
        assert_opens(release, "origin=the checkpoint", forget_store).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_begins_with_a_backup_of_the_release() {
    for release in RELEASES {
        assert_restores(release).await;
    }
}

async fn assert_restores(release: Release) {
    let mut cluster = Cluster::of(1).as_processes().prepare();
    let mut backup = PathBuf::new();
    for name in release.backup {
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
    go_on(&mut cluster).await;
    assert_users(release, &cluster).await;
}
