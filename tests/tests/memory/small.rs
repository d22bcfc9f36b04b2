//! The profile for small boards: what an empty member takes on the disk, and the settings that it starts with.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kvorum_tests::Cluster;

use crate::{MIB, client_of};

/// Disk space of all files below a directory.
fn disk_bytes(dir: &Path) -> u64 {
    let files = walkdir::WalkDir::new(dir).into_iter();
    // The member removes files at any time.
    let files = files.filter_map(|file| file.ok()?.metadata().ok());
    files.filter(|file| file.is_file()).map(|file| file.blocks() * 512).sum()
}

/// Names of the threads of a process that begin with `prefix`.
fn threads(process: u32, prefix: &str) -> Vec<String> {
    let tasks = fs::read_dir(format!("/proc/{process}/task")).expect("it runs").flatten();
    let names = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|name| name.starts_with(prefix)).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn an_empty_member_of_the_small_profile_takes_little_space_and_few_threads() {
    let flags = ["--profile=small", "--heap-quiet-purge=7s"];
    let mut cluster = Cluster::of(1).as_processes().flags(flags).start().await;
    // Counted first, because calls that read the allocator's settings have helper threads of the same name.
    assert_eq!(threads(cluster.process(0).id(), "kvorum-client").len(), 1);
    let client = client_of(&cluster, 0);
    let settings = client.heap_policy().await.unwrap().in_force.expect("every answer has them");
    assert_eq!((settings.policy(), settings.background_threads), ("compact", Some(false)));
    assert_eq!(settings.quiet_purge_ms, Some(7_000), "the flag wins");
    assert_eq!(client.heap_stats(false).await.unwrap().arena_limit, 1);

    let dir = cluster.data_dir(0);
    let used = disk_bytes(dir);
    assert!(used < 20 * MIB, "{used} bytes");
    let log = fs::read_dir(dir.join("member/wal")).expect("the log has a directory").flatten();
    let sizes = log.filter_map(|file| Some(file.metadata().ok()?.len()));
    assert_eq!(sizes.max(), Some(4 * MIB), "the length of a segment");

    // A member may get another profile at any start.
    client.put("key", "value").await.unwrap();
    cluster.stop(0).await;
    cluster.restart(0).await;
    assert_eq!(client.get("key").await.unwrap().expect("it was put").value, "value");
}
