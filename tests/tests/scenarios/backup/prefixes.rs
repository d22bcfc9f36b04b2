//! `kvorum snapshot restore --prefix`: a new cluster of some prefixes.

use std::path::Path;

use kvorum_tests::{Cluster, Endpoint};

use super::location::Folder;
use super::saved::{all, restore, start};
use crate::operators::{control, run};

const PREFIXES: [&str; 4] = ["--prefix", "events/", "--prefix=leases/", "--prefix=events/a"];

/// The keys at a revision, with all their fields. `is_taken` selects them.
async fn keys(endpoint: &Endpoint, revision: i64, is_taken: fn(&[u8]) -> bool) -> Vec<String> {
    let keys = all(endpoint, revision).await.remove(0).kvs;
    keys.iter().filter(|it| is_taken(&it.key)).map(|it| format!("{it:?}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn prefixes_keep_their_revisions_and_leases_from_every_kind_of_backup() {
    let (folder, dir) = (Folder::new(), tempfile::tempdir().unwrap());
    let old = folder.cluster(1, |_| {}).start().await;
    let endpoint = old.endpoint(0);
    for lease in 1..=5 {
        endpoint.grant(lease, 3600).await.unwrap();
    }
    // Only lease 1 has a key of the prefixes at the end.
    for (key, lease) in
        [("events/a", 2), ("events/a", 1), ("pods/a", 1), ("pods/b", 3), ("events/gone", 4)]
    {
        endpoint.put_leased(key, "value", lease).await.unwrap();
    }
    endpoint.delete("events/gone").await.unwrap();
    // The changes fill several blocks.
    for round in 0..30 {
        let key = format!("{}/{}", ["leases", "pods"][round % 2], round % 6);
        endpoint.put(key, round.to_string().repeat(5000)).await.unwrap();
    }
    let revision = folder.save(&old).await;
    endpoint.compact(3).await.unwrap();
    let [own, etcds] = ["own", "etcd"].map(|name| dir.path().join(name).display().to_string());
    assert_eq!(control(&old, 0, &format!("snapshot save {own}")).0, 0);
    assert_eq!(control(&old, 0, &format!("snapshot save --format etcd {etcds}")).0, 0);

    for backup in [own, etcds, folder.url()] {
        let mut new = Cluster::of(1).prepare();
        tokio::task::block_in_place(|| restore(&new, Path::new(&backup), &PREFIXES));
        start(&mut new).await;
        let is_taken = |key: &[u8]| key.starts_with(b"events/") || key.starts_with(b"leases/");
        for at in 3..=revision {
            let found = keys(&new.endpoint(0), at, |_| true).await;
            assert!(found == keys(&endpoint, at, is_taken).await, "{backup} at {at}");
        }
        assert_eq!(new.endpoint(0).leases().await.unwrap(), [1]);
        let revoked = new.endpoint(0).revoke(1).await.unwrap();
        assert_eq!(revoked.header.unwrap().revision, revision + 1);
        assert_eq!(new.endpoint(0).get("events/a").await.unwrap(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_without_keys_is_refused_and_the_restore_can_be_repeated() {
    let (folder, dir) = (Folder::new(), tempfile::tempdir().unwrap());
    folder.save(&folder.cluster(1, |_| {}).start().await).await;
    let (url, data) = (folder.url(), dir.path().join("data").display().to_string());
    let restore = |prefix| {
        run("kvorum", &["snapshot", "restore", &url, "--data-dir", &data, "--prefix", prefix], &[])
    };
    assert!(restore("lsat").2.contains("the backup has no key with the prefix \"lsat\""));
    assert!(restore("").2.contains("--prefix is empty"));
    let (code, _, said) = restore("last");
    assert!(code == 0 && said.contains("only       \"last\"; leases 0"), "{said}");
}
