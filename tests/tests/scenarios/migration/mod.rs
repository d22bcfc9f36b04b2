//! Moves data from etcd to kvorum and back, with files that real etcds have written.

mod back;
mod follower;
mod following;
mod history;
mod leftovers;
mod relaying;
mod restored;
mod users;
mod voters;

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use flate2::read::GzDecoder;
use kvorum_client::Client;
use kvorum_disk::RealDisk;
use kvorum_etcd_data::EtcdData;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint};
use tempfile::TempDir;

const VERSIONS: [&str; 2] = ["3.5.1", "3.7.4"];
const LOG: &str = "0000000000000000-0000000000000000.wal";

fn kept(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/etcd-data/tests/data").join(version)
}

fn unpack(version: &str, name: &str, to: &Path) {
    let packed = fs::read(kept(version).join(format!("{name}.gz"))).unwrap();
    let mut content = Vec::new();
    GzDecoder::new(&packed[..]).read_to_end(&mut content).unwrap();
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    fs::write(to, content).unwrap();
}

/// The data directory of an etcd that was killed.
fn unpack_member(version: &str, data_dir: &Path) {
    unpack(version, "killed.db", &data_dir.join("member/snap/db"));
    unpack(version, LOG, &data_dir.join("member/wal").join(LOG));
}

/// The revision, the compaction revision and the hash that the etcd gave.
fn expected(version: &str, name: &str) -> (i64, i64, u32) {
    let text = fs::read_to_string(kept(version).join(format!("{name}.expected"))).unwrap();
    let numbers: Vec<i64> = text.split_whitespace().map(|word| word.parse().unwrap()).collect();
    (numbers[0], numbers[1], u32::try_from(numbers[2]).unwrap())
}

async fn stats(endpoint: &Endpoint) -> (i64, i64, u32) {
    let found = endpoint.hash_kv(0).await.unwrap();
    (found.header.unwrap().revision, found.compact_revision, found.hash)
}

fn kvorum(arguments: &[&str]) -> bool {
    let ended = kvorum_server::command::run(arguments.iter().map(Into::into), []);
    ended == ExitCode::SUCCESS
}

/// Runs a command that creates the data directory of a cluster's first member.
fn create(cluster: &Cluster, command: &[&str]) -> bool {
    let data_dir = cluster.data_dir(0);
    let token = data_dir.parent().unwrap().display().to_string();
    let members = (0..cluster.len()).map(|it| format!("m{it}={}", cluster.peer_url(it)));
    let initial = members.collect::<Vec<_>>().join(",");
    let (data_dir, peer_url) = (data_dir.display().to_string(), cluster.peer_url(0));
    let mut arguments = command.to_vec();
    arguments.extend(["--name", "m0", "--data-dir", &data_dir, "--initial-cluster", &initial]);
    arguments.extend(["--initial-cluster-token", &token]);
    arguments.extend(["--initial-advertise-peer-urls", &peer_url]);
    kvorum(&arguments)
}

async fn start(cluster: &mut Cluster) -> Endpoint {
    cluster.launch(0).await;
    cluster.wait_ready(0).await;
    cluster.endpoint(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migrated_member_answers_as_the_etcd_did() {
    for version in VERSIONS {
        let dir = TempDir::new().unwrap();
        let (member, backup) = (dir.path().join("etcd"), dir.path().join("backup.db"));
        unpack_member(version, &member);
        unpack(version, "backup.db", &backup);
        for (from, name) in [(&member, "killed"), (&backup, "backup")] {
            let mut cluster = Cluster::of(1).prepare();
            let shown = from.display().to_string();
            assert!(create(&cluster, &["migrate", "--from", &shown]));
            assert!(!create(&cluster, &["migrate", "--from", &shown]), "the directory is in use");
            let endpoint = start(&mut cluster).await;
            assert_eq!(stats(&endpoint).await, expected(version, name), "{version} {name}");
            let leases = endpoint.leases().await.unwrap();
            assert_eq!(leases.len(), 1);
            let lease = endpoint.time_to_live(leases[0]).await.unwrap();
            assert_eq!((lease.granted_ttl, &lease.keys[..]), (800, &["kept".into()][..]));
            let put = endpoint.put("after", "1").await.unwrap();
            assert_eq!(put.header.unwrap().revision, 55);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_takes_over_the_data_directory_of_an_etcd_only_when_told_to() {
    for alone in [false, true] {
        let mut cluster = Cluster::of(1).prepare();
        unpack_member("3.7.4", cluster.data_dir(0));
        let refused = cluster.try_launch(0).await.unwrap_err().to_string();
        assert!(refused.contains("kvorum migrate --from"), "{refused}");
        drop(cluster);

        let mut cluster = Cluster::of(1)
            .configure(move |builder| {
                let builder = builder.import_etcd_data();
                if alone { builder.force_new_cluster() } else { builder }
            })
            .prepare();
        unpack_member("3.7.4", cluster.data_dir(0));
        let endpoint = start(&mut cluster).await;
        assert_eq!(stats(&endpoint).await, expected("3.7.4", "killed"));
        endpoint.put("after", "1").await.unwrap();
        assert!(cluster.data_dir(0).join("member.etcd/snap/db").exists());
        cluster.kill(0);
        let endpoint = start(&mut cluster).await;
        assert_eq!(endpoint.get("after").await.unwrap().as_deref(), Some("1"));
    }
}

/// Saves a backup as `kvorumctl snapshot save --format etcd` does.
async fn save_for_etcd(client: &Client, to: &Path) {
    let mut snapshot = client.snapshot_in(kvorum_client::SnapshotFormat::Etcd).await.unwrap();
    let mut content = Vec::new();
    while let Some(chunk) = snapshot.next().await.unwrap() {
        content.extend_from_slice(&chunk.bytes);
    }
    fs::write(to, content).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_in_etcds_format_holds_the_same_and_can_be_restored() {
    let dir = TempDir::new().unwrap();
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.grant(77, 500).await.unwrap();
    for number in 0..300 {
        endpoint.put(format!("key{}", number % 70), "x".repeat(number * 20)).await.unwrap();
    }
    endpoint.put_leased("leased", "1", 77).await.unwrap();
    endpoint.delete("key3").await.unwrap();
    endpoint.compact(150).await.unwrap();
    let original = stats(&endpoint).await;
    let path = dir.path().join("for-etcd.db");
    save_for_etcd(&cluster.client(), &path).await;

    let data = EtcdData::open(Arc::new(RealDisk::new()), &path, None).unwrap();
    assert_eq!((data.revision(), data.compact_revision()), (original.0, original.1));
    assert_eq!(data.leases().values().map(|lease| lease.ttl).collect::<Vec<_>>(), [500]);
    let shown = path.display().to_string();
    assert!(kvorum(&["snapshot", "status", &shown]));
    let mut restored = Cluster::of(1).prepare();
    assert!(create(&restored, &["snapshot", "restore", &shown]));
    let endpoint = start(&mut restored).await;
    assert_eq!(stats(&endpoint).await, original);
    let request = pb::RangeRequest { key: "leased".into(), ..Default::default() };
    assert_eq!(endpoint.range(request).await.unwrap().kvs[0].lease, 77);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_without_data_warns_at_the_first_start() {
    let mut cluster = Cluster::of(1).as_processes().flags(["--import-etcd-data"]).start().await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    cluster.process(0).terminate();
    let log = cluster.process(0).log();
    assert_eq!(log.matches("--import-etcd-data found no data").count(), 1, "{log}");
}

/// Patroni takes a member with a lower term than it has seen for stale, unless the cluster id has changed.
#[tokio::test(flavor = "multi_thread")]
async fn an_import_resets_the_term_under_a_new_cluster_id() {
    // The id in the log of the etcd, which was in term 2.
    const ETCD_CLUSTER_ID: u64 = 0x0a72_7a26_4297_dbe2;
    let mut cluster = Cluster::of(1).configure(|it| it.import_etcd_data()).prepare();
    unpack_member("3.7.4", cluster.data_dir(0));
    let header = start(&mut cluster).await.put("a", "1").await.unwrap().header.unwrap();
    assert_eq!(header.raft_term, 1);
    assert_ne!(header.cluster_id, ETCD_CLUSTER_ID);
}
