//! The facts in a release's record of the life cycle: a split brain, and the attempt of a restore.
//!
//! The tests in `witness` read the facts about the witness's URL.

use kvorum_tests::eventually;
use serde_json::{Value, json};

use super::location::Location;
use super::sockets::{AUTOPILOT, SocketCluster};
use super::{RECORDS, Release, answers, files_below, write_sparse};
use crate::operators::run;

const MEMBERS: [&str; 3] = ["m0", "m1", "m2"];

fn unpacked(release: Release, data: &str) -> SocketCluster {
    let cluster = SocketCluster::new(&MEMBERS);
    write_sparse(files_below(&release.path(data), &cluster.path("")));
    cluster
}

/// Returns the report of `kvorum inspect`, and checks that it names no corrupt file.
fn inspect(cluster: &SocketCluster, name: &str) -> Value {
    let data_dir = cluster.path(name).display().to_string();
    let (code, output, errors) = run("kvorum", &["inspect", "-w", "json", &data_dir], &[]);
    assert_eq!(code, 0, "{errors}");
    let report: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(report["damaged_files"], json!([]), "{name}");
    report
}

/// The keys at the last revision and the leases, which are the lines after the last hash in the text of [`answers::data`].
fn newest_state(data: &str) -> Vec<String> {
    let (_, after) = data.rsplit_once(": hash ").unwrap();
    after.lines().skip(1).map(str::to_owned).collect()
}

#[test]
fn a_member_of_a_release_remembers_the_other_side_of_a_split_brain() {
    for release in RECORDS {
        let cluster = unpacked(release, "split-brain/data");
        let forced = release.text("split-brain/forced.txt");
        assert_eq!(inspect(&cluster, "m1")["split_peers"], json!([forced.trim()]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_a_release_has_not_finished_serves_nobody_and_is_repeated() {
    for release in RECORDS {
        let mut cluster = unpacked(release, "attempt/data");
        assert_eq!(inspect(&cluster, "m0")["state"], "restoring");
        inspect(&cluster, "m1");
        let location = Location::at(release, "attempt/location");
        let restore_from = format!("--restore-from={}", location.url());
        let identity = format!("--backup-identity={}", location.identity);
        let flags = [&AUTOPILOT[..], &[&restore_from, &identity]].concat();
        cluster.launch("m1", &flags);
        cluster.wait_for_page("m1", "/readyz?verbose", "state restoring").await;

        cluster.launch("m0", &flags);
        cluster.launch("m2", &flags);
        // An automatic restore raises the revision, so only the keys and leases are the same.
        let expected = newest_state(&release.text("attempt/lost.txt"));
        for name in MEMBERS {
            let endpoint = cluster.ready(name).await;
            let data = eventually("the data", async || answers::data(&endpoint).await).await;
            assert_eq!(newest_state(&data), expected, "{name}");
        }
    }
}
