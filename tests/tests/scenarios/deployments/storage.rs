//! A member proves its storage: directories that vanish, do not last, are open to all, or are closed to it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kvorum_client::{Client, Config};
use kvorum_tests::{Cluster, Process, WAIT_MAX, eventually};

use crate::cluster::autopilot::wait_for_page;
use crate::deployments::node::Node;
use crate::operators::doctor::finding;
use crate::operators::{control, run};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Starts a member through the words of `place`, with its data in `data` of the node, and with further variables.
fn start(node: &mut Node, place: &[&str], variables: &[&str]) -> (Process, Client) {
    let mut words: Vec<String> = place.iter().map(|word| (*word).to_owned()).collect();
    words.extend(["env".to_owned(), "KVORUM_ALLOW_VOLATILE_DATA=".to_owned()]);
    words.extend(node.adapted("addresses.env").lines().map(str::to_owned));
    words.extend(variables.iter().map(|variable| (*variable).to_owned()));
    let flags = [format!("--data-dir={}", node.path("data").display())];
    let endpoint = format!("127.0.0.1:{}", node.port("localhost:2379"));
    let client = Client::new(Config::new([endpoint])).unwrap();
    (Process::start_under(&words, flags, &node.path("log")), client)
}

/// Starts a member in a mount namespace, after a shell command that gets the data directory as `$0`.
fn start_after_mount(node: &mut Node, command: &str, variables: &[&str]) -> (Process, Client) {
    let dir = node.path("data");
    fs::create_dir_all(&dir).unwrap();
    let script = format!("{command} && exec \"$@\"");
    let place =
        ["unshare", "--mount", "--map-root-user", "sh", "-c", &script, dir.to_str().unwrap()];
    start(node, &place, variables)
}

/// Starts a member that backs up to `backups` of the node. Also returns the folder of its timeline, as soon as that exists.
async fn start_with_backups(node: &mut Node) -> (Process, Client, PathBuf) {
    let location = node.path("backups");
    fs::create_dir_all(&location).unwrap();
    let url = format!("KVORUM_BACKUP_URL=file://{}", location.display());
    // In a user namespace, modes hold for root too.
    let (process, client) =
        start(node, &["unshare", "--user"], &[&url, "KVORUM_BACKUP_INTERVAL=100ms"]);
    let folder = eventually("the cluster's folder", async || {
        let mut paths = location.read_dir().unwrap().flatten().map(|it| it.path());
        paths.find(|it| it.is_dir()).ok_or("none")
    })
    .await;
    (process, client, folder)
}

/// Waits for a finding, and returns its evidence.
async fn evidence(client: &Client, kind: &str) -> String {
    eventually(kind, async || {
        let findings = client.diagnose().await.map_err(|error| error.to_string())?.findings;
        let found = findings.iter().find(|finding| finding.kind == kind);
        found.map(|finding| finding.evidence.clone()).ok_or_else(|| format!("{findings:?}"))
    })
    .await
}

/// Regression: the member went on acknowledging writes into deleted files.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_directory_is_deleted_acknowledges_nothing_and_can_still_be_backed_up() {
    for deleted in ["", "member/wal"] {
        let mut cluster = Cluster::of(1).as_processes().start().await;
        let client = cluster.client();
        client.put("key", "value").await.unwrap();
        let dir = cluster.data_dir(0).to_owned();
        // A checkpoint may add a file meanwhile.
        eventually("the deletion", async || fs::remove_dir_all(dir.join(deleted))).await;
        finding(&cluster, 0, "data-dir-gone", async || {}).await;

        let impatient = client.with_timeout(Duration::from_secs(2));
        assert!(impatient.put("lost", "value").await.is_err());
        assert!(impatient.delete("other").await.is_err());
        assert_eq!(client.get("key").await.unwrap().unwrap().value, "value");
        let saved = tempfile::tempdir().unwrap();
        let file = saved.path().join("rescued.db").display().to_string();
        assert_eq!(control(&cluster, 0, &format!("snapshot save {file}")).0, 0);
        let (code, status, error) =
            run("kvorum", &["snapshot", "status", &file, "-w", "json"], &[]);
        assert!(code == 0 && status.contains("\"revision\":2"), "{status}{error}");
        assert!(!dir.join(deleted).exists(), "{}", cluster.process(0).log());
        for page in ["/readyz", "/health"] {
            wait_for_page(&cluster, 0, page, "was deleted or moved").await;
        }
        wait_for_page(&cluster, 0, "/livez", "ok").await;
    }
}

/// Regression: only the name of the log's identity was watched, so the member went on acknowledging writes that a restart lost.
#[tokio::test(flavor = "multi_thread")]
async fn deleted_segments_a_log_replaced_by_its_copy_and_a_moved_state_are_noticed() {
    for command in ["rm wal/*.wal", "cp -a wal copy; mv wal old && mv copy wal", "mv state old"] {
        let cluster = Cluster::of(1).as_processes().start().await;
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).current_dir(cluster.data_dir(0).join("member"));
        assert!(shell.status().unwrap().success());
        finding(&cluster, 0, "data-dir-gone", async || {}).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_goes_on_without_a_leader_whose_directory_is_moved_and_takes_it_back_afterwards()
{
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let leader = cluster.leader().await;
    let other = cluster.client_of((leader + 1) % 3);
    let dir = cluster.data_dir(leader).to_owned();
    fs::rename(&dir, dir.with_extension("moved")).unwrap();
    finding(&cluster, leader, "data-dir-gone", async || {}).await;
    eventually("a write", async || other.put("key", "value").await).await;

    cluster.kill(leader);
    fs::rename(dir.with_extension("moved"), &dir).unwrap();
    cluster.restart(leader).await;
    let client = cluster.client_of(leader);
    let found = eventually("a read", async || client.get("key").await).await;
    assert_eq!(found.unwrap().value, "value");
}

/// Regression: the lock file lay beside the directory, where the user of a service cannot write.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_beside_the_directory_of_the_log() {
    let mut node = Node::new();
    let (disks, wal_dir) = (node.path("disks"), node.path("disks/wal"));
    fs::create_dir_all(wal_dir.join("lost+found")).unwrap();
    let _running = start(&mut node, &[], &[&format!("ETCD_WAL_DIR={}", wal_dir.display())]);
    node.write_and_read("localhost:2379", None).await;
    assert_eq!(disks.read_dir().unwrap().count(), 1);

    let (mut second, _) =
        start(&mut Node::new(), &[], &[&format!("ETCD_WAL_DIR={}", wal_dir.display())]);
    assert!(!second.wait(WAIT_MAX).success(), "two members use one log");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs namespaces and /proc")]
async fn the_doctor_reports_data_on_tmpfs_and_a_lack_of_inodes() {
    let mut node = Node::new();
    let mount = "mount -t tmpfs -o nr_inodes=2000 tmpfs \"$0\" && (cd \"$0\" && touch $(seq 1920))";
    let (_process, client) = start_after_mount(&mut node, mount, &[]);
    assert!(evidence(&client, "data-volatile").await.contains("tmpfs"));
    assert!(evidence(&client, "inodes-exhausted").await.contains("of 2000 inodes"));
}

/// Regression: `systemctl restart` emptied the store.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs namespaces and /proc")]
async fn data_in_the_private_tmp_of_its_own_service_is_refused_and_in_that_of_another_reported() {
    let mount = |unit: &str| {
        let private = format!("\"$0\"/../systemd-private-1f-{unit}.service-Ab/tmp");
        format!("mkdir -p {private} && mount --bind {private} \"$0\"")
    };
    let mut node = Node::new();
    let (mut process, _) = start_after_mount(&mut node, &mount("kvorum"), &[]);
    assert!(!process.wait(WAIT_MAX).success());
    assert!(process.log().contains("PrivateTmp"), "{}", process.log());
    let (_process, client) = start_after_mount(&mut node, &mount("builds"), &[]);
    assert!(evidence(&client, "data-volatile").await.contains("PrivateTmp"));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs namespaces and /proc")]
async fn a_start_that_the_sandbox_of_a_unit_prevents_says_so() {
    let mut node = Node::new();
    let protect = "mount --bind \"$0\" \"$0\" && mount -o remount,bind,ro \"$0\"";
    let (mut process, _) = start_after_mount(&mut node, protect, &["INVOCATION_ID=1f"]);
    assert!(!process.wait(WAIT_MAX).success());
    assert!(process.log().contains("ProtectSystem"), "{}", process.log());
}

/// Regression: backups stopped when such a member became the leader, and nothing had warned of that.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs namespaces")]
async fn a_member_that_cannot_write_to_the_folder_of_its_backups_is_reported_until_it_can() {
    let mut node = Node::new();
    let (_process, client, folder) = start_with_backups(&mut node).await;
    set_mode(&folder, 0o500);
    assert!(evidence(&client, "backup-no-access").await.contains("Permission denied"));
    set_mode(&folder, 0o700);
    eventually("the end of the finding", async || {
        let findings = client.diagnose().await.unwrap().findings;
        findings.into_iter().find(|it| it.kind == "backup-no-access").map_or(Ok(()), Err)
    })
    .await;
}

/// Regression: the check took the folder's name from the uploader, which names none while it cannot open its timeline.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs namespaces")]
async fn a_member_that_starts_without_access_to_the_folder_of_its_backups_is_reported() {
    let mut node = Node::new();
    let (process, _, folder) = start_with_backups(&mut node).await;
    process.kill();
    // As if the service had another user now, who may only read the folder, or not even that.
    for mode in [0o500, 0o000] {
        set_mode(&folder, mode);
        let (process, client, _) = start_with_backups(&mut node).await;
        assert!(evidence(&client, "backup-no-access").await.contains("Permission denied"));
        process.kill();
    }
    set_mode(&folder, 0o700);
}

/// Regression: the check tried every folder with the cluster's id, also those that a forced cluster has left for good.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs namespaces")]
async fn a_closed_folder_that_the_cluster_does_not_continue_is_not_reported() {
    let mut node = Node::new();
    let (process, _, folder) = start_with_backups(&mut node).await;
    process.kill();
    let name = folder.file_name().unwrap().to_str().unwrap();
    let (cluster, _) = name.split_once('-').unwrap();
    let others = (1..=9).map(|it| folder.with_file_name(format!("{cluster}-{it}00000000")));
    let others: Vec<PathBuf> = others.collect();
    others.iter().for_each(|other| fs::create_dir(other).unwrap());
    // With its own folder closed, the uploader never names a timeline, and the check has to choose one.
    others.iter().chain([&folder]).for_each(|closed| set_mode(closed, 0o500));
    let (_process, client, _) = start_with_backups(&mut node).await;
    let evidence = evidence(&client, "backup-no-access").await;
    set_mode(&folder, 0o700);
    assert!(evidence.contains(name), "{evidence}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_reports_data_and_backups_that_every_user_can_read() {
    // The temporary directory of a user may be closed to the others.
    let open = tempfile::tempdir_in("/tmp").unwrap();
    let (wal_dir, backups) = (open.path().join("wal"), open.path().join("backups"));
    let earlier = backups.join("earlier");
    for (dir, file) in [(&wal_dir, "copy"), (&earlier, "full-1")] {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join(file), "keys").unwrap();
        set_mode(&dir.join(file), 0o644);
    }
    [open.path(), &wal_dir, &backups, &earlier].iter().for_each(|dir| set_mode(dir, 0o755));
    let variables = [
        format!("KVORUM_WAL_DIR={}", wal_dir.display()),
        format!("KVORUM_BACKUP_URL=file://{}", backups.display()),
    ];
    let mut node = Node::new();
    let (_process, client) = start(&mut node, &[], &[&variables[0], &variables[1]]);
    assert!(evidence(&client, "data-readable-by-all").await.ends_with("wal/copy"));
    assert!(evidence(&client, "backup-readable-by-all").await.ends_with("earlier/full-1"));
}
