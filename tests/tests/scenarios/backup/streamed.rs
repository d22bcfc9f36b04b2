//! Streams of backups: they do not disturb other clients, and leave no files behind.

use std::path::Path;
use std::time::Duration;

use kvorum_disk::{Disk, OpenMode};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::{Code, Status, Streaming};

use crate::backup::saved::{read_whole, save, snapshot_tool, stream, stream_for_etcd, write};
use crate::cluster::space::fill_ballast;

/// The free space below which a small disk counts as full in the standard profile.
const NEEDED_BYTES: u64 = 104 << 20;

async fn fill(endpoint: &Endpoint, keys: usize) {
    for number in 0..keys {
        endpoint.put(format!("key{number:04}"), "x".repeat(20_000)).await.unwrap();
    }
}

/// A member with these keys, whose clients must read a byte of their backup within this time.
async fn start_with_window(window: Duration, keys: usize) -> Cluster {
    let cluster = Cluster::of(1).configure(move |builder| builder.backup_rate_min(1, window));
    let cluster = cluster.start().await;
    fill(&cluster.endpoint(0), keys).await;
    cluster
}

/// The number of deleted backup files that this process still holds open.
fn open_backups(data_dir: &Path) -> usize {
    let dir = data_dir.display().to_string();
    let links = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(Result::ok);
    let links = links.filter_map(|link| std::fs::read_link(link.path()).ok());
    let names = links.map(|link| link.display().to_string());
    names.filter(|name| name.starts_with(&dir) && name.contains("backup-")).count()
}

fn named_backups(data_dir: &Path) -> usize {
    let files = walkdir::WalkDir::new(data_dir).into_iter().filter_map(Result::ok);
    files.filter(|file| file.file_name().to_string_lossy().starts_with("backup-")).count()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn slow_clients_hold_up_nobody_and_a_third_is_refused() {
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    // Far more than the buffers of a client that does not read.
    fill(&endpoint, 300).await;
    // One is sent from the store, the other from a file.
    let mut first = stream(&endpoint).await.unwrap();
    assert!(first.message().await.unwrap().is_some());
    let second = stream_for_etcd(&cluster.endpoint(0)).await.unwrap();
    let refused = stream(&endpoint).await.expect_err("two are under way");
    // The code and text of etcd's servers; clients recognise the text.
    assert_eq!(refused.code(), Code::Unknown);
    assert_eq!(refused.message(), "etcdserver: too many requests");

    let data_dir = cluster.data_dir(0);
    assert_eq!((open_backups(data_dir), named_backups(data_dir)), (1, 0));
    for number in 0..50 {
        endpoint.put("while", number.to_string()).await.unwrap();
    }
    drop((first, second));
    eventually("the files to be gone", async || match open_backups(data_dir) {
        0 => Ok(()),
        count => Err(count),
    })
    .await;
    let saved = save(&endpoint).await;
    assert!(saved.bytes.len() > 300 * 20_000, "{} bytes", saved.bytes.len());
    assert_eq!(saved.revision, 351);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_taken_of_a_member_that_is_stopped_under_it() {
    let mut cluster = Cluster::of(1).start().await;
    fill(&cluster.endpoint(0), 300).await;
    let mut stream = stream(&cluster.endpoint(0)).await.unwrap();
    let first = stream.message().await.unwrap().unwrap();
    let mut missing_bytes = first.remaining_bytes + 32;
    cluster.stop(0).await;
    // Data in flight may still arrive, but then the stream must end with an error.
    loop {
        match stream.message().await {
            Ok(Some(message)) => missing_bytes -= message.blob.len() as u64,
            Ok(None) => panic!("{missing_bytes} bytes are missing, and all looks well"),
            Err(_) => break,
        }
    }
    assert!(missing_bytes > 0);
}

/// The error that ends a stream. Panics if the stream ends well.
async fn end_of(stream: &mut Streaming<pb::SnapshotResponse>) -> Status {
    loop {
        match stream.message().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("all of it came"),
            Err(status) => return status,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn clients_that_do_not_read_lose_their_places() {
    let cluster = start_with_window(Duration::from_secs(5), 300).await;
    let endpoint = cluster.endpoint(0);
    let mut first = stream(&endpoint).await.unwrap();
    let _second = stream_for_etcd(&cluster.endpoint(0)).await.unwrap();
    let data_dir = cluster.data_dir(0);
    assert_eq!(open_backups(data_dir), 1);
    eventually("the files to be gone", async || match open_backups(data_dir) {
        0 => Ok(()),
        count => Err(count),
    })
    .await;
    // Each stream has its own window, and reading the first one too early would save it.
    let fourth = eventually("both places to be free", async || {
        let _third = stream(&endpoint).await?;
        stream(&endpoint).await
    })
    .await;
    read_whole(fourth).await;
    let end_status = end_of(&mut first).await;
    assert_eq!(end_status.code(), Code::Aborted);
    let text = "etcdserver: backup aborted: less than 1 bytes a second were read for 5 s";
    assert_eq!(end_status.message(), text);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_backup_that_is_read_late_needs_no_file_and_has_the_state_of_its_start() {
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    fill(&endpoint, 300).await;
    let mut stream = stream(&endpoint).await.unwrap();
    let mut bytes = stream.message().await.unwrap().unwrap().blob.to_vec();
    // All that the backup still has to read becomes garbage.
    let (key, range_end) = ("key".into(), "kez".into());
    let delete = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
    let deleted = endpoint.kv().delete_range(delete).await.unwrap().into_inner();
    endpoint.compact(deleted.header.unwrap().revision).await.unwrap();
    eventually("the compaction to drop the keys", async || {
        let in_use_bytes = endpoint.status().await.unwrap().db_size_in_use;
        if in_use_bytes < 200_000 { Ok(()) } else { Err(in_use_bytes) }
    })
    .await;
    assert_eq!(open_backups(cluster.data_dir(0)), 0, "it comes from the store");
    while let Some(message) = stream.message().await.unwrap() {
        bytes.extend_from_slice(&message.blob);
    }
    assert!(bytes.len() > 300 * 20_000, "{} bytes", bytes.len());
    let dir = tempfile::tempdir().unwrap();
    let path = write(dir.path(), &bytes);
    assert!(snapshot_tool(&["status", &path.display().to_string()]));
}

/// Fills the disk so that this many bytes are free above the level at which it counts as full.
fn leave(cluster: &Cluster, free_bytes: u64) {
    let (disk, dir) = (cluster.disk(0), cluster.data_dir(0));
    disk.set_capacity(None);
    let used_bytes = disk.total_bytes(dir).unwrap() - disk.available_bytes(dir).unwrap();
    // The ballast counts as free.
    let ballast = disk.open(&dir.join("member/ballast"), OpenMode::Read);
    let ballast_bytes = ballast.and_then(|file| file.len()).unwrap();
    disk.set_capacity(Some(used_bytes - ballast_bytes + NEEDED_BYTES + free_bytes));
}

async fn is_called_full(endpoint: &Endpoint) -> bool {
    let errors = endpoint.status().await.unwrap().errors;
    errors.iter().any(|error| error.ends_with("has a full disk"))
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_backup_that_needs_no_file_is_taken_on_a_nearly_full_disk() {
    let cluster = Cluster::of(1).on_faulty_disks().start().await;
    let endpoint = cluster.endpoint(0);
    // A ballast that is allocated later would disturb the measurement.
    fill_ballast(&cluster, 0).await;
    fill(&endpoint, 300).await;
    // In etcd's format it takes up to 12 MB, and a quarter more.
    leave(&cluster, 5 << 20);
    let refused = stream_for_etcd(&endpoint).await.expect_err("it does not fit");
    assert_eq!(refused.code(), Code::ResourceExhausted);
    let text = "etcdserver: not enough free disk space for a backup: it takes up to 15";
    assert!(refused.message().starts_with(text), "{}", refused.message());
    let files = cluster.disk(0).list(&cluster.data_dir(0).join("member/state")).unwrap();
    assert!(!files.iter().any(|file| file.contains("backup")), "{files:?}");
    assert!(save(&endpoint).await.bytes.len() > 300 * 20_000);
    assert!(!is_called_full(&endpoint).await);
    // The store may still write the same data behind, which takes space as well.
    let mut fitting = eventually("the backup to fit", async || {
        leave(&cluster, 17 << 20);
        stream_for_etcd(&endpoint).await
    })
    .await;
    while fitting.message().await.unwrap().is_some() {}
    assert!(!is_called_full(&endpoint).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_aborted_before_the_disk_counts_as_full() {
    let cluster = Cluster::of(1).on_faulty_disks().start().await;
    let endpoint = cluster.endpoint(0);
    fill(&endpoint, 300).await;
    let mut stream = stream_for_etcd(&endpoint).await.unwrap();
    cluster.disk(0).set_capacity(Some(0));
    eventually("the disk to count as full", async || match is_called_full(&endpoint).await {
        true => Ok(()),
        false => Err("it does not"),
    })
    .await;
    let end_status = end_of(&mut stream).await;
    assert_eq!(end_status.code(), Code::ResourceExhausted);
    let text = "etcdserver: backup aborted: not enough free disk space";
    assert_eq!(end_status.message(), text);
}

/// The endpoint of a test is built on tonic and sends its user agent, as Rust clients for etcd do.
#[tokio::test(flavor = "multi_thread")]
async fn a_rust_client_that_names_no_format_gets_etcds() {
    let cluster = Cluster::of(1).as_processes().start().await;
    let response = cluster.endpoint(0).maintenance().snapshot(pb::SnapshotRequest {}).await;
    let saved = read_whole(response.unwrap().into_inner()).await;
    let magic_of_bbolt = 0xED0C_DAED_u32.to_le_bytes();
    assert_eq!(saved.bytes[16..20], magic_of_bbolt);
}
