//! The state of a member as the operator sees it: in `kvorum inspect`, in `/readyz` and in the doctor's findings.

use std::fs;
use std::path::Path;

use kvorum_tests::{Cluster, eventually};
use serde_json::{Value, json};

use super::autopilot::{wait_for_page, wait_for_readyz};
use crate::damage::files::contents;
use crate::operators::{control, run};

/// Runs `kvorum` with a path as its last argument. Returns the exit code and all output.
fn kvorum(line: &str, path: &Path) -> (i32, String) {
    let words: Vec<&str> = line.split(' ').chain(path.to_str()).collect();
    let (code, output, error) = run("kvorum", &words, &[]);
    (code, output + &error)
}

fn inspect(cluster: &Cluster, member: usize) -> Value {
    let (code, output) = kvorum("inspect -w json", cluster.data_dir(member));
    assert_eq!(code, 0, "{output}");
    serde_json::from_str(&output).unwrap()
}

/// The action of the next start with these flags, if the report lists it.
fn next_start<'a>(report: &'a Value, flags: &str) -> Option<&'a str> {
    let mut starts = report["next_start"].as_array().unwrap().iter();
    starts.find(|start| start["flags"] == flags)?["action"].as_str()
}

/// Waits until the doctor's output has a text, and returns that output.
async fn wait_for_doctor(cluster: &Cluster, via: usize, text: &str) -> String {
    eventually(text, async || match control(cluster, via, "doctor") {
        (_, output, _) if output.contains(text) => Ok(output),
        other => Err(other),
    })
    .await
}

/// Three members that all have one key.
async fn cluster_with_key() -> Cluster {
    let cluster = Cluster::of(3).as_processes().start().await;
    eventually("a put", async || cluster.endpoint(0).put("key", "value").await).await;
    cluster.wait_synced().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn inspect_shows_a_stopped_member_and_changes_nothing() {
    let mut cluster = cluster_with_key().await;
    let status = cluster.endpoint(0).status().await.unwrap();
    let header = status.header.unwrap();
    for command in ["inspect", "forget force"] {
        let (code, output) = kvorum(command, cluster.data_dir(0));
        assert!(code == 1 && output.contains("LOCK"), "{output}");
    }
    cluster.kill(0);
    let before = contents(cluster.data_dir(0));
    let report = inspect(&cluster, 0);
    let (_, text) = kvorum("inspect", cluster.data_dir(0));
    assert!(contents(cluster.data_dir(0)) == before, "a file has changed");

    assert_eq!(report["state"], "member");
    assert_eq!(report["cluster_id"], format!("{:x}", header.cluster_id));
    assert_eq!(report["member_id"], format!("{:x}", header.member_id));
    // The status counts entries from 1, as etcd does.
    assert_eq!(report["last_entry"]["index"], status.raft_index - 1);
    assert_eq!(report["voters"].as_array().unwrap().len(), 3);
    assert_eq!(next_start(&report, ""), Some("open"));
    assert_eq!(next_start(&report, "--force-new-cluster"), Some("force"));
    assert!(text.starts_with("state        member\n"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn inspect_finds_a_corrupt_log_and_takes_no_wrong_path_for_an_empty_member() {
    let mut cluster = Cluster::of(1).as_processes().start().await;
    cluster.kill(0);
    let member_dir = cluster.data_dir(0).join("member");
    for wrong in [member_dir.clone(), member_dir.join("wal"), member_dir.join("missing")] {
        let (code, output) = kvorum("inspect", &wrong);
        assert!(code == 1 && output.contains(wrong.to_str().unwrap()), "{output}");
    }
    assert_eq!(kvorum("inspect", cluster.data_dir(0).parent().unwrap()).0, 1);
    let empty = tempfile::tempdir().unwrap();
    assert!(kvorum("inspect", empty.path()).1.starts_with("state        empty\n"));
    assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0);

    fs::write(member_dir.join("wal/identity"), "garbage").unwrap();
    let report = inspect(&cluster, 0);
    assert_eq!(report["state"], "damaged");
    assert_eq!(next_start(&report, ""), Some("exit"));
    assert_eq!(next_start(&report, "--autopilot"), Some("rejoin"));
    let (_, text) = kvorum("inspect", cluster.data_dir(0));
    assert!(text.contains("last entry   unknown\n"), "{text}");
    let (_, text) = kvorum("forget damage", cluster.data_dir(0));
    assert!(text.contains("a corrupt log stays `damaged`"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_waits_for_its_first_quorum_shows_the_same_state_everywhere() {
    let plain = Cluster::of(3).as_processes();
    let autopilot = Cluster::of(3).as_processes().autopilot();
    for (builder, state) in [(plain, "bootstrapping"), (autopilot, "empty")] {
        let mut cluster = builder.prepare();
        cluster.launch(0).await;
        wait_for_page(&cluster, 0, "/readyz", &format!("state {state}: ")).await;
        wait_for_doctor(&cluster, 0, &format!("state {state}: ")).await;
        cluster.kill(0);
        assert_eq!(inspect(&cluster, 0)["state"], state);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_file_outdated_is_corrupt_waits_for_all_voters_and_names_the_file() {
    let mut cluster = cluster_with_key().await;
    (0..3).for_each(|member| cluster.kill(member));
    let file = cluster.data_dir(0).join("member/outdated");
    fs::write(&file, "\0\0\0\0").unwrap();
    let report = inspect(&cluster, 0);
    assert_eq!(report["state"], "outdated");
    assert_eq!(report["damaged_files"], json!([file]));
    cluster.launch(0).await;
    wait_for_page(&cluster, 0, "/readyz", "state outdated: ").await;
    wait_for_doctor(&cluster, 0, "member/outdated is corrupt").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_is_refused_and_says_so_afterwards() {
    let mut cluster = cluster_with_key().await;
    cluster.wipe(0);
    cluster.launch(0).await;
    let has_state = async || match kvorum("inspect", cluster.data_dir(0)) {
        (0, text) if text.starts_with("state        refused: it has lost the log") => Ok(text),
        other => Err(other),
    };
    let text = eventually("the refusal", has_state).await;
    assert!(text.contains("exits again") && !text.contains("bootstraps the cluster"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_files_that_forbid_nothing_stop_no_start_and_are_repaired() {
    let mut cluster = Cluster::of(1).as_processes().start().await;
    cluster.kill(0);
    let dir = cluster.data_dir(0).join("member");
    for name in ["id", "forced-peers", "last-members", "known-urls", "starts", "lifecycle"] {
        fs::write(dir.join(name), "\0\0\0\0").unwrap();
    }
    fs::create_dir(dir.join("joined")).unwrap();
    assert_eq!(inspect(&cluster, 0)["damaged_files"].as_array().unwrap().len(), 7);
    cluster.restart(0).await;
    cluster.kill(0);
    assert_eq!(inspect(&cluster, 0)["damaged_files"], json!([dir.join("joined")]));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_takes_back_a_removal_by_force_and_no_other_removal() {
    let mut cluster = cluster_with_key().await;
    (0..3).for_each(|member| cluster.kill(member));
    let dir = cluster.data_dir(1).to_owned();
    // Version 0.4.0 writes both files.
    fs::write(dir.join("member/removed"), "member 2 was removed from cluster 1 by force\n")
        .unwrap();
    fs::write(dir.join("member/unusable"), "it was removed from the cluster").unwrap();
    assert_eq!(inspect(&cluster, 1)["reason"], "a forced member has removed it");
    assert!(kvorum("forget removal", &dir).1.starts_with("forgot `removal`"));
    assert!(kvorum("forget removal", &dir).1.contains("nothing was changed"));
    assert!(!dir.join("member/unusable").exists());
    cluster.launch(1).await;
    cluster.launch(2).await;
    wait_for_readyz(&cluster, 1).await;

    let removed = cluster.data_dir(0).join("member/removed");
    fs::write(removed, "member 1 was removed from cluster 1\n").unwrap();
    let (code, output) = kvorum("forget removal", cluster.data_dir(0));
    assert!(code == 1 && output.contains("add it as a new member"), "{output}");
    assert_eq!(inspect(&cluster, 0)["state"], "removed");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_does_not_advise_to_start_a_forced_member_after_its_peers_have_restarted() {
    let mut cluster = cluster_with_key().await;
    let forced = format!("{:x}", cluster.id(0).await);
    cluster.stop(0).await;
    cluster.launch_with(0, &["--force-new-cluster"]);
    let records = [1, 2].map(|member| cluster.data_dir(member).join("member/lifecycle"));
    let are_saved = async || records.iter().all(|it| it.exists()).then_some(()).ok_or("not yet");
    eventually("both peers to notice", are_saved).await;
    (0..3).for_each(|member| cluster.kill(member));
    let report = inspect(&cluster, 0);
    assert_eq!(report["state"], "forced");
    assert_eq!(report["voters"], json!([forced]));
    assert!(kvorum("inspect", cluster.data_dir(0)).1.contains("accepts writes alone"));
    assert_eq!(inspect(&cluster, 1)["split_peers"], json!([forced]));
    cluster.launch(1).await;
    cluster.launch(2).await;
    wait_for_readyz(&cluster, 1).await;
    let output = wait_for_doctor(&cluster, 1, "cluster-split on m0").await;
    assert!(!output.contains("start m0"), "{output}");

    // The split brain ends with the removal of the forced member.
    let remove = format!("member remove {forced}");
    eventually("the removal", async || match control(&cluster, 1, &remove) {
        (0, ..) => Ok(()),
        (_, _, error) if error.contains("member not found") => Ok(()),
        failed => Err(failed),
    })
    .await;
    let output = wait_for_doctor(&cluster, 1, "2 members").await;
    assert!(!output.contains("cluster-split"), "{output}");
}
