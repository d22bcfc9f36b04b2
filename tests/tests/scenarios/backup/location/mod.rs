//! Backups that a cluster uploads to a folder, and restores from there. `tests/operator/backups/run` does the same with S3.

mod autopilot;
mod coverage;
mod erasures;
mod faults;
mod health;
mod interrupted;
mod reads;
mod restores;
mod successors;
mod takeovers;
mod timelines;

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_server::config::BackupOptions;
use kvorum_tests::{Cluster, ClusterBuilder, eventually};
use serde_json::Value;
use tempfile::TempDir;

use crate::backup::saved::restore;
use crate::operators::run;

/// A key of `age` for tests only, and its public key.
const SECRET_KEY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const PUBLIC_KEY: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) struct Folder(TempDir);

impl Folder {
    pub(super) fn new() -> Folder {
        let folder = Folder(TempDir::new().unwrap());
        std::fs::create_dir(folder.path()).unwrap();
        folder
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("backups")
    }

    pub(super) fn url(&self) -> String {
        format!("file://{}", self.path().display())
    }

    /// Embedded members that upload here.
    pub(super) fn cluster(
        &self,
        member_count: usize,
        adjust: impl FnOnce(&mut BackupOptions),
    ) -> ClusterBuilder {
        let mut options = BackupOptions::default();
        (options.url, options.interval) = (Some(self.url()), Duration::from_millis(50));
        adjust(&mut options);
        Cluster::of(member_count)
            .in_memory()
            .configure(move |member| member.backup(options.clone()))
    }

    /// Processes that upload here.
    fn processes(&self, member_count: usize) -> ClusterBuilder {
        let flags = ["--backup-url", &self.url(), "--backup-interval=50ms"];
        Cluster::of(member_count).as_processes().flags(flags)
    }

    /// Processes that upload here, and restore themselves from here. They first watch the location for 3 s.
    fn restoring(&self, member_count: usize) -> ClusterBuilder {
        self.processes(member_count).autopilot().flags(["--restore-from", &self.url()])
    }

    fn timeline_count(&self) -> usize {
        self.path().read_dir().unwrap().flatten().filter(|it| it.path().is_dir()).count()
    }

    /// The objects whose names begin with `kind`, in order.
    fn objects(&self, kind: &str) -> Vec<PathBuf> {
        let found = walkdir::WalkDir::new(self.path())
            .min_depth(2)
            .sort_by_file_name()
            .into_iter()
            .flatten();
        // The name of an unfinished one has a number behind `#`.
        let is_kind = |name: &str| name.starts_with(kind) && !name.contains('#');
        found
            .filter(|it| it.file_name().to_str().is_some_and(is_kind))
            .map(walkdir::DirEntry::into_path)
            .collect()
    }

    /// Runs `kvorum snapshot COMMAND URL`. Returns its output, or its errors.
    fn tool(&self, command: &str, flags: &[&str]) -> Result<String, String> {
        match run("kvorum", &[&["snapshot", command, &self.url()], flags].concat(), &[]) {
            (0, said, _) => Ok(said),
            (_, _, error) => Err(error),
        }
    }

    /// The first and the last revision of each span.
    fn spans(&self) -> Vec<[i64; 2]> {
        let listed: Vec<Value> =
            serde_json::from_str(&self.tool("list", &["-w", "json"]).unwrap()).unwrap();
        listed
            .iter()
            .map(|span| ["from", "to"].map(|end| span[end]["revision"].as_i64().unwrap()))
            .collect()
    }

    /// Writes a key, and waits until that can be restored. Returns its revision.
    pub(super) async fn save(&self, cluster: &Cluster) -> i64 {
        let put = eventually("a put", async || cluster.client().put("last", "write").await).await;
        let revision = put.header.unwrap().revision;
        eventually("the revision in the location", async || {
            let spans = self.spans();
            if spans.iter().any(|[_, to]| *to == revision) { Ok(()) } else { Err(spans) }
        })
        .await;
        revision
    }

    /// Starts a single member from a state here.
    async fn restored(&self, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::of(1).prepare();
        tokio::task::block_in_place(|| restore(&cluster, Path::new(&self.url()), flags));
        cluster.restart(0).await;
        cluster
    }

    /// The value of the key `owner` in a state here.
    async fn owner(&self, flags: &[&str]) -> String {
        self.restored(flags).await.endpoint(0).get("owner").await.unwrap().unwrap()
    }

    /// The error of a restore, which must leave no file.
    fn refusal(&self, flags: &[&str]) -> String {
        let dir = TempDir::new().unwrap();
        let error = self
            .tool("restore", &[&["--data-dir", dir.path().to_str().unwrap()], flags].concat())
            .unwrap_err();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0, "{error}");
        error
    }
}

/// A metric of the backups on an embedded member.
async fn metric(cluster: &Cluster, member: usize, name: &str) -> Option<f64> {
    let page = cluster.server(member).metrics().await.unwrap();
    page.lines().find_map(|line| line.strip_prefix(&format!("kvorum_backup_{name} "))?.parse().ok())
}

/// Waits until a metric of the backups on the leader is at least `least`.
async fn wait_for_metric(cluster: &Cluster, name: &str, least: f64) {
    eventually(name, async || {
        let value = metric(cluster, cluster.wait_leader().await, name).await;
        value.filter(|value| *value >= least).ok_or(value)
    })
    .await;
}
