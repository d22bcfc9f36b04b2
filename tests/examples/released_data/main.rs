//! Writes a data directory and a backup with the executable of a release, for `tests/tests/scenarios/released` to open.
//!
//! Usage: `released_data FOLDER [KVORUMCTL]`, as root, with `KVORUM_TEST_EXECUTABLE` set to the release's `kvorum`. With the
//! release's `kvorumctl` the data has users, and the backup an increment; version 0.1.0 has neither. From 0.3.0
//! on the data also has quotas and compressed records, and the member uploads it to an encrypted location. Each file is
//! compressed separately. `answers.txt` has the release's answers about the data, and `cluster.txt` those about the
//! cluster. The member's data directory is on a small filesystem in memory: a member writes a checkpoint whenever its
//! disk becomes full, so that a few keys are enough for several checkpoints.
//!
//! From 0.4.0 on it also writes the data of whole [`clusters`]. Their members run in a folder of their own, so
//! `KVORUM_TEST_EXECUTABLE` must be an absolute path. From 0.5.0 on the roles have privileges, and there are also clusters with
//! [`authentication`], and members with a record of their [`lifecycle`].

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_client::admin::{SetRequest, Settings};
use kvorum_client::{Client, Config};
use kvorum_disk::{Disk, RealDisk};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint, eventually, executable};
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction;
use pb::request_op::Request;
use walkdir::WalkDir;

#[path = "../../tests/scenarios/released/answers.rs"]
mod answers;
mod authentication;
mod clusters;
mod lifecycle;
#[path = "../../tests/scenarios/released/sockets.rs"]
mod sockets;

/// Size of the filesystem in MiB, and the space left on it when it counts as full: more than a checkpoint needs, and
/// less than two segments of the log.
const DISK_MIB: u64 = 512;
const LEFT_MIB: u64 = 64;

/// The highest normal compression level of zstd.
const COMPRESSION_LEVEL: i32 = 19;

/// TTL in seconds, longer than any test runs.
const TTL: i64 = 1_000_000_000;

/// A key of `age` for tests only, and its public key.
const SECRET_KEY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const PUBLIC_KEY: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

#[tokio::main]
async fn main() {
    let folder = PathBuf::from(std::env::args_os().nth(1).expect("the folder to write to"));
    write_member(&folder).await;
    if is_at_least([0, 4, 0]) {
        clusters::write_witness(&folder.join("witness")).await;
        clusters::write_forced(&folder.join("forced")).await;
        clusters::write_timelines(&folder.join("timelines")).await;
    }
    if is_at_least([0, 5, 0]) {
        authentication::write(&folder.join("authentication")).await;
        lifecycle::write_split_brain(&folder.join("split-brain")).await;
        lifecycle::write_attempt(&folder.join("attempt")).await;
    }
}

/// Writes the data directory, the backups and the answers of a cluster of one member.
async fn write_member(folder: &Path) {
    // Makes the member write a checkpoint of leases, which is a separate command in the log.
    let mut flags = vec!["--lease-checkpoint-interval=1s".to_owned()];
    let location = is_at_least([0, 3, 0]).then(Location::new);
    flags.extend(location.iter().flat_map(Location::flags));
    let mut cluster = Cluster::of(1).as_processes().flags(flags).prepare();
    let disk = SmallDisk::mount(cluster.data_dir(0));
    cluster.restart(0).await;
    let endpoint = cluster.endpoint(0);

    let kvorumctl = Kvorumctl::at(&endpoint);
    let backups = cluster.data_dir(0).with_extension("backups");
    if let (Some(kvorumctl), Some(_)) = (&kvorumctl, &location) {
        kvorumctl.run("quota set limited/ --keys 2");
        write_documents(&endpoint).await;
    }
    write_keys(&endpoint, "a").await;
    kvorumctl.iter().for_each(Kvorumctl::add_users);
    write_leases(&endpoint).await;
    change_members(&mut cluster).await;
    // Only version 0.1.0 raises an alarm for a full disk.
    write_checkpoints(&endpoint, &disk, kvorumctl.is_none()).await;
    if let Some(kvorumctl) = &kvorumctl {
        fs::create_dir(&backups).expect("the folder is made");
        kvorumctl.run(&format!("snapshot save {}/backup.db", backups.display()));
        write_keys(&endpoint, "e").await;
        kvorumctl.change_users();
    }
    // A member remembers the hash from before its last compaction until it stops.
    cluster.stop(0).await;
    cluster.restart(0).await;
    let endpoint = cluster.endpoint(0);
    if let (Some(kvorumctl), Some(location)) = (&kvorumctl, &location) {
        let observer = cluster.add_observer().await;
        cluster.remove_member(observer).await;
        kvorumctl.run("quota set key/ --bytes 1MiB --history-bytes 2MiB");
        endpoint.put("limited/a", "1").await.expect("a put");
        location.wait_for_last_write(&endpoint).await;
    }
    leave_standing(&cluster, &endpoint).await;

    let data = answers::data(&endpoint).await.expect("the member answers");
    let members = answers::cluster(&endpoint).await.expect("the member answers");
    match &kvorumctl {
        Some(kvorumctl) => {
            kvorumctl.run(&format!(
                "snapshot save --since {0}/backup.db {0}/increment.db",
                backups.display()
            ));
            save(&backups, folder);
        }
        None => compress(&back_up(&endpoint).await, &folder.join("backup.db.zst")),
    }
    cluster.stop(0).await;
    save(cluster.data_dir(0), &folder.join("data"));
    // A running member merges and deletes objects, so the location is copied only now.
    if let Some(location) = &location {
        save(location.0.path(), &folder.join("location"));
        Location::write_identity(folder);
    }
    fs::write(folder.join("answers.txt"), data).expect("the answers are written");
    fs::write(folder.join("cluster.txt"), members).expect("the answers are written");
}

/// Runs the release's server executable, and returns its output.
fn kvorum(arguments: &[&str]) -> String {
    let output = Command::new(executable()).args(arguments).output().expect("kvorum runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// True if the release has this version or a later one. 0.2.0 calls itself 0.1.0.
fn is_at_least(version: [u32; 3]) -> bool {
    let output = kvorum(&["--version"]);
    let reported = output.lines().find_map(|line| line.strip_prefix("kvorum Version: "));
    let numbers = reported.expect("kvorum reports its version").split('.');
    numbers.map(|number| number.parse::<u32>().expect("a version has numbers")).ge(version)
}

/// A folder for encrypted, continuous backups.
struct Location(tempfile::TempDir);

impl Location {
    fn new() -> Location {
        Location(tempfile::tempdir().expect("a folder"))
    }

    fn url(&self) -> String {
        format!("file://{}", self.0.path().display())
    }

    fn flags(&self) -> [String; 3] {
        [
            format!("--backup-url={}", self.url()),
            format!("--backup-recipients={PUBLIC_KEY}"),
            "--backup-interval=200ms".to_owned(),
        ]
    }

    /// Makes the last write, and waits until it is uploaded.
    async fn wait_for_last_write(&self, endpoint: &Endpoint) {
        let put = endpoint.put("limited/b", "2").await.expect("a put");
        let revision = put.header.map_or(0, |header| header.revision);
        eventually("the last revision in the location", async || {
            let listed = kvorum(&["snapshot", "list", &self.url(), "-w", "json"]);
            let spans: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap_or_default();
            spans.iter().any(|span| span["to"]["revision"] == revision).then_some(()).ok_or(listed)
        })
        .await;
    }

    /// Writes the secret key into `folder`, and returns the path of the file.
    fn write_identity(folder: &Path) -> PathBuf {
        let path = folder.join("identity.txt");
        fs::write(&path, format!("{SECRET_KEY}\n")).expect("the key is written");
        path
    }
}

/// The release's command-line client, and its endpoint.
struct Kvorumctl(PathBuf, String);

impl Kvorumctl {
    /// None if the command line names no client.
    fn at(endpoint: &Endpoint) -> Option<Kvorumctl> {
        std::env::args_os().nth(2).map(|path| Kvorumctl(path.into(), endpoint.url().to_owned()))
    }

    fn run(&self, words: &str) {
        let ended =
            Command::new(&self.0).args(["--endpoints", &self.1]).args(words.split(' ')).status();
        assert!(ended.expect("kvorumctl runs").success(), "{words}");
    }

    /// Adds root, and a role that may read the keys below `key/`. From 0.5.0 on, also adds `cron` with two privileges.
    /// Authentication stays off.
    fn add_users(&self) {
        self.run("user add root:secret");
        self.run("user grant-role root root");
        self.run("role add readers");
        self.run("role grant-permission readers read key/ --prefix");
        if is_at_least([0, 5, 0]) {
            self.run("role add nightly");
            self.run("role grant-privilege nightly backup");
            self.run("role grant-privilege nightly maintain");
            self.run("user add cron:nightly");
            self.run("user grant-role cron nightly");
        }
    }

    /// Adds `reader`. From 0.5.0 on, also grants a privilege and revokes another one.
    fn change_users(&self) {
        self.run("user add reader:password");
        self.run("user grant-role reader readers");
        if is_at_least([0, 5, 0]) {
            self.run("role grant-privilege readers monitor");
            self.run("role revoke-privilege nightly maintain");
        }
    }
}

/// A filesystem in memory. Unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(folder: &Path) -> SmallDisk {
        fs::create_dir_all(folder).expect("the folder can be made");
        let size = format!("size={DISK_MIB}m,mode=0700");
        let mut mount = Command::new("mount");
        let mounted = mount.args(["-t", "tmpfs", "-o", &size, "kvorum-test"]).arg(folder).status();
        assert!(mounted.expect("mount runs").success(), "only root may mount a filesystem");
        SmallDisk(folder.to_owned())
    }

    fn make_read_only(&self) {
        let remounted = Command::new("mount").args(["-o", "remount,ro"]).arg(&self.0).status();
        assert!(remounted.expect("mount runs").success(), "a file is still open for writing");
    }

    /// Fills the disk. The free space is enough for a checkpoint, but not for the log.
    fn fill(&self) {
        let free = RealDisk::new().available_bytes(&self.0).expect("the disk says it") >> 20;
        let mut file = File::create(self.foreign()).expect("a file can be made");
        for _ in LEFT_MIB..free {
            file.write_all(&[7; 1 << 20]).expect("there is room");
        }
    }

    fn free(&self) {
        fs::remove_file(self.foreign()).expect("the file is there");
    }

    fn foreign(&self) -> PathBuf {
        self.0.join("foreign")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Fills the disk three times, so that the member writes checkpoints, and writes keys in between.
async fn write_checkpoints(endpoint: &Endpoint, disk: &SmallDisk, raises_alarm: bool) {
    let mut checkpoints = Vec::new();
    for round in ["b", "c", "d"] {
        disk.fill();
        if raises_alarm {
            wait_for_alarm(endpoint).await;
        }
        checkpoints = wait_for_checkpoint(&disk.0, &checkpoints).await;
        disk.free();
        end_alarms(endpoint).await;
        write_keys(endpoint, round).await;
    }
}

/// Writes enough similar values for the store to train a dictionary, so that it compresses the last one.
async fn write_documents(endpoint: &Endpoint) {
    for number in 0..1200 {
        let items = (0..24).map(|item| format!(r#"{{"name":"item-{item}","state":"running"}}"#));
        let items = items.collect::<Vec<_>>().join(",");
        let document = format!(r#"{{"generation":{number},"items":[{items}]}}"#);
        endpoint.put("document", document).await.expect("a put");
    }
}

/// Writes puts, changes and deletes, and a nested transaction, and compacts the older half.
async fn write_keys(endpoint: &Endpoint, round: &str) {
    for number in 0..24 {
        let key = format!("key/{:02}", number % 9);
        endpoint.put(key, format!("{round}{number}")).await.expect("a put");
    }
    endpoint.delete("key/03").await.expect("a delete");
    let put = |key: &str| {
        Request::RequestPut(pb::PutRequest {
            key: format!("txn/{key}").into_bytes().into(),
            value: round.as_bytes().to_vec().into(),
            ..Default::default()
        })
    };
    let delete = Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: "key/05".into(),
        range_end: "key/07".into(),
        ..Default::default()
    });
    let inner = txn([put("inner"), delete]);
    let outer = txn([put("outer"), Request::RequestTxn(inner)]);
    let answer = endpoint.txn(outer).await.expect("a transaction");
    let revision = answer.header.map_or(0, |header| header.revision);
    endpoint.compact(revision - 13).await.expect("a compaction");
}

fn txn<const N: usize>(requests: [Request; N]) -> pb::TxnRequest {
    let success = requests.map(|request| pb::RequestOp { request: Some(request) }).to_vec();
    pb::TxnRequest { success, ..Default::default() }
}

/// Creates a lease with keys, one without, one that is revoked, and one that expires.
async fn write_leases(endpoint: &Endpoint) {
    for id in [0x10, 0x11, 0x12] {
        endpoint.grant(id, TTL).await.expect("a grant");
    }
    endpoint.grant(0x13, 1).await.expect("a grant");
    for (key, lease) in [("a", 0x10), ("b", 0x10), ("revoked", 0x12), ("ended", 0x13)] {
        endpoint.put_leased(format!("leased/{key}"), key, lease).await.expect("a put");
    }
    endpoint.revoke(0x12).await.expect("a revoke");
    eventually("a lease to end", async || match endpoint.get("leased/ended").await {
        Ok(None) => Ok(()),
        other => Err(other),
    })
    .await;
}

/// Adds a learner, promotes it, moves it, and removes it.
async fn change_members(cluster: &mut Cluster) {
    let endpoint = cluster.endpoint(0);
    let other = cluster.announce_member(true).await;
    cluster.launch(other).await;
    let id = cluster.id(other).await;
    eventually("the learner to be promoted", async || endpoint.member_promote(id).await).await;
    cluster.wait_ready(other).await;
    endpoint.put("with two members", "1").await.expect("a put");
    cluster.move_member(other).await;
    cluster.remove_member(other).await;
}

async fn alarms(endpoint: &Endpoint) -> Vec<pb::AlarmMember> {
    let asked = endpoint.maintenance().alarm(pb::AlarmRequest::default()).await;
    asked.expect("the member answers").into_inner().alarms
}

async fn wait_for_alarm(endpoint: &Endpoint) {
    eventually("an alarm", async || match alarms(endpoint).await.as_slice() {
        [] => Err("none"),
        _ => Ok(()),
    })
    .await;
}

/// Disarms all alarms repeatedly, since the member may raise one again until it notices the free space.
async fn end_alarms(endpoint: &Endpoint) {
    eventually("writes to be taken again", async || {
        for alarm in alarms(endpoint).await {
            change_alarm(endpoint, alarm.member_id, AlarmAction::Deactivate).await;
        }
        endpoint.put("room", "there is").await
    })
    .await;
}

async fn change_alarm(endpoint: &Endpoint, member_id: u64, action: AlarmAction) {
    let alarm = pb::AlarmType::Nospace.into();
    let request = pb::AlarmRequest { action: action.into(), member_id, alarm };
    endpoint.maintenance().alarm(request).await.expect("the alarm changes");
}

/// Waits until there is a newer checkpoint than before.
async fn wait_for_checkpoint(data_dir: &Path, before: &[String]) -> Vec<String> {
    eventually("a checkpoint", async || {
        let list = |dir: &str| RealDisk::new().list(&data_dir.join(dir)).unwrap_or_default();
        let mut found = [list("member/checkpoint"), list("member/state")].concat();
        let is_manifest = |name: &str| name.starts_with("manifest-") && !name.contains('.');
        found.retain(|name| name.ends_with(".ckpt") || is_manifest(name));
        if found.last() > before.last() { Ok(found) } else { Err(found) }
    })
    .await
}

/// Leaves a downgrade, settings of the allocator and an alarm active in the released data.
async fn leave_standing(cluster: &Cluster, endpoint: &Endpoint) {
    let action = DowngradeAction::Enable.into();
    let request = pb::DowngradeRequest { action, version: "3.6".to_owned() };
    endpoint.maintenance().downgrade(request).await.expect("a downgrade begins");
    let client = Client::new(Config::new(cluster.client_urls())).expect("a URL is an endpoint");
    let settings = Settings { quiet_purge_ms: Some(5000), ..Settings::default() };
    let request = SetRequest { settings: Some(settings), arena: None, persist: true };
    client.heap_set(request).await.expect("the settings are kept");
    let status = endpoint.status().await.expect("the member answers");
    let id = status.header.map_or(0, |header| header.member_id);
    change_alarm(endpoint, id, AlarmAction::Activate).await;
}

async fn back_up(endpoint: &Endpoint) -> Vec<u8> {
    let mut request = tonic::Request::new(pb::SnapshotRequest {});
    let format = "kvorum".parse().expect("a valid header value");
    request.metadata_mut().insert("kvorum-snapshot-format", format);
    let asked = endpoint.maintenance().snapshot(request).await;
    let (mut stream, mut bytes) = (asked.expect("a backup begins").into_inner(), Vec::new());
    while let Some(message) = stream.message().await.expect("the backup goes on") {
        bytes.extend_from_slice(&message.blob);
    }
    bytes
}

fn compress(bytes: &[u8], to: &Path) {
    fs::create_dir_all(to.parent().expect("a file is in a folder")).expect("the folder is made");
    let bytes = zstd::encode_all(bytes, COMPRESSION_LEVEL).expect("it can be compressed");
    fs::write(to, bytes).expect("the file is written");
}

/// Compresses each file separately, and keeps the names of files and folders.
fn save(from: &Path, to: &Path) {
    for entry in WalkDir::new(from).sort_by_file_name() {
        let entry = entry.expect("the folder can be read");
        if entry.file_type().is_file() {
            let name = entry.path().strip_prefix(from).expect("it is below the folder");
            let bytes = fs::read(entry.path()).expect("the file can be read");
            compress(&bytes, &to.join(format!("{}.zst", name.display())));
        }
    }
}
