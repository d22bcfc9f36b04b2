//! `kvorumctl undo`, from the history and from backups.

use std::fs::File;
use std::io::{BufRead, BufReader, pipe};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use kvorum_client::prefix_request;
use kvorum_tests::{Cluster, Endpoint, executable};

use super::location::Folder;
use super::saved::{restore, save, write};
use crate::operators::{control, run};

const MANY: usize = 250;

fn undo(cluster: &Cluster, flags: &str) -> (i32, String, String) {
    let line = format!("--endpoints {} undo p/ {flags}", cluster.client_urls()[0]);
    run("kvorumctl", &line.split(' ').collect::<Vec<_>>(), &[])
}

/// `undo --yes`, for tests that choose its outputs.
fn undo_command(cluster: &Cluster, flags: &str) -> Command {
    let mut command = Command::new(executable().with_file_name("kvorumctl"));
    command.args(["--endpoints", &cluster.client_urls()[0], "undo", "p/", "--yes"]);
    command.args(flags.split(' ')).stderr(Stdio::piped());
    command
}

async fn revision(endpoint: &Endpoint) -> i64 {
    endpoint.range(prefix_request("p")).await.unwrap().header.unwrap().revision
}

/// Writes more keys than a page has. Their names are so long that the lines of one page do not fit into a pipe.
async fn put_many(endpoint: &Endpoint, value: &'static str) {
    for number in 0..MANY {
        endpoint.put(format!("p/{number:02000}"), value).await.unwrap();
    }
}

async fn count_old(endpoint: &Endpoint) -> usize {
    let found = endpoint.range(prefix_request("p/")).await.unwrap().kvs;
    found.iter().filter(|it| it.value == "old").count()
}

/// Compacts all history while the undo waits for the reader of its output. Returns the number of its later lines, and its end.
async fn run_with_compaction(cluster: &Cluster, flags: &str) -> (usize, Output) {
    let mut child = undo_command(cluster, flags).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    let endpoint = cluster.endpoint(0);
    endpoint.compact(revision(&endpoint).await).await.unwrap();
    (lines.count(), child.wait_with_output().unwrap())
}

/// The standard error of an undo that a compaction ends.
async fn undo_with_compaction(cluster: &Cluster, flags: &str) -> String {
    let (line_count, output) = run_with_compaction(cluster, flags).await;
    assert!(line_count < MANY);
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8(output.stderr).unwrap()
}

async fn keys(endpoint: &Endpoint) -> String {
    let found = endpoint.range(prefix_request("p")).await.unwrap().kvs.into_iter();
    found.map(|it| format!("{}={} ", it.key.escape_ascii(), it.value.escape_ascii())).collect()
}

/// Writes keys up to revision 7, and overwrites them up to revision 12.
async fn overwrite(endpoint: &Endpoint) {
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
    overwrite(&endpoint).await;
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
    overwrite(&endpoint).await;
    let file = write(dir.path(), &save(&endpoint).await.bytes).display().to_string();
    endpoint.compact(folder.save(&cluster).await).await.unwrap();
    assert!(undo(&cluster, "--to 8").2.contains("--from"));
    let overwritten = keys(&endpoint).await;
    let missing = format!("{file}.missing");
    assert_eq!(undo(&cluster, &format!("--to 8 --from {missing} --delete-newer --yes")).0, 1);
    assert_eq!(keys(&endpoint).await, overwritten);
    for source in [file, folder.url()] {
        let (code, _, error) =
            undo(&cluster, &format!("--to 8 --from {source} --delete-newer --yes"));
        assert!(code == 1 && error.contains("have lost their leases"), "{error}");
        assert_eq!(
            keys(&endpoint).await,
            "p/changed=old p/deleted=old p/raced=old p/same=old past=new "
        );
        endpoint.delete("p/same").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_skipped_for_its_lease_gives_exit_code_1() {
    let cluster = Cluster::of(1).in_memory().start().await;
    overwrite(&cluster.endpoint(0)).await;
    let (code, _, error) = undo(&cluster, "--to 7 --yes");
    assert_eq!((code, &*error), (1, "Error: some keys have lost their leases, and were skipped\n"));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
async fn an_undo_finishes_its_writes_whatever_happens_to_its_output() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let endpoint = cluster.endpoint(0);
    put_many(&endpoint, "old").await;
    let flags = format!("--to {}", revision(&endpoint).await);

    put_many(&endpoint, "new").await;
    let (reader, closed) = pipe().unwrap();
    drop(reader);
    let output = undo_command(&cluster, &flags).stdout(closed).output().unwrap();
    assert_eq!((output.status.code(), count_old(&endpoint).await), (Some(0), MANY));

    put_many(&endpoint, "new").await;
    let full = File::options().write(true).open("/dev/full").unwrap();
    let output = undo_command(&cluster, &flags).stdout(full).output().unwrap();
    assert_eq!((output.status.code(), count_old(&endpoint).await), (Some(1), MANY));
    assert!(output.stderr.starts_with(b"Error: cannot write to standard output"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_preview_is_refused_before_the_first_write() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(1).in_memory().start().await;
    let endpoint = cluster.endpoint(0);
    overwrite(&endpoint).await;
    let file = write(dir.path(), &save(&endpoint).await.bytes);
    let flags = format!("--to 8 --from {} --yes", file.display());
    endpoint.put("other", "13").await.unwrap();
    endpoint.compact(13).await.unwrap();
    let (code, _, error) = undo(&cluster, &format!("{flags} --unchanged-since 12"));
    assert!(code == 1 && error.contains("repeat the preview"), "{error}");
    assert_eq!(revision(&endpoint).await, 13);
    assert!(undo(&cluster, "--to 8 --unchanged-since 12 --yes").2.contains("--from"));
    assert_eq!(undo(&cluster, &format!("{flags} --unchanged-since 13")).0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_after_a_compaction_during_an_undo_works() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(1).in_memory().start().await;
    let endpoint = cluster.endpoint(0);
    put_many(&endpoint, "old").await;
    let file = write(dir.path(), &save(&endpoint).await.bytes);
    let flags = format!("--to {} --from {}", revision(&endpoint).await, file.display());

    put_many(&endpoint, "new").await;
    let error = undo_with_compaction(&cluster, &flags).await;
    assert!(error.ends_with("so repeat the command\n"), "{error}");
    assert_eq!(undo(&cluster, &format!("{flags} --yes")).0, 0);

    for number in 0..MANY {
        endpoint.delete(format!("p/{number:02000}")).await.unwrap();
    }
    let guarded = format!("{flags} --unchanged-since {}", revision(&endpoint).await);
    let error = undo_with_compaction(&cluster, &guarded).await;
    assert!(error.contains("repeat the preview"), "{error}");
    assert_eq!(undo(&cluster, &format!("{flags} --yes")).0, 0);
    assert_eq!(count_old(&endpoint).await, MANY);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_of_a_time_in_a_backup_advises_that_time() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::of(1).in_memory().prepare();
    // A file covers no time after its last change.
    cluster.set_wall_clock(0, UNIX_EPOCH + Duration::from_secs(600));
    cluster.restart(0).await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("p/key", "old").await.unwrap();
    let file = write(dir.path(), &save(&endpoint).await.bytes);
    endpoint.put("p/key", "new").await.unwrap();
    let from = format!("--from {}", file.display());
    let (_, said, error) = undo(&cluster, &format!("--to 1970-01-01T00:10:00Z {from}"));
    let time = error.split_once("At ").and_then(|(_, rest)| rest.split_once(": ")).expect(&error).0;
    let advice = format!("--to {time} --unchanged-since 3 --yes");
    assert!(said.contains(&advice), "{said}");
    assert_eq!(undo(&cluster, &format!("{advice} {from}")).0, 0);
    assert_eq!(keys(&endpoint).await, "p/key=old ");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_reads_the_present_folder_of_a_cluster_whose_id_has_several() {
    let folder = Folder::new();
    let flags = ["--backup-url", &folder.url(), "--backup-interval=50ms"];
    let mut cluster = Cluster::of(1).as_processes().flags(flags).start().await;
    folder.save(&cluster).await;
    cluster.wipe(0);
    cluster.restart(0).await;
    cluster.endpoint(0).put("p/key", "old").await.unwrap();
    let saved = folder.save(&cluster).await;
    cluster.endpoint(0).put("p/key", "new").await.unwrap();
    let (code, _, error) = undo(&cluster, &format!("--to {saved} --from {} --yes", folder.url()));
    assert_eq!(code, 0, "{error}");
    assert_eq!(count_old(&cluster.endpoint(0)).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_year_deletes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(1).in_memory().start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("p/key", "old").await.unwrap();
    let file = write(dir.path(), &save(&endpoint).await.bytes);
    for (to, reason) in [
        ("26-12-29T22:02", "is no time"),
        ("0026-12-29T22:02:00Z", "first write"),
        ("2006-12-29", "first write"),
        (&format!("2006-12-29 --from {}", file.display()), "first write"),
    ] {
        let (code, said, error) = undo(&cluster, &format!("--to {to} --delete-newer --yes"));
        assert!(code != 0 && error.contains(reason), "{to}: {said}{error}");
    }
    assert_eq!(keys(&endpoint).await, "p/key=old ");
    assert_eq!(undo(&cluster, "--to 1 --delete-newer --yes").0, 0);
    assert_eq!(keys(&endpoint).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn json_has_a_line_for_each_key_and_a_summary() {
    let cluster = Cluster::of(1).in_memory().start().await;
    overwrite(&cluster.endpoint(0)).await;
    let expected = [
        r#"{"key":"cC9uZXcK","outcome":"newer"}"#,
        r#"{"to_revision":10,"revision":12,"is_preview":true,"counts":{"newer":1}}"#,
    ];
    assert_eq!(undo(&cluster, "--to 10 -w json").1.lines().collect::<Vec<_>>(), expected);
    assert_eq!(undo(&cluster, "--to 7 -w json --yes").0, 1, "a lease is gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn under_a_quota_an_undo_deletes_first_and_continues_past_a_refused_key() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let endpoint = cluster.endpoint(0);
    for key in ["p/a/1", "p/a/2", "p/b"] {
        endpoint.put(key, "old").await.unwrap();
    }
    let flags = format!("--to {} --delete-newer --yes", revision(&endpoint).await);
    for (old, new) in [("p/a/1", "p/x"), ("p/a/2", "p/y"), ("p/b", "p/z")] {
        endpoint.delete(old).await.unwrap();
        endpoint.put(new, "new").await.unwrap();
    }
    for line in ["quota set p/ --keys 3", "quota set p/a/ --keys 1"] {
        assert_eq!(control(&cluster, 0, line).0, 0);
    }
    let (code, said, error) = undo(&cluster, &flags);
    assert_eq!(count_old(&endpoint).await, 2, "{said}{error}");
    assert_eq!(endpoint.get("p/b").await.unwrap().as_deref(), Some("old"));
    assert!(said.contains(": refused (") && said.contains("3 deleted, 1 refused"), "{said}");
    assert!(code == 1 && error.contains("quota of prefix \"p/a/\" exceeded"), "{error}");

    assert_eq!(control(&cluster, 0, "quota delete p/a/").0, 0);
    assert_eq!(undo(&cluster, &flags).0, 0);
    assert_eq!(keys(&endpoint).await, "p/a/1=old p/a/2=old p/b=old ");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_during_the_deletes_of_an_undo_loses_no_earlier_value() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let endpoint = cluster.endpoint(0);
    // One key comes before those that the undo deletes, and one after them.
    for key in ["p/-", "p/z"] {
        endpoint.put(key, "old").await.unwrap();
    }
    let flags = format!("--to {} --delete-newer", revision(&endpoint).await);
    for key in ["p/-", "p/z"] {
        endpoint.delete(key).await.unwrap();
    }
    put_many(&endpoint, "new").await;
    let (_, output) = run_with_compaction(&cluster, &flags).await;
    assert_eq!(keys(&endpoint).await, "p/-=old p/z=old ");
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_restores_the_largest_value_that_a_put_takes() {
    const REQUEST_BYTES_MAX: usize = 4096;
    let flag = format!("--max-request-bytes={REQUEST_BYTES_MAX}");
    let cluster = Cluster::of(1).as_processes().flags([flag]).start().await;
    let endpoint = cluster.endpoint(0);
    let mut value = "x".repeat(REQUEST_BYTES_MAX);
    while let Err(error) = endpoint.put("p/large", value.clone()).await {
        assert!(error.message().contains("too large"), "{error}");
        value.pop();
    }
    let flags = format!("--to {} --yes", revision(&endpoint).await);
    endpoint.put("p/large", "new").await.unwrap();
    let (code, _, error) = undo(&cluster, &flags);
    assert_eq!(code, 0, "{error}");
    assert_eq!(endpoint.get("p/large").await.unwrap(), Some(value));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_warns_about_a_file_unless_it_is_of_the_cluster_or_of_an_ancestor() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut files: Vec<PathBuf> = Vec::new();
    let mut generations = Vec::new();
    for dir in &dirs {
        let mut cluster = Cluster::of(1).prepare();
        if let Some(file) = files.last() {
            tokio::task::block_in_place(|| restore(&cluster, file, &[]));
        }
        cluster.restart(0).await;
        cluster.endpoint(0).put("p/key", "old").await.unwrap();
        files.push(write(dir.path(), &save(&cluster.endpoint(0)).await.bytes));
        generations.push(cluster);
    }
    let from = |file: &PathBuf| format!("--to 2 --from {}", file.display());
    for file in &files {
        let (code, _, error) = undo(&generations[2], &from(file));
        assert!(code == 0 && !error.contains("Warning"), "{error}");
    }

    let stranger = Cluster::of(1).in_memory().start().await;
    for flags in [from(&files[0]), from(&files[0]) + " --yes"] {
        let (code, _, error) = undo(&stranger, &flags);
        assert!(code == 0 && error.contains("this cluster does not continue"), "{error}");
    }
    assert_eq!(keys(&stranger.endpoint(0)).await, "p/key=old ");
}
