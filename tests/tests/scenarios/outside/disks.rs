//! Members with full disks: a foreign file takes all free space, and is deleted later.

use std::fs::File;
use std::io::{Write, stderr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kvorum_random::Random;
use kvorum_tests::{Cluster, seed};

use crate::outside::load::Load;
use crate::outside::rounds;

/// The size of the disks. An alarm only ends when twice the space is free that the log and the store need.
const DISK_MIB: u64 = 768;

/// The number of responses between two faults.
const ANSWERS_BETWEEN: u64 = 40;

/// The time for which the disks stay full, in milliseconds.
const FULL: std::ops::Range<u64> = 500..2_000;

/// A small filesystem in memory. It is unmounted when dropped.
struct Filesystem {
    folder: PathBuf,
}

impl Filesystem {
    /// Mounts the filesystem, or returns the reason why this machine does not allow it.
    fn mount(folder: &Path) -> Result<Filesystem, String> {
        std::fs::create_dir_all(folder).map_err(|error| error.to_string())?;
        let size = format!("size={DISK_MIB}m,mode=0700");
        let mut mount = Command::new("mount");
        let mount = mount.args(["-t", "tmpfs", "-o", &size, "kvorum-test"]).arg(folder).output();
        let done = mount.map_err(|error| format!("mount: {error}"))?;
        if !done.status.success() {
            return Err(String::from_utf8_lossy(&done.stderr).trim().to_owned());
        }
        Ok(Filesystem { folder: folder.to_owned() })
    }

    /// Uses up all free space.
    fn fill(&self) {
        let mut file = File::create(self.foreign()).expect("a file can be made");
        let piece = vec![7; 1 << 20];
        while file.write(&piece).is_ok_and(|written| written > 0) {}
    }

    /// Frees the space again.
    fn free(&self) {
        std::fs::remove_file(self.foreign()).expect("the file is there");
    }

    fn foreign(&self) -> PathBuf {
        self.folder.join("foreign")
    }
}

impl Drop for Filesystem {
    fn drop(&mut self) {
        // Detached lazily, because a member may still use the filesystem for a moment.
        let _ = Command::new("umount").arg("-l").arg(&self.folder).status();
    }
}

/// A filesystem for each member. None, and a message, if this machine does not allow it.
fn filesystems(cluster: &Cluster) -> Option<Vec<Filesystem>> {
    let mut all = Vec::new();
    for member in 0..cluster.len() {
        match Filesystem::mount(cluster.data_dir(member)) {
            Ok(filesystem) => all.push(filesystem),
            Err(why) => {
                // The test harness hides the output of `eprintln!` when a test passes.
                let _ = writeln!(stderr(), "skipped: no small filesystems on this machine: {why}");
                return None;
            }
        }
    }
    Some(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_right_answers_while_disks_are_full() {
    let seed = seed();
    let mut random = Random::new(seed);
    let mut cluster = Cluster::of(3).as_processes().flags(["--auto-disarm"]).prepare();
    let Some(filesystems) = filesystems(&cluster) else { return };
    for member in 0..cluster.len() {
        cluster.launch(member).await;
    }
    for member in 0..cluster.len() {
        cluster.wait_ready(member).await;
    }
    let load = Load::start(cluster.endpoints(), seed);
    load.wait_for(ANSWERS_BETWEEN).await;
    for round in 0..rounds() {
        let one = random.in_range(0..cluster.len());
        let full: Vec<&Filesystem> = match round % 2 {
            0 => filesystems.iter().collect(),
            _ => vec![&filesystems[one]],
        };
        full.iter().for_each(|filesystem| filesystem.fill());
        tokio::time::sleep(Duration::from_millis(random.in_range(FULL))).await;
        full.iter().for_each(|filesystem| filesystem.free());
        load.wait_for(ANSWERS_BETWEEN).await;
    }
    load.finish("full disks").await;
    cluster.assert_members_agree().await;
}
