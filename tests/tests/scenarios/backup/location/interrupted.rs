//! Restores by hand that are killed, and repeated.

use std::path::Path;
use std::process::Command;

use kvorum_tests::{Cluster, eventually, executable};

use super::Folder;
use crate::backup::saved::restore;

#[tokio::test(flavor = "multi_thread")]
async fn no_member_starts_on_an_interrupted_restore_and_the_command_can_be_repeated() {
    let folder = Folder::new();
    let old = folder.cluster(1, |_| {}).start().await;
    folder.save(&old).await;
    let url = folder.url();
    // The kernel kills the restore at its first write beyond this size: in the first of the member's files, or in a later one.
    for file_blocks_max in [0, 8] {
        let mut cluster = Cluster::of(1).as_processes().prepare();
        let script = format!("ulimit -c 0; ulimit -f {file_blocks_max}; exec \"$@\"");
        let mut killed = Command::new("sh");
        killed.args(["-c", &script, "sh"]).arg(executable());
        killed.args(["snapshot", "restore", &url, "--data-dir"]).arg(cluster.data_dir(0));
        let killed = tokio::task::block_in_place(|| killed.output()).unwrap();
        assert_eq!(killed.status.code(), None, "{killed:?}");
        let mut left = walkdir::WalkDir::new(cluster.data_dir(0)).into_iter().flatten();
        assert!(left.any(|it| it.file_type().is_file()));

        cluster.launch_with(0, &[]);
        eventually("the refusal", async || {
            let log = cluster.process(0).log();
            if log.contains("has not finished: repeat its command") { Ok(()) } else { Err(log) }
        })
        .await;
        cluster.kill(0);
        tokio::task::block_in_place(|| restore(&cluster, Path::new(&url), &[]));
        cluster.restart(0).await;
        assert_eq!(cluster.endpoint(0).get("last").await.unwrap().as_deref(), Some("write"));
    }
}
