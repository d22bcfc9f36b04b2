//! The states that a location must have, and the times that it must refuse.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_tests::{Cluster, eventually};

use super::{Folder, PUBLIC_KEY, SECRET_KEY};
use crate::backup::saved::{save, write};
use crate::operators::run;

#[tokio::test(flavor = "multi_thread")]
async fn a_time_is_restored_only_up_to_the_last_sign_of_the_cluster() {
    let folder = Folder::new();
    let mut cluster = folder.cluster(1, |_| {}).prepare();
    let set_clock = |cluster: &Cluster, minutes: u64| {
        cluster.set_wall_clock(0, UNIX_EPOCH + Duration::from_secs(60 * minutes));
    };
    let to = |minutes: u64| format!("--to-time=1970-01-01T00:{minutes}:00Z");
    set_clock(&cluster, 10);
    cluster.restart(0).await;
    let idle = format!("revision {}\n", folder.save(&cluster).await);
    set_clock(&cluster, 30);
    let keys = eventually("an idle time", async || folder.tool("dump", &[&to(20)])).await;
    assert!(keys.starts_with(&idle), "{keys}");

    let blocked = folder.block();
    set_clock(&cluster, 40);
    cluster.endpoint(0).put("key", "not saved").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = write(dir.path(), &save(&cluster.endpoint(0)).await.bytes).display().to_string();
    cluster.kill(0);
    drop(blocked);
    let refusal = folder.refusal(&[&to(50)]);
    assert!(
        refusal.contains("the last one before it is revision 2, of 1970-01-01T00:30"),
        "{refusal}"
    );
    let dump = |minutes| run("kvorum", &["snapshot", "dump", &file, &to(minutes)], &[]);
    assert!(dump(20).1.starts_with(&idle));
    assert!(dump(50).2.contains("its last change is revision 3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_stop_in_any_order_upload_what_is_left() {
    for leader_goes_first in [true, false] {
        let folder = Folder::new();
        let interval = Duration::from_secs(3600);
        let mut cluster = folder.cluster(3, |options| options.interval = interval).start().await;
        cluster.client().save_backup().await.unwrap();
        let leader = cluster.wait_leader().await;
        let mut order = [leader, (leader + 1) % 3, (leader + 2) % 3];
        if !leader_goes_first {
            order.reverse();
        }
        cluster.stop(order[0]).await;
        let endpoint = cluster.endpoint(order[2]);
        let put = eventually("a put", async || endpoint.put("key", "last").await).await;
        cluster.kill(order[1]);
        cluster.stop(order[2]).await;
        assert_eq!(folder.spans().last().unwrap()[1], put.header.unwrap().revision);
        let restored = folder.restored(&[]).await;
        assert_eq!(restored.endpoint(0).get("key").await.unwrap().as_deref(), Some("last"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_upload_of_a_follower_whose_clock_is_behind_is_continued() {
    let folder = Folder::new();
    let interval = Duration::from_secs(3600);
    let mut cluster = folder.cluster(3, |options| options.interval = interval).start().await;
    cluster.client().save_backup().await.unwrap();
    let leader = cluster.wait_leader().await;
    let last = (leader + 1) % 3;
    cluster.set_wall_clock(last, SystemTime::now() - interval);
    let put = cluster.endpoint(last).put("key", "last").await.unwrap();
    (0..3).filter(|it| *it != last).for_each(|it| cluster.kill(it));
    cluster.stop(last).await;
    for member in 0..3 {
        cluster.launch(member).await;
    }
    eventually("a backup", async || cluster.client().save_backup().await).await;
    assert!(matches!(folder.spans()[..], [[_, to]] if to == put.header.unwrap().revision));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_that_stops_without_a_quorum_has_the_time_for_its_last_upload() {
    let folder = Folder::new();
    let flags = ["--backup-url", &folder.url(), "--backup-interval=1h", "--election-timeout=2000"];
    let mut cluster = Cluster::of(3).as_processes().flags(flags).start().await;
    cluster.client().save_backup().await.unwrap();
    let leader = cluster.wait_leader().await;
    let put = cluster.endpoint(leader).put("key", "last").await.unwrap();
    (0..3).filter(|it| *it != leader).for_each(|it| cluster.kill(it));
    cluster.stop(leader).await;
    assert_eq!(folder.spans().last().unwrap()[1], put.header.unwrap().revision);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_recipient_can_restore_without_the_old_key() {
    let folder = Folder::new();
    let flags = ["--backup-url", &folder.url(), "--backup-interval=50ms"];
    let mut cluster = Cluster::of(1).as_processes().flags(flags).prepare();
    for recipient in ["age1zmnfkehaxtj8xrushpu8sqexafzae7c7ld8n36matj6jwuk9e9psa2tdqd", PUBLIC_KEY]
    {
        cluster.launch_with(0, &[&format!("--backup-recipients={recipient}")]);
        cluster.wait_ready(0).await;
        folder.save(&cluster).await;
        if recipient != PUBLIC_KEY {
            cluster.stop(0).await;
        }
    }
    let identity = folder.0.path().join("identity");
    fs::write(&identity, SECRET_KEY).unwrap();
    let with_key = ["--backup-identity", identity.to_str().unwrap()];
    eventually("a state for the new key", async || folder.tool("dump", &with_key)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_goes_around_a_corrupt_full_backup_and_says_so() {
    let folder = Folder::new();
    let mut cluster = folder.cluster(1, |_| {}).start().await;
    folder.save(&cluster).await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    cluster.client().save_backup().await.unwrap();
    let revision = folder.save(&cluster).await;
    cluster.stop(0).await;
    let newest = folder.objects("full").pop().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    bytes[100] ^= 1;
    fs::write(&newest, bytes).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().to_str().unwrap();
    let (code, _, said) =
        run("kvorum", &["snapshot", "restore", &folder.url(), "--data-dir", data_dir], &[]);
    let name = newest.file_name().unwrap().to_str().unwrap();
    assert!(code == 0 && said.contains("went around") && said.contains(name), "{said}");
    assert!(
        said.contains(&format!("  state      revision {revision}, of 2"))
            && said.contains(" ago\n")
    );
}
