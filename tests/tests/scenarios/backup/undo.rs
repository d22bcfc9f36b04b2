//! `kvorumctl undo`, from the history and from backups.

use kvorum_client::prefix_request;
use kvorum_testkit::{Cluster, Endpoint};

use super::location::Folder;
use super::saved::{save, write};
use crate::operators::run;

fn undo(cluster: &Cluster, flags: &str) -> (i32, String, String) {
    let line = format!("--endpoints {} undo p/ {flags}", cluster.client_urls()[0]);
    run("kvorumctl", &line.split(' ').collect::<Vec<_>>(), &[])
}

async fn keys(endpoint: &Endpoint) -> String {
    let found = endpoint.range(prefix_request("p")).await.unwrap().kvs.into_iter();
    found.map(|it| format!("{}={} ", it.key.escape_ascii(), it.value.escape_ascii())).collect()
}

/// Writes keys up to revision 7, and damages them up to revision 12.
async fn damage(endpoint: &Endpoint) {
    for key in ["p/changed", "p/deleted", "p/raced", "p/same", "past"] {
        endpoint.put(key, "old").await.unwrap();
    }
    endpoint.grant(7, 3600).await.unwrap();
    endpoint.put_leased("p/leased", "old", 7).await.unwrap();
    endpoint.revoke(7).await.unwrap();
    endpoint.delete("p/deleted").await.unwrap();
    for key in ["p/changed", "p/new\n", "past"] {
        endpoint.put(key, "new").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_writes_nothing_and_an_undo_spares_what_has_changed_since() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let endpoint = cluster.endpoint(0);
    damage(&endpoint).await;
    let preview = "\"p/changed\": to revert\n\"p/deleted\": to restore\n\
                   \"p/leased\": skipped (its lease is gone; see --without-lease)\n\
                   \"p/new\\n\": kept (created since; see --delete-newer)\n";
    let (code, said, _) = undo(&cluster, "--to 7");
    assert!(
        code == 0
            && said.starts_with(preview)
            && said.contains("--to 7 --unchanged-since 12 --yes"),
        "{said}"
    );
    endpoint.put("p/raced", "later").await.unwrap();
    endpoint.delete("p/same").await.unwrap();
    let (code, said, _) = undo(&cluster, "--to 7 --unchanged-since 12 --yes");
    assert!(
        code == 1
            && said.contains("\"p/raced\": skipped (changed")
            && said.contains("\"p/same\": skipped (changed"),
        "{said}"
    );
    assert_eq!(
        keys(&endpoint).await,
        "p/changed=old p/deleted=old p/new\\n=new p/raced=later past=new "
    );

    assert_eq!(undo(&cluster, "--to 7 --delete-newer --without-lease --yes").0, 0);
    assert_eq!(
        keys(&endpoint).await,
        "p/changed=old p/deleted=old p/leased=old p/raced=old p/same=old past=new "
    );
    assert!(
        undo(&cluster, "--to 7 --delete-newer --without-lease --yes")
            .1
            .ends_with("nothing differs.\n")
    );
    assert_eq!(undo(&cluster, "--yes").0, 128);
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_keys_come_from_a_file_or_a_location() {
    let (folder, dir) = (Folder::new(), tempfile::tempdir().unwrap());
    let cluster = folder.cluster(1, |_| {}).start().await;
    let endpoint = cluster.endpoint(0);
    folder.save(&cluster).await;
    damage(&endpoint).await;
    let file = write(dir.path(), &save(&endpoint).await.bytes).display().to_string();
    endpoint.compact(folder.save(&cluster).await).await.unwrap();
    assert!(undo(&cluster, "--to 8").2.contains("--from"));
    let (damaged, missing) = (keys(&endpoint).await, format!("{file}.missing"));
    assert_eq!(undo(&cluster, &format!("--to 8 --from {missing} --delete-newer --yes")).0, 1);
    assert_eq!(keys(&endpoint).await, damaged);
    for source in [file, folder.url()] {
        let (code, _, error) =
            undo(&cluster, &format!("--to 8 --from {source} --delete-newer --yes"));
        assert_eq!(code, 0, "{error}");
        assert_eq!(
            keys(&endpoint).await,
            "p/changed=old p/deleted=old p/raced=old p/same=old past=new "
        );
        endpoint.delete("p/same").await.unwrap();
    }
}
