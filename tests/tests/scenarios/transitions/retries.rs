//! A start that is refused or killed leaves nothing that makes a later start skip a check.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_disk::RealDisk;
use kvorum_tests::{Cluster, eventually};

use crate::damage::files::contents;

const END_TIME_MAX: Duration = Duration::from_secs(60);
const NEW: &str = "--initial-cluster-state=new";
const EXISTING: &str = "--initial-cluster-state=existing";

/// The files of a data directory.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Every combination of the flags for bootstrap or join, import and force.
fn all_flags() -> Vec<Vec<&'static str>> {
    let mut all = vec![vec![NEW], vec![EXISTING]];
    for flag in ["--import-etcd-data", "--force-new-cluster"] {
        all.extend(all.clone().into_iter().map(|flags| [flags, vec![flag]].concat()));
    }
    all
}

fn put_in_place(dir: &Path, files: &Files) {
    fs::remove_dir_all(dir).unwrap();
    fs::create_dir(dir).unwrap();
    for (path, bytes) in files {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

/// Starts a member with these flags, and kills it once it has created its log.
async fn start_and_kill(cluster: &mut Cluster, member: usize, flags: &[&str]) {
    cluster.launch_with(member, flags);
    let endpoint = cluster.endpoint(member);
    eventually("the member to run", async || endpoint.status().await).await;
    cluster.kill(member);
}

/// Each start is tried on each set of files that any sequence of starts can leave.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_is_refused_with_any_flags_after_any_other_start() {
    let mut cluster = Cluster::of(3).as_processes().flags(["--profile=small"]).start().await;
    cluster.endpoint(2).put("key", "value").await.unwrap();
    cluster.stop(2).await;
    let dir = cluster.data_dir(2).to_owned();
    let wal = dir.join("member/wal");
    let mut without_log = contents(&dir);
    without_log.retain(|path, _| !path.starts_with(&wal));

    put_in_place(&dir, &Files::new());
    [0, 1].into_iter().for_each(|peer| cluster.pause(peer));
    start_and_kill(&mut cluster, 2, &[NEW]).await;
    [0, 1].into_iter().for_each(|peer| cluster.resume(peer));
    let killed = contents(&dir);
    // Version 0.2.0 leaves no record of starts.
    let mut of_older_version = killed.clone();
    of_older_version.remove(&dir.join("member/starts")).expect("it has drawn an id");

    let mut waiting = vec![Files::new(), without_log, killed, of_older_version];
    let mut tried = BTreeSet::new();
    while let Some(files) = waiting.pop() {
        let names: Vec<PathBuf> = files.keys().cloned().collect();
        if !tried.insert(names.clone()) {
            continue;
        }
        for flags in all_flags() {
            put_in_place(&dir, &files);
            cluster.launch_with(2, &flags);
            let ended = cluster.process(2).wait(END_TIME_MAX);
            let log = cluster.process(2).last_log_lines();
            assert_eq!(ended.code(), Some(1), "{flags:?} on {names:?}\n{log}");
            assert!(
                kvorum_wal::is_unused(&RealDisk::default(), &wal).unwrap(),
                "{flags:?} on {names:?}\n{log}"
            );
            cluster.kill(2);
            waiting.push(contents(&dir));
        }
    }
    assert!(cluster.client().get("key").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_member_joins_after_starts_with_the_wrong_flags() {
    let mut cluster = Cluster::of(1).as_processes().start().await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    let added = cluster.announce_member(false).await;
    start_and_kill(&mut cluster, added, &[NEW]).await;
    start_and_kill(&mut cluster, added, &[NEW, "--force-new-cluster"]).await;
    cluster.restart(added).await;
    assert_eq!(cluster.endpoint(added).get("key").await.unwrap().as_deref(), Some("value"));

    // From now on the flags do not count.
    cluster.kill(added);
    cluster.launch_with(added, &[NEW]);
    cluster.wait_ready(added).await;
    cluster.assert_members_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_member_takes_the_flags_of_its_last_attempt() {
    let mut cluster = Cluster::of(3).as_processes().prepare();
    start_and_kill(&mut cluster, 0, &["--initial-cluster-token=mistyped"]).await;
    for member in [0, 1] {
        cluster.launch(member).await;
    }
    cluster.wait_ready(0).await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
}
