//! Increments, as an operator uses them: a full backup, small ones after it, and a restore of all of them.

use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_random::Random;
use kvorum_tests::{Cluster, Endpoint, executable, seed};
use tempfile::TempDir;

use crate::backup::saved::{all, restore, restore_member, snapshot_tool, start};

/// Runs `kvorumctl snapshot save` against one member. Returns what it said if it failed.
fn save(url: &str, path: &Path, since: Option<&Path>) -> Result<(), String> {
    let mut command = Command::new(executable().with_file_name("kvorumctl"));
    command.args(["--endpoints", url, "snapshot", "save"]).arg(path);
    since.iter().for_each(|since| _ = command.arg("--since").arg(since));
    let ended = tokio::task::block_in_place(|| command.output());
    let ended = ended.expect("kvorumctl is built with the workspace");
    match ended.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8(ended.stderr).unwrap()),
    }
}

/// Writes, deletes, grants and compacts a little.
pub(super) async fn work(endpoint: &Endpoint, random: &mut Random) {
    for _ in 0..60 {
        let (key, lease) = (format!("key{:03}", random.in_range(0..200)), random.in_range(1..9));
        // A lease may exist already, or not yet.
        match random.in_range(0..10) {
            0..=4 => drop(endpoint.put(key, "v".repeat(random.in_range(0..2000))).await.unwrap()),
            5 => drop(endpoint.put_leased(key, "leased", lease).await),
            6 => drop(endpoint.grant(lease, 3600).await),
            7 => drop(endpoint.revoke(lease).await),
            _ => drop(endpoint.delete(key).await.unwrap()),
        }
    }
    let revision = endpoint.status().await.unwrap().header.unwrap().revision;
    // The hash of a compaction's own revision names the compaction before it, which would mislead `content`.
    let _ = endpoint.compact(revision - random.in_range(1..80)).await;
}

/// A cluster's content: its leases, all keys now and ten revisions earlier, and the hash of its history.
pub(super) async fn content(endpoint: &Endpoint, revision: i64) -> String {
    let hash = endpoint.hash_kv(revision).await.unwrap();
    let mut leases = endpoint.leases().await.unwrap();
    leases.sort_unstable();
    let earlier = (revision - 10).max(hash.compact_revision);
    let (now, earlier) = (all(endpoint, revision).await, all(endpoint, earlier).await);
    format!("{} {} {leases:?} {now:?} {earlier:?}", hash.hash, hash.compact_revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backup_and_hourly_ones_restore_the_cluster_of_the_last_hour() {
    let (dir, mut random) = (TempDir::new().unwrap(), Random::new(seed()));
    let mut cluster = Cluster::of(3).start().await;
    let path = |hour: usize| dir.path().join(format!("hour-{hour}"));
    work(&cluster.endpoint(0), &mut random).await;
    save(&cluster.client_urls()[0], &path(0), None).unwrap();
    for hour in 1..6 {
        // Each is made by another member, and one of them was restarted since.
        let member = hour % 3;
        work(&cluster.endpoint(member), &mut random).await;
        if hour == 3 {
            cluster.kill(member);
            cluster.restart(member).await;
        }
        save(&cluster.client_urls()[member], &path(hour), Some(&path(hour - 1))).unwrap();
    }
    let endpoint = cluster.endpoint(0);
    let revision = endpoint.status().await.unwrap().header.unwrap().revision;
    let expected = content(&endpoint, revision).await;
    drop(cluster);

    let text = |path: PathBuf| path.display().to_string();
    assert!(snapshot_tool(&["status", &text(path(5))]));
    let drill = Command::new(executable()).args(["snapshot", "drill", &text(path(5))]).output();
    let drill = drill.expect("kvorum is built");
    assert!(drill.status.success(), "{}", String::from_utf8_lossy(&drill.stderr));
    // There may be more files than the usual limit allows to open at once.
    let limited = "ulimit -Sn 8 && exec \"$0\" snapshot status \"$1\"";
    let status = Command::new("sh").args(["-c", limited]).arg(executable()).arg(path(5)).output();
    let status = status.expect("there is a shell");
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
    // The files before the last are found by what each names as its base, or given in any order.
    let others = [2, 0, 4, 1, 3].map(|hour| text(path(hour)));
    let others: Vec<&str> = others.iter().map(String::as_str).collect();
    for further in [&[] as &[&str], &others[..]] {
        let mut restored = Cluster::of(3).prepare();
        restore(&restored, &path(5), further);
        start(&mut restored).await;
        assert_eq!(content(&restored.endpoint(1), revision).await, expected);
        restored.assert_members_agree().await;
    }

    // Without one of them, or with one that is corrupt, there is no restore.
    let target = dir.path().join("member").display().to_string();
    let is_restored = || snapshot_tool(&["restore", &text(path(5)), "--data-dir", &target]);
    let whole = std::fs::read(path(2)).unwrap();
    std::fs::remove_file(path(2)).unwrap();
    assert!(!is_restored() && !snapshot_tool(&["status", &text(path(5))]));
    std::fs::write(path(2), &whole[..whole.len() - 512]).unwrap();
    assert!(!is_restored());
    let mut corrupted = whole.clone();
    corrupted[whole.len() / 2] ^= 1;
    std::fs::write(path(2), &corrupted).unwrap();
    assert!(!is_restored() && !Path::new(&target).exists());
    std::fs::write(path(2), &whole).unwrap();
    assert!(is_restored());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_increment_is_refused_with_the_reason_and_leaves_no_file() {
    let (dir, mut random) = (TempDir::new().unwrap(), Random::new(seed()));
    let (base, next) = (dir.path().join("base"), dir.path().join("next"));
    let refusal = |url: &str, since: &Path| {
        let said = save(url, &next, Some(since)).unwrap_err();
        let names = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        assert!(names.into_iter().all(|name| !name.to_string_lossy().contains("next")), "{said}");
        said
    };
    let mut cluster = Cluster::of(1).start().await;
    work(&cluster.endpoint(0), &mut random).await;
    let url = cluster.client_urls()[0].clone();
    save(&url, &base, None).unwrap();

    let other = Cluster::of(1).start().await;
    let said = refusal(&other.client_urls()[0], &base);
    assert!(said.contains("is of cluster") && said.contains("a full backup is due"), "{said}");

    // The same settings, but other data: the old data directory is gone.
    cluster.kill(0);
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.launch(0).await;
    cluster.wait_ready(0).await;
    work(&cluster.endpoint(0), &mut random).await;
    work(&cluster.endpoint(0), &mut random).await;
    let said = refusal(&url, &base);
    assert!(said.contains("another history"), "{said}");

    // A restore from the same backup begins another history too.
    let mut restored = Cluster::of(1).prepare();
    restore_member(&restored, 0, &base, &[]);
    start(&mut restored).await;
    assert!(refusal(&restored.client_urls()[0], &base).contains("a full backup is due"));

    let torn = dir.path().join("torn");
    let whole = std::fs::read(&base).unwrap();
    std::fs::write(&torn, &whole[..whole.len() - 512]).unwrap();
    assert!(refusal(&url, &torn).contains("incomplete or corrupt"));
    std::fs::write(&torn, "no backup").unwrap();
    assert!(refusal(&url, &torn).contains("torn"));
    assert!(refusal(&url, &dir.path().join("missing")).contains("does not exist"));
    let said = save(&url, &base, Some(&base)).unwrap_err();
    assert!(said.contains("give another name"), "{said}");
    let next = dir.path().join("second");
    save(&url, &next, None).unwrap();
    let said = save(&url, &base, Some(&next)).unwrap_err();
    assert!(said.contains("give another name"), "{said}");
    assert_eq!(std::fs::read(&base).unwrap(), whole);
}

/// An etcd, and a kvorum without increments, do not know the method.
#[tokio::test(flavor = "multi_thread")]
async fn an_older_server_is_told_apart() {
    let dir = TempDir::new().unwrap();
    let cluster = Cluster::of(1).start().await;
    let (base, next) = (dir.path().join("base"), dir.path().join("next"));
    save(&cluster.client_urls()[0], &base, None).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serving = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(stream).await.unwrap();
                while let Some(Ok((_, mut respond))) = connection.accept().await {
                    let response = http::Response::builder()
                        .header("content-type", "application/grpc")
                        .header("grpc-status", "12")
                        .header("grpc-message", "unknown service kvorum.admin.v1.Backup")
                        .body(())
                        .unwrap();
                    respond.send_response(response, true).unwrap();
                }
            });
        }
    });
    let saving = || save(&url, &next, Some(&base));
    let said = saving().unwrap_err();
    assert!(said.contains("the server cannot save increments"), "{said}");
    assert!(!next.exists());
    serving.abort();
}

/// The file grows with the changes, not with the store.
#[tokio::test(flavor = "multi_thread")]
async fn an_increment_is_small_where_little_has_changed() {
    let dir = TempDir::new().unwrap();
    let cluster = Cluster::of(1).start().await;
    let (endpoint, url) = (cluster.endpoint(0), cluster.client_urls()[0].clone());
    for number in 0..300 {
        endpoint.put(format!("key{number}"), vec![b'v'; 20_000]).await.unwrap();
    }
    let (full, next) = (dir.path().join("full"), dir.path().join("next"));
    save(&url, &full, None).unwrap();
    endpoint.put("key7", "changed").await.unwrap();
    save(&url, &next, Some(&full)).unwrap();
    let bytes = |path| std::fs::metadata(path).unwrap().len();
    assert!(bytes(&full) > 6_000_000 && bytes(&next) < 200_000, "{}", bytes(&next));
}
