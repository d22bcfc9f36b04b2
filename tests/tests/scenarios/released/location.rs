//! The encrypted backup location of a release: it is restored, drilled, and continued.

use std::path::Path;

use kvorum_tests::{Cluster, eventually};
use tempfile::TempDir;

use super::{Release, SEGMENTS, answers, assert_usable, end_alarms, files, files_below, write_all};
use crate::backup::saved::restore;
use crate::operators::run;

/// The public key of `identity.txt`.
pub(super) const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// A copy of a release's location.
pub(super) struct Location {
    pub(super) folder: TempDir,
    pub(super) identity: String,
}

impl Location {
    fn of(release: Release) -> Location {
        Location::at(release, "location")
    }

    /// Copies the location at `path` in the release's folder.
    pub(super) fn at(release: Release, path: &str) -> Location {
        let folder = TempDir::new().unwrap();
        write_all(files_below(&release.path(path), folder.path()));
        Location { folder, identity: release.path("identity.txt").display().to_string() }
    }

    pub(super) fn url(&self) -> String {
        format!("file://{}", self.folder.path().display())
    }

    /// Runs `kvorum snapshot COMMAND URL`. Returns its output, or its errors.
    pub(super) fn tool(&self, command: &str, flags: &[&str]) -> Result<String, String> {
        match run("kvorum", &[&["snapshot", command, &self.url()], flags].concat(), &[]) {
            (0, output, _) => Ok(output),
            (_, _, errors) => Err(errors),
        }
    }

    /// The first and the last revision of each span.
    fn spans(&self) -> Vec<[i64; 2]> {
        let listed = self.tool("list", &["-w", "json"]).unwrap();
        let spans: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap();
        let ends = |span: &serde_json::Value| {
            ["from", "to"].map(|end| span[end]["revision"].as_i64().unwrap())
        };
        spans.iter().map(ends).collect()
    }

    pub(super) async fn restored(&self, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::of(1).as_processes().prepare();
        let flags = [&["--backup-identity", &self.identity], flags].concat();
        tokio::task::block_in_place(|| restore(&cluster, Path::new(&self.url()), &flags));
        cluster.restart(0).await;
        cluster
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_begins_with_the_newest_state_in_the_location_of_a_release() {
    for release in SEGMENTS {
        let mut cluster = Location::of(release).restored(&[]).await;
        let data = answers::data(&cluster.endpoint(0)).await.unwrap();
        assert_eq!(data, release.text("answers.txt"));
        assert_usable(release, &mut cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_revision_is_restored_from_the_location_of_a_release() {
    for release in SEGMENTS {
        let cluster = Location::of(release).restored(&["--to-revision", "1002"]).await;
        let document = cluster.endpoint(0).get("document").await.unwrap().unwrap();
        assert!(document.starts_with(r#"{"generation":1000,"#), "{document}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_object_of_a_release_is_read_with_the_key_and_none_without() {
    for release in SEGMENTS {
        let location = Location::of(release);
        location.tool("drill", &["--backup-identity", &location.identity]).unwrap();
        let refusal = location.tool("drill", &[]).unwrap_err();
        assert!(refusal.contains("encrypted"), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_member_continues_the_location_of_its_release() {
    for release in SEGMENTS {
        let location = Location::of(release);
        let [[first, _]] = location.spans()[..] else { panic!("{:?}", location.spans()) };
        let flags = [
            format!("--backup-url={}", location.url()),
            format!("--backup-recipients={RECIPIENT}"),
            "--backup-interval=100ms".to_owned(),
        ];
        let mut cluster = Cluster::of(1).as_processes().flags(flags).prepare();
        write_all(files(release, cluster.data_dir(0)));
        cluster.restart(0).await;
        let endpoint = cluster.endpoint(0);
        end_alarms(&endpoint).await;
        let last = endpoint.put("upgraded", "1").await.unwrap().header.unwrap().revision;
        eventually("one span up to the write", async || {
            let spans = location.spans();
            if spans == [[first, last]] { Ok(()) } else { Err(spans) }
        })
        .await;
        let expected = answers::data(&endpoint).await.unwrap();
        cluster.stop(0).await;
        let restored = location.restored(&[]).await;
        assert_eq!(answers::data(&restored.endpoint(0)).await.unwrap(), expected);
    }
}
