//! The versions that a member reports.

/// Versions for `Status`, `/version` and `--version`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versions {
    /// The etcd version whose API is implemented.
    pub(crate) server: &'static str,
    /// The cluster version. Its patch is always 0, as in etcd.
    pub(crate) cluster: &'static str,
    /// The storage version. Its patch is always 0, as in etcd.
    pub(crate) storage: &'static str,
    /// The version of kvorum itself.
    pub(crate) kvorum: &'static str,
}

/// The versions of this build.
pub(crate) const VERSIONS: Versions = Versions {
    server: "3.7.4",
    cluster: "3.7.0",
    storage: "3.7.0",
    kvorum: env!("CARGO_PKG_VERSION"),
};

/// The only target of a downgrade: one minor version below the cluster's.
const DOWNGRADED: &str = "3.6.0";

/// The versions that a member reports. As in etcd, a downgrade lowers those of the cluster and of the storage.
pub(crate) fn reported(is_downgrading: bool) -> Versions {
    match is_downgrading {
        true => Versions { cluster: DOWNGRADED, storage: DOWNGRADED, ..VERSIONS },
        false => VERSIONS,
    }
}

impl Versions {
    /// The cluster version without its patch number.
    pub(crate) fn cluster_minor(&self) -> &'static str {
        self.cluster.strip_suffix(".0").unwrap_or(self.cluster)
    }
}

/// The output of `--version`.
pub(crate) fn text() -> String {
    let Versions { kvorum, server, .. } = VERSIONS;
    // Scripts look for the line of etcd.
    format!(
        "kvorum Version: {kvorum}\netcd API Version: {server}\netcd Version: {server}\n{}",
        machine()
    )
}

/// The output of `etcd --version`.
pub(crate) fn text_for_etcd() -> String {
    let Versions { kvorum, server, .. } = VERSIONS;
    format!("etcd Version: {server}\nkvorum Version: {kvorum}\n{}", machine())
}

/// The output of `etcdutl version`.
pub(crate) fn text_for_etcdutl() -> String {
    let Versions { kvorum, server, .. } = VERSIONS;
    let api = VERSIONS.cluster_minor();
    format!("etcdutl version: {server}\nAPI version: {api}\nkvorum version: {kvorum}\n")
}

fn machine() -> String {
    format!("OS/Arch: {}/{}\n", std::env::consts::OS, std::env::consts::ARCH)
}
