//! Members whose log is not where their flags say, and directories that hold the files of others.

use std::fs;
use std::path::Path;

use kvorum_disk::RealDisk;
use kvorum_tests::{Cluster, WAIT_MAX, eventually};

use super::autopilot::wait_for_page;
use super::bootstraps::{assert_has_key, remove, running_id, wait_for_vote};

fn wal_flag(dir: &Path) -> String {
    format!("--wal-dir={}", dir.display())
}

/// Starts member 0, which has to end with this text.
fn assert_refused(cluster: &mut Cluster, flags: &[&str], text: &str) {
    cluster.launch_with(0, flags);
    assert_eq!(cluster.process(0).wait(WAIT_MAX).code(), Some(1));
    let log = cluster.process(0).log();
    assert!(log.lines().last().unwrap().contains(text), "{flags:?}: {log}");
    cluster.kill(0);
}

/// The members are killed before their first checkpoint, so the log is all that they have.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_left_behind_is_named_and_serves_again_once_it_is_moved() {
    for builder in [Cluster::of(2), Cluster::of(2).autopilot()] {
        let mut cluster = builder.as_processes().start().await;
        eventually("a write", async || cluster.endpoint(0).put("key", "value").await).await;
        let data_dir = cluster.data_dir(0).to_owned();
        let default = data_dir.join("member/wal");
        let mut previous = default.clone();
        for next in [data_dir.with_extension("a"), data_dir.with_extension("b"), default.clone()] {
            let flag = wal_flag(&next);
            let flags = if next == default { vec![] } else { vec![&*flag] };
            cluster.kill(0);
            assert_refused(&mut cluster, &flags, &format!("log is in {}", previous.display()));
            fs::rename(&previous, &next).unwrap();
            cluster.launch_with(0, &flags);
            assert_has_key(&cluster, 0).await;
            previous = next;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_without_the_volumes_of_their_logs_begin_no_empty_cluster() {
    for has_autopilot in [false, true] {
        let builder = Cluster::of(2).as_processes();
        let mut cluster = if has_autopilot { builder.autopilot() } else { builder }.prepare();
        let logs = [0, 1].map(|member| cluster.data_dir(member).with_extension("wal"));
        let flags = logs.each_ref().map(|log| wal_flag(log));
        (0..2).for_each(|member| cluster.launch_with(member, &[&flags[member]]));
        eventually("a write", async || cluster.endpoint(0).put("key", "value").await).await;
        (0..2).for_each(|member| cluster.kill(member));
        logs.iter().for_each(|log| fs::rename(log, log.with_extension("volume")).unwrap());
        if has_autopilot {
            (0..2).for_each(|member| cluster.launch_with(member, &[&flags[member]]));
            for member in 0..2 {
                wait_for_page(&cluster, member, "/readyz", "there is no log here").await;
            }
            (0..2).for_each(|member| cluster.kill(member));
        } else {
            assert_refused(&mut cluster, &[&flags[0]], "there is no log here");
        }
        logs.iter().for_each(|log| fs::rename(log.with_extension("volume"), log).unwrap());
        (0..2).for_each(|member| cluster.launch_with(member, &[&flags[member]]));
        assert_has_key(&cluster, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_joins_again_leaves_the_files_of_others_and_knows_all_its_own() {
    let mut cluster = Cluster::of(2).as_processes().autopilot().prepare();
    let data_dir = cluster.data_dir(1).to_owned();
    let log = data_dir.with_extension("wal");
    let dirs = [log.clone(), log.with_added_extension("old")];
    let dirs = dirs.into_iter().chain(["member", "member.old"].map(|name| data_dir.join(name)));
    let foreign: Vec<_> = dirs.map(|dir| dir.join("other-program")).collect();
    for dir in &foreign {
        fs::create_dir_all(dir).and_then(|()| fs::write(dir.join("file"), "")).unwrap();
    }
    cluster.launch(0).await;
    cluster.launch_with(1, &[&wal_flag(&log)]);
    eventually("a write", async || cluster.endpoint(0).put("key", "value").await).await;
    let id = running_id(&cluster, 1).await;
    remove(&cluster, id, 0).await;
    wait_for_vote(&cluster, 1, id).await;
    assert_has_key(&cluster, 1).await;
    cluster.stop(1).await;
    assert!(log.join("kvorum.old/identity").exists());

    let disk = RealDisk::new();
    for dir in [log.join("kvorum.old"), log.clone()] {
        kvorum_consensus::remove_log_files(&disk, &dir).unwrap();
    }
    for name in ["member", "member.old"] {
        kvorum_consensus::remove_member_files(&disk, &data_dir.join(name)).unwrap();
    }
    for dir in &foreign {
        let left = fs::read_dir(dir.parent().unwrap()).unwrap().flatten();
        assert_eq!(left.map(|entry| entry.path()).collect::<Vec<_>>(), std::slice::from_ref(dir));
        assert!(dir.join("file").exists());
    }
}
