//! Chooses the version that each member runs.

use std::env;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use kvorum_machine::cluster_version::first_version;
use kvorum_tests::{Cluster, ClusterBuilder};

/// A version of the server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Version {
    /// The released version.
    Old,
    /// The current version.
    New,
}

/// The two executables, and the folder in which `tests/operator/upgrade/member` finds each member's one.
pub struct Versions {
    old: PathBuf,
    new: PathBuf,
    members: PathBuf,
    /// The version of the old executable.
    old_version: Vec<u32>,
}

impl Versions {
    /// Takes the paths from the variables that `tests/operator/upgrade/run` sets.
    pub fn new() -> Versions {
        let path = |name| env::var_os(name).map(PathBuf::from).expect("run this by `make upgrade`");
        Versions {
            old: path("UPGRADE_OLD"),
            new: path("UPGRADE_NEW"),
            members: path("UPGRADE_MEMBERS"),
            old_version: numbers(
                &env::var("UPGRADE_OLD_VERSION").expect("run this by `make upgrade`"),
            ),
        }
    }

    /// True if the release is known to support a cluster version.
    pub fn old_supports(&self, cluster_version: u32) -> bool {
        self.old_version >= numbers(first_version(cluster_version))
    }

    /// The state of a stopped member, as the current version reads it.
    pub fn state_of(&self, cluster: &Cluster, member: usize) -> String {
        let mut command = Command::new(&self.new);
        let output = command.args(["inspect", "-w", "json"]).arg(cluster.data_dir(member)).output();
        let output = output.expect("the current version starts");
        assert!(output.status.success(), "{output:?}");
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
        report["state"].as_str().expect("it has a state").to_owned()
    }

    /// Starts three members that run `version`. The release bootstraps them, because it cannot join a cluster that began on
    /// the current version.
    pub async fn start(&self, builder: ClusterBuilder, version: Version) -> Cluster {
        (0..3).for_each(|member| self.choose(member, Version::Old));
        let mut cluster = builder.start().await;
        for member in (0..3).filter(|_| version == Version::New) {
            cluster.stop(member).await;
            self.choose(member, version);
            cluster.restart(member).await;
        }
        cluster
    }

    /// Chooses the version for a member's next start.
    pub fn choose(&self, member: usize, version: Version) {
        let link = self.members.join(format!("m{member}"));
        if link.exists() {
            fs::remove_file(&link).expect("the last choice can be undone");
        }
        let executable = match version {
            Version::Old => &self.old,
            Version::New => &self.new,
        };
        symlink(executable, link).expect("a link can be made");
    }
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map(|number| number.parse().expect("a version has numbers")).collect()
}
