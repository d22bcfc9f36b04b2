//! A defragmentation of changes that are compacted, and not uploaded yet.

use kvorum_tests::Cluster;

use super::Folder;
use crate::operators::control;

/// Deletes a key, compacts that, and defragments a member. Returns the revision of the put.
async fn erase_secret(cluster: &Cluster, member: usize) -> i64 {
    let endpoint = cluster.endpoint(member);
    let put = endpoint.put("owner", "secret").await.unwrap().header.unwrap().revision;
    endpoint.delete("owner").await.unwrap();
    let last = endpoint.put("other", "key").await.unwrap().header.unwrap().revision;
    endpoint.compact(last).await.unwrap();
    let (code, _, error) = control(cluster, member, "defrag");
    assert_eq!(code, 0, "{error}");
    put
}

#[tokio::test(flavor = "multi_thread")]
async fn a_defragmentation_on_any_member_uploads_without_waiting_for_the_interval() {
    let folder = Folder::new();
    let cluster = folder.processes(2).flags(["--backup-interval=1h"]).start().await;
    cluster.client().save_backup().await.unwrap();
    for member in 0..2 {
        let revision = erase_secret(&cluster, member).await;
        assert_eq!(folder.owner(&[&format!("--to-revision={revision}")]).await, "secret");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_defragmentation_ends_with_a_warning_while_the_location_is_away() {
    let folder = Folder::new();
    let mut cluster = folder.processes(1).start().await;
    cluster.client().save_backup().await.unwrap();
    let _blocked = folder.block();
    erase_secret(&cluster, 0).await;
    assert!(cluster.process(0).log().contains("the compacted changes are not uploaded"));
}
