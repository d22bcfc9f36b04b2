//! Drills: backups that are restored into a temporary member, for proof.

use std::fs;
use std::path::Path;

use kvorum_client::{Client, Config, Credentials, SnapshotFormat};
use kvorum_tests::{Cluster, Endpoint};
use tempfile::TempDir;

use super::run;

async fn save(client: &Client, format: SnapshotFormat, to: &Path) {
    let mut snapshot = client.snapshot_in(format).await.unwrap();
    let mut content = Vec::new();
    while let Some(chunk) = snapshot.next().await.unwrap() {
        content.extend_from_slice(&chunk.bytes);
    }
    fs::write(to, content).unwrap();
}

/// Writes a history with everything that matters to its hash: a compaction, deletions before and after it, and keys that
/// changed since.
async fn write_history(endpoint: &Endpoint) {
    for number in 0..300 {
        endpoint.put(format!("key{}", number % 70), "x".repeat(number * 20)).await.unwrap();
    }
    endpoint.delete("key3").await.unwrap();
    endpoint.compact(250).await.unwrap();
    endpoint.delete("key4").await.unwrap();
    endpoint.put("key5", "last").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_can_be_restored_passes_and_a_corrupt_one_fails() {
    let dir = TempDir::new().unwrap();
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    write_history(&endpoint).await;
    let expected = endpoint.hash_kv(0).await.unwrap();
    // The drill leaves nothing in its directory for temporary files.
    let temporary = dir.path().join("tmp");
    fs::create_dir(&temporary).unwrap();
    let variables = [("TMPDIR", temporary.to_str().unwrap())];
    for format in [SnapshotFormat::Kvorum, SnapshotFormat::Etcd] {
        let path = dir.path().join("backup.db");
        save(&cluster.client(), format, &path).await;
        let shown = path.display().to_string();
        let drill = || run("kvorum", &["snapshot", "drill", &shown], &variables);
        let (code, said, errors) = drill();
        assert_eq!(code, 0, "{format:?}: {said}{errors}");
        assert!(said.starts_with(&format!("{shown} can be trusted")), "{said}");
        for line in [
            format!("revision   {}, compacted at 250", expected.header.unwrap().revision),
            "keys       68".to_owned(),
            format!("HashKV     {}", expected.hash),
        ] {
            assert!(said.contains(&format!("  {line}\n")), "{line}: {said}");
        }
        let mut content = fs::read(&path).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        fs::write(&path, content).unwrap();
        let (code, said, errors) = drill();
        assert_eq!((code, said.as_str()), (1, ""), "{errors}");
        assert!(errors.contains("Error: "), "{errors}");
        assert_eq!(fs::read_dir(&temporary).unwrap().count(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_users_needs_no_password() {
    let dir = TempDir::new().unwrap();
    let cluster = Cluster::of(1).start().await;
    let anyone = cluster.client();
    anyone.put("key", "value").await.unwrap();
    anyone.user_add("root", "secret").await.unwrap();
    anyone.user_grant_role("root", "root").await.unwrap();
    anyone.auth_enable().await.unwrap();
    let credentials = Credentials { user: "root".into(), password: "secret".into() };
    let config = Config { credentials: Some(credentials), ..anyone.config().clone() };
    let path = dir.path().join("backup.db");
    save(&Client::new(config).unwrap(), SnapshotFormat::Kvorum, &path).await;
    let (code, said, errors) =
        run("kvorum", &["snapshot", "drill", &path.display().to_string()], &[]);
    assert!(code == 0 && said.contains("  keys       1\n"), "{said}{errors}");
}
