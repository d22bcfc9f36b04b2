//! Restores of the newest state, of a revision and of a time; encryption; objects that are corrupt or missing.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use kvorum_client::admin::Quota;
use kvorum_random::Random;
use kvorum_tests::{Endpoint, Port, Process, eventually, seed};

use super::{Folder, PUBLIC_KEY, SECRET_KEY};
use crate::backup::increments::{content, work};
use crate::backup::saved::all;
use crate::operators::run;

#[tokio::test(flavor = "multi_thread")]
async fn every_revision_is_restored_across_compactions_and_dead_leaders() {
    let (folder, mut random) = (Folder::new(), Random::new(seed()));
    let mut cluster = folder.cluster(3, |_| {}).start().await;
    let (first, mut states) = (folder.save(&cluster).await, Vec::new());
    for _ in 0..3 {
        let leader = cluster.wait_leader().await;
        let endpoint = cluster.endpoint(leader);
        work(&endpoint, &mut random).await;
        let revision = endpoint.put("here", "now").await.unwrap().header.unwrap().revision;
        states.push((revision, all(&endpoint, revision).await));
        let last = endpoint.delete("here").await.unwrap().header.unwrap().revision;
        endpoint.compact(last).await.unwrap();
        cluster.kill(leader);
        folder.save(&cluster).await;
        cluster.restart(leader).await;
    }
    let last = folder.save(&cluster).await;
    assert!(
        matches!(folder.spans()[..], [[from, to]] if from <= first && to == last),
        "{:?}",
        folder.spans()
    );
    let restored = folder.restored(&[]).await;
    assert_eq!(
        content(&restored.endpoint(0), last).await,
        content(&cluster.endpoint(0), last).await
    );
    for (revision, keys) in states {
        let restored = folder.restored(&[&format!("--to-revision={revision}")]).await;
        assert_eq!(restored.endpoint(0).status().await.unwrap().header.unwrap().revision, revision);
        assert_eq!(all(&restored.endpoint(0), revision).await, keys);
    }
    assert!(folder.tool("drill", &[]).unwrap().contains("can be trusted"));
    let top = run(
        "kvorumctl",
        &["--endpoints", &cluster.client_urls().join(","), "top", "--once", "--interval=200ms"],
        &[],
    )
    .1;
    assert!(top.contains(&format!("backups: revision {last} saved")), "{top}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_within_an_upload_is_restored_with_a_lease_that_was_never_saved() {
    let folder = Folder::new();
    let mut cluster = folder.cluster(1, |_| {}).prepare();
    let set_clock = |cluster: &kvorum_tests::Cluster, seconds| {
        cluster.set_wall_clock(0, UNIX_EPOCH + Duration::from_secs(seconds))
    };
    set_clock(&cluster, 10);
    cluster.restart(0).await;
    let away = folder.save_and_block(&cluster).await;
    let endpoint = cluster.endpoint(0);
    for (seconds, value) in [(20, "first"), (30, "second")] {
        set_clock(&cluster, seconds);
        endpoint.grant(7, 60).await.unwrap();
        endpoint.put_leased("key", value, 7).await.unwrap();
        set_clock(&cluster, seconds + 5);
        endpoint.revoke(7).await.unwrap();
    }
    drop(away);
    folder.save(&cluster).await;
    for (seconds, expected) in [(19, None), (20, Some("first")), (25, None), (34, Some("second"))] {
        let restored = folder.restored(&[&format!("--to-time=1970-01-01T00:00:{seconds}Z")]).await;
        let (client, time) = (restored.client(), UNIX_EPOCH + Duration::from_secs(seconds));
        let found = client.get_at("key", time).await.unwrap().map(|it| (it.value, it.lease));
        assert_eq!(found, expected.map(|value| (value.into(), 7)), "{seconds}");
    }
    assert!(folder.refusal(&["--to-time=1970-01-01T00:00:09Z"]).contains("older than all backups"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_key_a_changed_byte_and_a_missing_object_are_named() {
    let folder = Folder::new();
    let mut cluster =
        folder.cluster(1, |options| options.recipients = vec![PUBLIC_KEY.to_owned()]).start().await;
    folder.save(&cluster).await;
    cluster.client().user_add("a-secret-user", "password").await.unwrap();
    for _ in 0..3 {
        cluster.endpoint(0).put("a-secret-key", "a-secret-value").await.unwrap();
        folder.save(&cluster).await;
    }
    cluster.stop(0).await;
    for object in folder.objects("") {
        assert!(!fs::read(object).unwrap().windows(6).any(|bytes| bytes == b"secret"));
    }
    let identity = folder.0.path().join("identity");
    fs::write(&identity, format!("# public key: {PUBLIC_KEY}\r\n{SECRET_KEY}\r\n")).unwrap();
    let with_key = ["--backup-identity", identity.to_str().unwrap()];
    let restored = folder.restored(&with_key).await;
    assert_eq!(
        restored.endpoint(0).get("a-secret-key").await.unwrap().as_deref(),
        Some("a-secret-value")
    );
    assert_eq!(restored.client().user_list().await.unwrap().users, ["a-secret-user"]);
    assert!(folder.refusal(&[]).contains("no key opens it"));

    let object = folder.objects("changes").swap_remove(1);
    let (name, mut bytes) =
        (object.file_name().unwrap().to_str().unwrap(), fs::read(&object).unwrap());
    bytes[100] ^= 1;
    fs::write(&object, bytes).unwrap();
    assert!(folder.refusal(&with_key).contains(&format!("{name} is corrupt")));
    assert!(folder.tool("drill", &with_key).unwrap_err().contains(name));
    fs::remove_file(&object).unwrap();
    assert!(folder.refusal(&with_key).contains(&name[.."changes-000000000000".len()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_that_was_set_after_the_full_backup_is_restored() {
    let folder = Folder::new();
    let cluster = folder.cluster(1, |_| {}).start().await;
    folder.save(&cluster).await;
    let quota = Quota { prefix: "last".into(), key_count_max: Some(1), ..Quota::default() };
    cluster.client().set_quota(quota).await.unwrap();
    folder.save(&cluster).await;
    let restored = folder.restored(&[]).await;
    assert_eq!(restored.client().quotas().await.unwrap(), cluster.client().quotas().await.unwrap());
    assert!(restored.endpoint(0).put("last2", "").await.unwrap_err().message().contains("quota"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_needs_no_space_for_history_that_was_compacted() {
    const VALUE_BYTES: usize = 512 << 10;
    const PUT_COUNT: usize = 24;
    // A segment of the log takes 4 MiB in the small profile.
    const FILE_BYTES_MAX: usize = VALUE_BYTES * PUT_COUNT / 2;
    let folder = Folder::new();
    let cluster = folder.cluster(1, |_| {}).start().await;
    folder.save(&cluster).await;
    // The changes compress so well that no new full backup is due.
    let endpoint = cluster.endpoint(0);
    for _ in 0..PUT_COUNT {
        endpoint.put("status", "x".repeat(VALUE_BYTES)).await.unwrap();
    }
    endpoint.compact(folder.save(&cluster).await).await.unwrap();
    folder.save(&cluster).await;
    assert_eq!(folder.objects("full").len(), 1);

    // The limit, in blocks of 512 bytes, also holds for a temporary file that has no name.
    let dir = tempfile::tempdir().unwrap();
    let script = format!("ulimit -c 0; ulimit -f {}; exec \"$@\"", FILE_BYTES_MAX / 512);
    let path = |name| dir.path().join(name);
    fs::write(path("secret"), "a secret for tests only").unwrap();
    let [clients, peers] = [(); 2].map(|()| Port::reserve());
    let flags = [
        "--profile=small".to_owned(),
        "--autopilot".to_owned(),
        format!("--autopilot-secret-file={}", path("secret").display()),
        format!("--restore-from={}", folder.url()),
        format!("--data-dir={}", path("data").display()),
        format!("--listen-client-urls={}", clients.url()),
        format!("--advertise-client-urls={}", clients.url()),
        format!("--listen-peer-urls={}", peers.url()),
        format!("--initial-advertise-peer-urls={}", peers.url()),
        format!("--initial-cluster=default={}", peers.url()),
    ];
    let shell = ["sh", "-c", &script, "sh"].map(str::to_owned);
    let mut member = Process::start_under(&shell, flags, &path("log"));
    let endpoint = Endpoint::new(&clients.url());
    let value = eventually("the restore", async || {
        assert!(member.is_running(), "a file has outgrown its limit");
        endpoint.get("status").await
    })
    .await;
    assert_eq!(value.unwrap().len(), VALUE_BYTES);
    let files = path("data/member/state").read_dir().unwrap().flatten();
    let bytes: u64 = files.filter_map(|it| it.metadata().ok()).map(|it| it.len()).sum();
    assert!(bytes < 2 * VALUE_BYTES as u64, "{bytes} bytes");
}
