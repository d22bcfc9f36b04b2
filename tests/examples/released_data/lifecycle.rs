//! Writes members whose file `lifecycle` records a split brain, or the attempt of a restore, from version 0.5.0 on.

use std::fs;
use std::path::Path;

use kvorum_tests::eventually;
use tempfile::TempDir;

use crate::clusters::{save_folders, stop, write_round, write_timeline};
use crate::sockets::{AUTOPILOT, SocketCluster};
use crate::{Location, SmallDisk, save};

const MEMBERS: [&str; 3] = ["m0", "m1", "m2"];

/// Writes `m1` of a cluster of three without autopilot, after it has met the forced member `m0`.
pub async fn write_split_brain(folder: &Path) {
    let mut cluster = SocketCluster::new(&MEMBERS);
    for name in MEMBERS {
        cluster.launch(name, &[]);
    }
    let endpoint = cluster.ready("m0").await;
    write_round(&endpoint, "first", 1).await;
    let header = endpoint.status().await.expect("a status").header.expect("a header");
    stop(&mut cluster, "m0");
    cluster.launch("m0", &["--force-new-cluster"]);
    wait_for_record(&cluster, "m1").await;
    for name in MEMBERS {
        cluster.take(name).kill();
    }
    save_folders(&cluster, &["m1"], folder);
    let forced = format!("{:x}\n", header.member_id);
    fs::write(folder.join("forced.txt"), forced).expect("the id is written");
}

/// Writes three members that were killed during an automatic restore, and their backup location.
pub async fn write_attempt(folder: &Path) {
    let location = Location::new();
    let disk = SmallDisk::mount(location.0.path());
    let uploads = location.flags();
    let uploads = uploads.each_ref().map(String::as_str);
    let mut lost = SocketCluster::new(&[]);
    lost.launch("m0", &uploads);
    write_timeline(&mut lost, "m0", "lost", 1, folder).await;
    save(location.0.path(), &folder.join("location"));

    // The attempt cannot end, because the first member cannot make its timeline current.
    disk.make_read_only();
    let keys = TempDir::new().expect("a folder");
    let identity = format!("--backup-identity={}", Location::write_identity(keys.path()).display());
    let restore_from = format!("--restore-from={}", location.url());
    let mut cluster = SocketCluster::new(&MEMBERS);
    for name in MEMBERS {
        cluster.launch(name, &[&AUTOPILOT[..], &uploads, &[&restore_from, &identity]].concat());
    }
    for name in MEMBERS {
        wait_for_record(&cluster, name).await;
        cluster.wait_for_page(name, "/metrics", "\netcd_server_has_leader 1").await;
    }
    for name in MEMBERS {
        cluster.take(name).kill();
    }
    save_folders(&cluster, &MEMBERS, folder);
}

async fn wait_for_record(cluster: &SocketCluster, name: &str) {
    let record = cluster.path(name).join("member/lifecycle");
    eventually("the record of the life cycle", async || record.metadata()).await;
}
