//! An operator tests a location, and stops, moves and retires the witness of two members.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::{Cluster, eventually, executable};
use kvorum_types::ClusterId;
use kvorum_witness::{Record, WitnessId};
use tempfile::TempDir;

use super::outages::doctor_says;

const HEALTHY: &str = "witness: votes, checked by every voter in the last";

fn url(folder: &Path) -> String {
    format!("file://{}", folder.display())
}

/// Runs `kvorum`. Returns its exit code, and all that it has printed.
fn kvorum(arguments: &[&str]) -> (i32, String) {
    let output = Command::new(executable()).args(arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

/// Starts two members, and waits until their witness is healthy. Returns the name of its record too.
async fn start(location: &Path) -> (Cluster, String) {
    let flags = [format!("--witness-url={}", url(location))];
    let cluster = Cluster::of(2).as_processes().flags(flags).start().await;
    doctor_says(&cluster.client_urls(), &[], &[HEALTHY]).await;
    let name = free_witness(location).await;
    (cluster, name)
}

/// Waits until the location has a witness that nobody holds, and returns its name.
async fn free_witness(location: &Path) -> String {
    eventually("a free witness", async || {
        let (_, shown) = kvorum(&["witness", "show", &url(location)]);
        let name = shown.lines().find_map(|line| Some(line.split_once(": not held")?.0.to_owned()));
        name.ok_or(shown)
    })
    .await
}

/// The index of the last log entry of a stopped member.
fn last_index(data_dir: &Path) -> u64 {
    let (_, json) = kvorum(&["inspect", &data_dir.display().to_string(), "-w", "json"]);
    let inspection: serde_json::Value = serde_json::from_str(&json).unwrap();
    inspection["last_entry"]["index"].as_u64().unwrap()
}

/// Restarts both members at once, so that they look at the location now.
async fn restart_both(cluster: &mut Cluster, flags: &[&str]) {
    for member in 0..2 {
        cluster.stop(member).await;
    }
    (0..2).for_each(|member| cluster.launch_with(member, flags));
}

#[test]
fn a_folder_passes_its_check_and_is_empty_afterwards_and_a_missing_one_fails() {
    let folder = TempDir::new().unwrap();
    let (code, lines) = kvorum(&["location", "check", &url(folder.path())]);
    assert_eq!(
        (code, lines.lines().filter(|it| it.starts_with("ok ")).count()),
        (0, 12),
        "{lines}"
    );
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);

    let missing = folder.path().join("unmounted");
    let (code, lines) = kvorum(&["location", "check", &url(&missing)]);
    assert_eq!(code, 1, "{lines}");
    assert_eq!(lines.lines().filter(|it| it.starts_with("FAILED")).count(), 2, "{lines}");
    assert!(!missing.exists());
}

#[test]
fn the_record_of_an_interrupted_enrolment_is_shown_as_never_used() {
    let location = TempDir::new().unwrap();
    let name = WitnessId(2).name(ClusterId(1));
    let first = Record { counter: 1, ..Record::default() };
    fs::write(location.path().join(format!("{name}.{}", first.encode())), "").unwrap();
    let (code, shown) = kvorum(&["witness", "show", &url(location.path())]);
    assert!(
        code == 0 && shown.starts_with(&format!("{name}: not held, and never used")),
        "{shown}"
    );
}

/// Runs `start_and_stop` until the two members that it has stopped have logs of the same length, and returns that run's result.
///
/// A busy machine may cause an election, whose first entry the remaining member then commits alone. That member rightly keeps its hold,
/// so such a run says nothing about an idle cluster.
async fn stopped_while_idle<T>(start_and_stop: impl AsyncFn() -> (Cluster, T)) -> (Cluster, T) {
    const RUNS_MAX: usize = 10;
    for _ in 0..RUNS_MAX {
        let (cluster, result) = start_and_stop().await;
        if last_index(cluster.data_dir(0)) == last_index(cluster.data_dir(1)) {
            return (cluster, result);
        }
    }
    panic!("in each of {RUNS_MAX} runs, the member that stopped last had written an entry alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_member_of_an_idle_cluster_that_was_stopped_starts_alone() {
    for stops_leader_first in [false, true] {
        let (mut cluster, (location, first)) = stopped_while_idle(async || {
            let location = TempDir::new().unwrap();
            let (mut cluster, _) = start(location.path()).await;
            let leader = cluster.wait_leader().await;
            let first = if stops_leader_first { leader } else { 1 - leader };
            cluster.stop(first).await;
            doctor_says(&cluster.client_urls()[1 - first..][..1], &[], &["witness: held by"]).await;
            cluster.stop(1 - first).await;
            (cluster, (location, first))
        })
        .await;
        let (_, shown) = kvorum(&["witness", "show", &url(location.path())]);
        assert!(shown.contains("not held"), "{shown}");
        cluster.restart(first).await;
        eventually("a put", async || cluster.endpoint(first).put("key", "value").await).await;
    }
}

/// Regression: during its last upload, a member won an election with the witness, and remained the holder of an idle cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_stops_leaves_the_witness_before_its_last_upload() {
    let (_, log) = stopped_while_idle(async || {
        let [location, backups] = [(); 2].map(|()| TempDir::new().unwrap());
        let backup_folder = backups.path().join("share");
        fs::create_dir(&backup_folder).unwrap();
        let flags = [
            format!("--witness-url={}", url(location.path())),
            format!("--backup-url={}", url(&backup_folder)),
        ];
        let mut cluster = Cluster::of(2).as_processes().flags(flags).start().await;
        doctor_says(&cluster.client_urls(), &[], &[HEALTHY]).await;
        // A last upload that fails leaves a line in the log.
        fs::rename(&backup_folder, backups.path().join("unmounted")).unwrap();
        let holder = cluster.wait_leader().await;
        eventually("a put", async || cluster.endpoint(holder).put("key", "value").await).await;
        eventually("a read", async || cluster.endpoint(1 - holder).get("key").await).await;
        cluster.stop(1 - holder).await;
        doctor_says(&cluster.client_urls()[holder..][..1], &[], &["witness: held by"]).await;
        assert!(cluster.process(holder).terminate().0.success());
        let log = cluster.process(holder).log();
        (cluster, log)
    })
    .await;
    let (before_upload, _) = log.rsplit_once("cannot upload the last changes").expect(&log);
    assert!(before_upload.contains("the others lack no entry"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_location_keeps_its_vote_until_the_operator_retires_the_witness() {
    let location = TempDir::new().unwrap();
    let url = url(location.path());
    let (mut cluster, name) = start(location.path()).await;
    for member in 0..2 {
        cluster.stop(member).await;
    }
    fs::remove_dir_all(location.path()).unwrap();
    fs::create_dir(location.path()).unwrap();
    (0..2).for_each(|member| cluster.launch_with(member, &[]));
    let advice = format!("kvorum witness retire URL {name} --record-is-lost");
    doctor_says(&cluster.client_urls(), &[], &["mount the witness's share", &advice]).await;

    let (code, refusal) = kvorum(&["witness", "retire", &url, &name]);
    assert!(code == 1 && refusal.contains("no trace of that witness"), "{refusal}");
    let retired = kvorum(&["witness", "retire", &url, &name, "--record-is-lost"]);
    assert_eq!(retired, (0, format!("{name}: retired\n")));
    doctor_says(&cluster.client_urls(), &[], &[HEALTHY]).await;
    assert_ne!(free_witness(location.path()).await, name);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_url_moves_the_witness_and_the_old_record_is_retired_by_its_cluster() {
    let [old, new] = [(); 2].map(|()| TempDir::new().unwrap());
    let (mut cluster, name) = start(old.path()).await;
    restart_both(&mut cluster, &[&format!("--witness-url={}", url(new.path()))]).await;
    doctor_says(&cluster.client_urls(), &[], &[HEALTHY]).await;
    assert_ne!(free_witness(new.path()).await, name);

    let cluster_id = name.split('-').nth(1).unwrap();
    let retire = |witness| kvorum(&["witness", "retire", &url(old.path()), witness]);
    assert_eq!(retire(cluster_id).0, 0);
    assert_eq!(retire(&name).0, 0);
    let (code, text) = retire(cluster_id);
    assert!(code == 1 && text.contains("were retired before"), "{text}");
    let (_, shown) = kvorum(&["witness", "show", &url(old.path())]);
    assert_eq!(shown, format!("{name}: retired\n"));
}
