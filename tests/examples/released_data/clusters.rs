//! Writes the data of whole clusters, from version 0.4.0 on. The README of that release's folder describes the result.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::{Endpoint, eventually, executable};
use tempfile::TempDir;

use crate::sockets::{
    AUTOPILOT, SocketCluster, WITNESS_FOLDER, peer_url, wait_for_release, witness_holder,
};
use crate::{Location, TTL, answers, is_at_least, save};

/// Writes two members with a witness. `m1` was wiped and has joined again. Then it was killed, so `m0` holds the witness.
pub async fn write_witness(folder: &Path) {
    let mut cluster = SocketCluster::new(&["m0", "m1"]);
    let location = cluster.path(WITNESS_FOLDER);
    cluster.launch_with_witness("m0");
    cluster.launch_with_witness("m1");
    let endpoint = cluster.ready("m0").await;
    cluster.wait_for_page("m0", "/metrics", "\nkvorum_witness_has_vote 1").await;
    write_round(&endpoint, "first", 1).await;

    hold_witness(&mut cluster, &endpoint).await;
    fs::remove_dir_all(cluster.path("m1")).expect("the member has data");
    cluster.launch_with_witness("m1");
    cluster.ready("m1").await;
    wait_for_voters(&endpoint, 2).await;
    wait_for_release(&location).await;
    write_round(&endpoint, "rejoined", 2).await;
    save(&location, &folder.join("older-record"));

    let holder = hold_witness(&mut cluster, &endpoint).await;
    write_round(&endpoint, "held", 3).await;
    wait_for_file(&cluster, "m0/member/witness", &format!("{holder:x}")).await;
    write_answers(&endpoint, folder).await;
    stop(&mut cluster, "m0");
    save_folders(&cluster, &["m0", "m1", WITNESS_FOLDER], folder);
}

/// Kills `m1`, and waits until `m0` holds the witness. Returns the id of `m0`.
async fn hold_witness(cluster: &mut SocketCluster, endpoint: &Endpoint) -> u64 {
    cluster.take("m1").kill();
    eventually("a put without m1", async || endpoint.put("alone", "m0").await).await;
    witness_holder(&cluster.path(WITNESS_FOLDER)).await.expect("m0 has acknowledged a put alone")
}

/// Writes a cluster of three that has lost its quorum, and whose member `m0` was forced to form a new cluster.
pub async fn write_forced(folder: &Path) {
    let mut cluster = SocketCluster::new(&["m0", "m1", "m2"]);
    for name in ["m0", "m1", "m2"] {
        cluster.launch(name, &AUTOPILOT);
    }
    write_round(&cluster.ready("m0").await, "first", 1).await;
    for name in ["m1", "m2"] {
        cluster.ready(name).await;
    }
    cluster.take("m1").kill();
    cluster.take("m2").kill();

    // Without a quorum, `m0` cannot add the joining member, which only saves that `m0` has data.
    let listed = format!("--initial-cluster=m0={},m3={}", peer_url("m0"), peer_url("m3"));
    cluster.wait_for_page("m0", "/metrics", "\netcd_server_has_leader 0").await;
    cluster.launch("m3", &[&AUTOPILOT[..], &[&listed]].concat());
    wait_for_file(&cluster, "m3/member/holders", &peer_url("m0")).await;
    cluster.take("m3").kill();

    stop(&mut cluster, "m0");
    cluster.launch("m0", &[&AUTOPILOT[..], &["--force-new-cluster"]].concat());
    let endpoint = cluster.ready("m0").await;
    write_round(&endpoint, "forced", 2).await;
    cluster.launch("m2", &AUTOPILOT);
    cluster.ready("m2").await;
    wait_for_voters(&endpoint, 2).await;

    // With a wrong secret, `m1` learns of its removal but cannot join again, so it keeps its marker files.
    fs::write(cluster.path("wrong-secret"), "not the secret of the cluster").expect("a file");
    cluster.launch("m1", &["--autopilot", "--autopilot-secret-file=wrong-secret"]);
    wait_for_file(&cluster, "m1/member/removed", " by force").await;
    if !is_at_least([0, 5, 0]) {
        wait_for_file(&cluster, "m1/member/unusable", "removed").await;
    }
    cluster.take("m1").kill();

    write_round(&endpoint, "rejoined", 3).await;
    write_answers(&endpoint, folder).await;
    stop(&mut cluster, "m2");
    stop(&mut cluster, "m0");
    save_folders(&cluster, &["m0", "m1", "m2", "m3"], folder);
}

/// Writes a backup location with four clusters: the first, its successor, a copy of the first, and an unrelated one.
pub async fn write_timelines(folder: &Path) {
    let location = Location::new();
    let uploads = location.flags();
    let uploads = uploads.each_ref().map(String::as_str);
    let keys = TempDir::new().expect("a folder");
    let identity = format!("--backup-identity={}", Location::write_identity(keys.path()).display());
    let restore_from = format!("--restore-from={}", location.url());
    let mut cluster = SocketCluster::new(&[]);

    cluster.launch("m0", &[&AUTOPILOT[..], &uploads].concat());
    let first = write_timeline(&mut cluster, "m0", "first", 1, folder).await;

    fs::remove_dir_all(cluster.path("m0")).expect("the member has data");
    let restoring = [&AUTOPILOT[..], &uploads, &[&restore_from, &identity]].concat();
    cluster.launch("m0", &restoring);
    let successor = write_timeline(&mut cluster, "m0", "heir", 2, folder).await;

    let mut restore = Command::new(executable());
    restore.args(["snapshot", "restore", &location.url(), &identity, "--backup-cluster", &first]);
    let restored =
        restore.args(cluster.identity_flags("m1")).current_dir(cluster.path("")).status();
    assert!(restored.expect("kvorum runs").success(), "the copy is not restored");
    cluster.launch("m1", &uploads);
    let copy = write_timeline(&mut cluster, "m1", "copy", 3, folder).await;

    cluster.launch("m2", &uploads);
    let unrelated = write_timeline(&mut cluster, "m2", "unrelated", 4, folder).await;

    // A second leader writes the marker objects `ended` and `began`, and its flag the marker objects `flag`.
    if is_at_least([0, 5, 0]) {
        cluster.launch("m0", &[&restoring[..], &["--backup-cluster", &first]].concat());
        write_timeline(&mut cluster, "m0", "heir", 5, folder).await;
    }

    save(location.0.path(), &folder.join("location"));
    let ids = format!("first {first}\nheir {successor}\ncopy {copy}\nunrelated {unrelated}\n");
    fs::write(folder.join("ids.txt"), ids).expect("the ids are written");
}

/// Writes keys to a cluster of one member, saves its answers as `OWNER.txt`, and stops it. Returns the id of the cluster.
pub async fn write_timeline(
    cluster: &mut SocketCluster,
    member: &str,
    owner: &str,
    lease: i64,
    folder: &Path,
) -> String {
    let endpoint = cluster.ready(member).await;
    // The keys are written after the full backup, so that a restore needs the uploaded changes too.
    let client = kvorum_client::Client::new(kvorum_client::Config::new([endpoint.url()]));
    let client = client.expect("a URL is an endpoint");
    eventually("a full backup", async || client.save_backup().await).await;
    write_round(&endpoint, owner, lease).await;
    let data = answers::data(&endpoint).await.expect("the member answers");
    fs::create_dir_all(folder).expect("the folder is made");
    fs::write(folder.join(format!("{owner}.txt")), data).expect("the answers are written");
    let header = endpoint.status().await.expect("a status").header.expect("a header");
    // A member that stops uploads its last changes.
    stop(cluster, member);
    format!("{:x}", header.cluster_id)
}

/// Sets the key `owner`, and writes a few more keys, a deletion, and a lease with a key.
pub async fn write_round(endpoint: &Endpoint, owner: &str, lease: i64) {
    for key in ["owner", "deleted", &format!("keys/{owner}")] {
        endpoint.put(key.to_owned(), owner.to_owned()).await.expect("a put");
    }
    endpoint.delete("deleted").await.expect("a delete");
    endpoint.grant(lease, TTL).await.expect("a grant");
    endpoint.put_leased(format!("leased/{owner}"), "1", lease).await.expect("a put");
}

async fn wait_for_voters(endpoint: &Endpoint, count: usize) {
    eventually("all members to vote", async || match endpoint.member_list().await {
        Ok(members) if members.len() == count && members.iter().all(|it| !it.is_learner) => Ok(()),
        other => Err(other),
    })
    .await;
}

async fn wait_for_file(cluster: &SocketCluster, name: &str, text: &str) {
    eventually(name, async || match fs::read_to_string(cluster.path(name)) {
        Ok(content) if content.contains(text) => Ok(()),
        other => Err(other),
    })
    .await;
}

pub async fn write_answers(endpoint: &Endpoint, folder: &Path) {
    let data = answers::data(endpoint).await.expect("the member answers");
    let members = answers::cluster(endpoint).await.expect("the member answers");
    fs::create_dir_all(folder).expect("the folder is made");
    fs::write(folder.join("answers.txt"), data).expect("the answers are written");
    fs::write(folder.join("cluster.txt"), members).expect("the answers are written");
}

pub fn stop(cluster: &mut SocketCluster, name: &str) {
    cluster.take(name).terminate();
}

pub fn save_folders(cluster: &SocketCluster, names: &[&str], folder: &Path) {
    for name in names {
        save(&cluster.path(name), &folder.join("data").join(name));
    }
}
