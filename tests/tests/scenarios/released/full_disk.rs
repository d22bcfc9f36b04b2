//! A conversion on a disk that is too full for it.

use std::path::Path;

use kvorum_disk::{Disk, FaultyDisk, OpenMode};
use kvorum_tests::Cluster;

use super::{OLD_LAYOUT, assert_has_data, files};

/// Fills the disk, and begins to list its operations.
fn leave_100_bytes(disk: &FaultyDisk, dir: &Path) {
    let used_bytes = disk.total_bytes(dir).unwrap() - disk.available_bytes(dir).unwrap();
    disk.set_capacity(Some(used_bytes + 100));
    disk.list_ops();
    disk.take_ops();
}

#[tokio::test(flavor = "multi_thread")]
async fn too_little_space_for_a_conversion_is_said_before_anything_changes() {
    for release in OLD_LAYOUT {
        let mut cluster = Cluster::of(1).on_faulty_disks().prepare();
        let (disk, dir) = (cluster.disk(0).clone(), cluster.data_dir(0).join("member"));
        for (path, bytes) in files(release, cluster.data_dir(0)) {
            disk.create_dir_all(path.parent().unwrap()).unwrap();
            disk.open(&path, OpenMode::Create).unwrap().write_all_at(0, &[&bytes]).unwrap();
        }
        leave_100_bytes(&disk, &dir);
        let refusal = cluster.try_launch(0).await.expect_err("the disk is full").to_string();
        assert!(refusal.contains("bytes of free space, the disk has 100;"), "{refusal}");
        let mut changes = disk.take_ops();
        changes.retain(|op| op.kind.changes() && op.path.starts_with(&dir));
        assert!(changes.is_empty(), "{changes:?}");

        disk.set_capacity(None);
        cluster.restart(0).await;
        assert_has_data(release, &cluster).await;
    }
}
