//! Rules for manifests: the allowed dependencies, and the place of versions.
//!
//! Dependencies point one way. The tables below list all allowed dependencies within the workspace and on third-party
//! crates; `docs/architecture.md` shows the order. A new dependency has to be added here on purpose.

use toml::{Table, Value};

use crate::Finding;

/// A package of the workspace with its allowed dependencies.
struct Package {
    folder: &'static str,
    /// Packages of the workspace, without the prefix `kvorum-`.
    workspace: &'static [&'static str],
    /// The lists of third-party crates for its layer.
    layers: &'static [&'static [&'static str]],
}

/// Third-party crates of the stepped crates: data types and errors, no runtime.
const CORE: &[&str] = &["bytes", "crc32c", "parking_lot", "thiserror"];
const PROTOBUF: &[&str] = &["prost", "prost-types", "tonic", "tonic-prost"];
/// The code generator, which only a test of `crates/proto` runs.
const PROTOBUF_GENERATOR: &[&str] = &["protox", "tonic-prost-build"];
/// Crates of the async runtime.
const RUNTIME: &[&str] = &["futures-util", "tokio", "tokio-stream", "tracing"];
/// The allocator and its settings.
const JEMALLOC: &[&str] = &["tikv-jemalloc-ctl", "tikv-jemalloc-sys", "tikv-jemallocator"];
/// TLS, and certificates.
const TLS: &[&str] =
    &["dns-lookup", "rcgen", "rustls", "rustls-native-certs", "tokio-rustls", "x509-parser"];
const OPENRAFT: &[&str] = &["openraft", "openraft-macros", "openraft-rt", "openraft-rt-tokio"];
const SERVER: &[&str] = &[
    "arc-swap",
    "aws-lc-rs",
    "axum",
    "base64",
    "bcrypt",
    "clap",
    "hickory-resolver",
    "http",
    "http-body",
    "hyper",
    "hyper-util",
    "indicatif",
    "jiff",
    "libc",
    "pem",
    "percent-encoding",
    "pprof",
    "prost-reflect",
    "rand",
    "rustix",
    "saphyr-parser",
    "sd-notify",
    "serde_json",
    "sha1",
    "strsim",
    "tempfile",
    "tikv-jemallocator",
    "tonic-health",
    "tonic-reflection",
    "tower",
    "tracing-subscriber",
    "tungstenite",
];
const CLIENT: &[&str] = &[
    "h2",
    "http",
    "http-body-util",
    "hyper",
    "hyper-util",
    "jiff",
    "rand",
    "rustix",
    "serde",
    "serde_json",
    "sha2",
];
/// Crates of `kvorumctl`, which programs that use the client library do not build.
const COMMAND_LINE: &[&str] =
    &["base64", "clap", "clap_complete", "console", "hdrhistogram", "indicatif", "strsim"];
/// Crates that the tests of any package may use.
const TESTING: &[&str] = &[
    "flate2",
    "goldenscript",
    "h2",
    "loom",
    "peak_alloc",
    "proc-macro2",
    "proptest",
    "prost",
    "rand",
    "scopeguard",
    "serde_json",
    "stateright",
    "syn",
    "tempfile",
    "tikv-jemalloc-ctl",
    "tikv-jemallocator",
    "tokio",
    "toml",
    "tracing-subscriber",
    "walkdir",
];

/// Every package of the workspace, lowest first.
const PACKAGES: &[Package] = &[
    Package { folder: "crates/types", workspace: &[], layers: &[CORE, &["encoding_rs"]] },
    Package { folder: "crates/random", workspace: &[], layers: &[] },
    Package {
        folder: "crates/profile",
        workspace: &[],
        layers: &[&["backtrace", "flate2", "prost"]],
    },
    Package { folder: "crates/proto", workspace: &["types"], layers: &[CORE, PROTOBUF] },
    Package {
        folder: "crates/policy",
        workspace: &["proto", "types"],
        layers: &[CORE, &["prost"]],
    },
    Package { folder: "crates/pool", workspace: &[], layers: &[CORE, &["object-pool"]] },
    Package {
        folder: "crates/metrics",
        workspace: &[],
        layers: &[CORE, &["arc-swap", "prometheus-client"]],
    },
    Package { folder: "crates/tls", workspace: &[], layers: &[CORE, RUNTIME, TLS, &["arc-swap"]] },
    Package {
        folder: "crates/http2",
        workspace: &[],
        layers: &[CORE, &["http", "http-body", "tokio"]],
    },
    Package {
        folder: "crates/disk",
        workspace: &["random", "types"],
        layers: &[CORE, &["rustix"]],
    },
    Package { folder: "crates/heap", workspace: &["profile"], layers: &[CORE, JEMALLOC] },
    Package {
        folder: "crates/witness",
        workspace: &["disk", "types"],
        layers: &[CORE, &["futures-util"]],
    },
    Package { folder: "crates/wal", workspace: &["disk", "types"], layers: &[CORE] },
    Package {
        folder: "crates/mvcc",
        workspace: &["disk", "types"],
        layers: &[CORE, &["arc-swap", "imbl", "zstd"]],
    },
    Package { folder: "crates/catalog", workspace: &["mvcc", "types"], layers: &[CORE, &["sled"]] },
    Package { folder: "crates/lease", workspace: &["types"], layers: &[CORE, &["imbl"]] },
    Package { folder: "crates/auth", workspace: &[], layers: &[CORE, &["imbl", "prost"]] },
    Package {
        folder: "crates/watch",
        workspace: &["mvcc", "proto", "types"],
        layers: &[CORE, &["prost"]],
    },
    Package {
        folder: "crates/machine",
        workspace: &["auth", "disk", "lease", "mvcc", "proto", "types"],
        layers: &[CORE, &["arc-swap", "prost", "sha2"]],
    },
    Package {
        folder: "crates/upgrade",
        workspace: &["disk", "machine", "mvcc", "types", "wal"],
        layers: &[CORE, &["zstd"]],
    },
    Package {
        folder: "crates/etcd-data",
        workspace: &["auth", "disk", "machine", "mvcc", "proto", "types"],
        layers: &[CORE, &["flate2", "prost", "serde", "serde_json", "sha2"]],
    },
    Package {
        folder: "crates/backup",
        workspace: &["auth", "catalog", "disk", "lease", "machine", "mvcc", "types", "witness"],
        layers: &[
            CORE,
            RUNTIME,
            &["age", "jiff", "object_store", "prost", "sha2", "tempfile", "zstd"],
            &["async-trait", "http", "http-body", "reqwest", "serde_json"],
        ],
    },
    Package {
        folder: "crates/consensus",
        workspace: &[
            "disk",
            "etcd-data",
            "lease",
            "machine",
            "mvcc",
            "policy",
            "pool",
            "proto",
            "types",
            "upgrade",
            "wal",
            "witness",
        ],
        layers: &[CORE, RUNTIME, OPENRAFT, &["prost", "rand", "zstd"]],
    },
    Package {
        folder: "crates/peer",
        workspace: &["consensus", "machine", "metrics", "pool", "proto", "tls", "types"],
        layers: &[
            CORE,
            RUNTIME,
            &["aws-lc-rs", "hickory-resolver", "libc", "prost", "rustix", "socket2"],
            &["http", "http-body-util", "hyper", "hyper-util"],
        ],
    },
    Package {
        folder: "server",
        workspace: &[
            "auth",
            "backup",
            "catalog",
            "client",
            "consensus",
            "disk",
            "policy",
            "etcd-data",
            "heap",
            "http2",
            "lease",
            "machine",
            "metrics",
            "mvcc",
            "peer",
            "pool",
            "profile",
            "proto",
            "tls",
            "types",
            "wal",
            "watch",
            "witness",
        ],
        layers: &[CORE, RUNTIME, PROTOBUF, SERVER, &["flate2"]],
    },
    Package {
        folder: "client",
        workspace: &["proto", "tls", "types"],
        layers: &[CORE, RUNTIME, PROTOBUF, CLIENT],
    },
    Package {
        folder: "client/ctl",
        workspace: &["client", "policy", "proto", "random", "tls", "types"],
        layers: &[CORE, RUNTIME, PROTOBUF, CLIENT, COMMAND_LINE],
    },
    Package {
        folder: "crates/testkit",
        workspace: &["client", "disk", "proto", "server", "types", "witness"],
        layers: &[CORE, RUNTIME, PROTOBUF, TESTING, &["rustix"]],
    },
    Package {
        folder: "tests",
        workspace: &["client", "disk", "proto", "random", "testkit"],
        layers: &[RUNTIME, PROTOBUF, TESTING, PROTOBUF_GENERATOR, &["rustix"]],
    },
    Package {
        folder: "tests/faults/fuzz",
        workspace: &[
            "consensus",
            "disk",
            "heap",
            "http2",
            "machine",
            "mvcc",
            "proto",
            "random",
            "server",
            "types",
            "upgrade",
            "wal",
        ],
        // base64 is needed because the fuzz targets include a source file of `kvorumctl`.
        layers: &[
            CORE,
            RUNTIME,
            PROTOBUF,
            TESTING,
            &["base64", "http", "http-body", "sha2", "zstd"],
        ],
    },
    Package {
        folder: "tests/faults/checkers",
        workspace: &["proto", "types"],
        layers: &[CORE, &["prost"]],
    },
    Package {
        folder: "tests/faults/simulation",
        workspace: &[
            "backup",
            "catalog",
            "consensus",
            "disk",
            "policy",
            "checkers",
            "witness",
            "lease",
            "machine",
            "mvcc",
            "pool",
            "proto",
            "random",
            "types",
            "wal",
            "watch",
        ],
        layers: &[CORE, RUNTIME, OPENRAFT, TESTING, &["clap"]],
    },
];

/// Package names that do not describe the content.
const EMPTY_NAMES: [&str; 4] = ["common", "core", "helpers", "utils"];

/// Packages outside the workspace, which its build must leave out.
const OUTSIDE_THE_WORKSPACE: [&str; 2] =
    ["tests/etcd/compat/etcd-client", "tests/faults/fuzz/cargo-fuzz"];

/// Packages that replace one of the registry. They have its name and version, and no dependencies.
const REPLACEMENTS: [&str; 1] = ["crates/base2histogram"];

/// A parsed `Cargo.toml`.
pub struct Manifest {
    path: String,
    /// The folder of the manifest, without a trailing `/`; empty for the root.
    pub folder: String,
    text: String,
    pub table: Table,
}

impl Manifest {
    /// Parses the manifest at `path`.
    pub fn parse(path: &str, text: &str) -> Result<Manifest, Finding> {
        let table =
            text.parse().map_err(|error| Finding::new(path, 0, format!("no manifest: {error}")))?;
        let folder = path.trim_end_matches("Cargo.toml").trim_end_matches('/').to_owned();
        Ok(Manifest { path: path.to_owned(), folder, text: text.to_owned(), table })
    }

    /// The dependencies under `key`, name and requirement, with those for some targets only.
    pub fn dependencies(&self, key: &str) -> impl Iterator<Item = (&String, &Value)> {
        let targets = self.table.get("target").and_then(Value::as_table).into_iter().flatten();
        let tables = targets.filter_map(move |(_, target)| target.get(key));
        self.table.get(key).into_iter().chain(tables).filter_map(Value::as_table).flatten()
    }

    /// A finding at the first line that begins with `word`.
    pub fn finding(&self, word: &str, what: impl Into<String>) -> Finding {
        let line = self.text.lines().position(|line| line.trim_start().starts_with(word));
        Finding::new(&self.path, line.map_or(0, |line| line + 1), what)
    }
}

/// Checks all rules of this module.
pub fn check(manifest: &Manifest) -> Vec<Finding> {
    if manifest.folder.is_empty() || OUTSIDE_THE_WORKSPACE.contains(&manifest.folder.as_str()) {
        return Vec::new();
    }
    if REPLACEMENTS.contains(&manifest.folder.as_str()) {
        return needs_nothing(manifest);
    }
    let mut findings = name_is_its_folder(manifest);
    findings.extend(versions_stand_in_the_root(manifest));
    let Some(package) = PACKAGES.iter().find(|package| package.folder == manifest.folder) else {
        let what =
            "not in the table of tests/tests/tidy/manifests.rs: give it its place among the arrows";
        findings.push(manifest.finding("[package]", what));
        return findings;
    };
    for key in ["dependencies", "build-dependencies"] {
        for (name, _) in manifest.dependencies(key) {
            findings.extend(may_use(manifest, package, name, &[]));
        }
    }
    for (name, _) in manifest.dependencies("dev-dependencies") {
        findings.extend(may_test_with(manifest, package, name));
    }
    findings
}

fn needs_nothing(manifest: &Manifest) -> Vec<Finding> {
    let keys = ["dependencies", "build-dependencies", "dev-dependencies"];
    let needed = keys.iter().flat_map(|key| manifest.dependencies(key));
    let what = "a replacement of a package has no dependencies";
    needed.map(|(name, _)| manifest.finding(name, what)).collect()
}

fn name_is_its_folder(manifest: &Manifest) -> Vec<Finding> {
    let folder = manifest.folder.rsplit('/').next().unwrap_or_default();
    let name = manifest.table.get("package").and_then(|package| package.get("name"));
    let name = name.and_then(Value::as_str).unwrap_or_default();
    let mut findings = Vec::new();
    if name != format!("kvorum-{folder}") {
        let what = format!("the package in {folder}/ is called kvorum-{folder}, not {name:?}");
        findings.push(manifest.finding("name", what));
    }
    if EMPTY_NAMES.iter().any(|empty| name.ends_with(empty) || folder == *empty) {
        findings.push(
            manifest.finding("name", "a name that says nothing: call the crate by its one job"),
        );
    }
    findings
}

fn versions_stand_in_the_root(manifest: &Manifest) -> Vec<Finding> {
    let mut findings = Vec::new();
    for key in ["dependencies", "build-dependencies", "dev-dependencies"] {
        for (name, requirement) in manifest.dependencies(key) {
            let is_inherited = requirement.get("workspace").and_then(Value::as_bool) == Some(true);
            if !is_inherited {
                let what = format!(
                    "{name}: versions and paths stand in the root Cargo.toml, write workspace = true"
                );
                findings.push(manifest.finding(name, what));
            }
        }
    }
    for key in ["version", "edition", "rust-version", "license"] {
        let value = manifest.table.get("package").and_then(|package| package.get(key));
        if value.is_some_and(|value| value.get("workspace").is_none()) {
            findings.push(manifest.finding(key, format!("{key} stands in the root Cargo.toml")));
        }
    }
    let lints = manifest.table.get("lints").and_then(|lints| lints.get("workspace"));
    if lints.and_then(Value::as_bool) != Some(true) {
        findings.push(manifest.finding("[lints]", "inherit the lints: [lints] workspace = true"));
    }
    findings
}

fn may_use(manifest: &Manifest, package: &Package, name: &str, also: &[&str]) -> Option<Finding> {
    let folder = package.folder;
    if let Some(ours) = name.strip_prefix("kvorum-") {
        let what = format!(
            "{folder} must not depend on {ours}: the table in tests/tests/tidy/manifests.rs does not allow it"
        );
        return (!package.workspace.contains(&ours)).then(|| manifest.finding(name, what));
    }
    let is_listed =
        package.layers.iter().any(|layer| layer.contains(&name)) || also.contains(&name);
    let what = format!(
        "{name} is not on the list of {folder}'s layer: do without it, or list it with a reason"
    );
    (!is_listed).then(|| manifest.finding(name, what))
}

/// Tests may use the testing crates, the testkit, the simulation, and all dependencies of the package itself.
fn may_test_with(manifest: &Manifest, package: &Package, name: &str) -> Option<Finding> {
    if package.folder == "tests" {
        return None;
    }
    let is_for_tests = ["kvorum-random", "kvorum-simulation", "kvorum-testkit"].contains(&name)
        || TESTING.contains(&name);
    // Whoever uses the store needs a disk to test with.
    let is_store_disk = name == "kvorum-disk" && package.workspace.contains(&"mvcc");
    if is_for_tests || is_store_disk {
        None
    } else {
        may_use(manifest, package, name, PROTOBUF_GENERATOR)
    }
}

#[cfg(test)]
mod tests {
    use super::{Manifest, check};

    /// The findings for a manifest of the package in `folder` with additional `dependencies`.
    fn findings(folder: &str, dependencies: &str) -> Vec<String> {
        let name = folder.rsplit('/').next().expect("a folder has a last part");
        let text = format!(
            "[package]\nname = \"kvorum-{name}\"\nversion.workspace = true\n[lints]\nworkspace = true\n{dependencies}"
        );
        findings_of(&format!("{folder}/Cargo.toml"), &text)
    }

    fn findings_of(path: &str, text: &str) -> Vec<String> {
        let manifest = Manifest::parse(path, text).expect("the sample is a manifest");
        check(&manifest).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_dependency_that_is_not_allowed_is_found() {
        let upwards = findings("crates/wal", "[dependencies]\nkvorum-machine.workspace = true\n");
        assert_eq!(upwards.len(), 1);
        assert!(
            upwards[0]
                .starts_with("crates/wal/Cargo.toml:7: crates/wal must not depend on machine")
        );
        assert_eq!(findings("client", "[dependencies]\nkvorum-mvcc.workspace = true\n").len(), 1);
        assert_eq!(
            findings("server", "[dependencies]\nkvorum-testkit.workspace = true\n").len(),
            1
        );
        assert!(
            findings("server", "[dev-dependencies]\nkvorum-testkit.workspace = true\n").is_empty()
        );
        assert!(
            findings("crates/wal", "[dependencies]\nkvorum-disk.workspace = true\n").is_empty()
        );
    }

    #[test]
    fn a_third_party_crate_off_its_layers_list_is_found() {
        assert_eq!(findings("crates/wal", "[dependencies]\ntokio.workspace = true\n").len(), 1);
        assert_eq!(findings("crates/machine", "[dependencies]\nsled.workspace = true\n").len(), 1);
        assert_eq!(findings("server", "[dependencies]\nopenraft.workspace = true\n").len(), 1);
        assert_eq!(
            findings("crates/types", "[build-dependencies]\ncc.workspace = true\n").len(),
            1
        );
        assert!(
            findings("crates/wal", "[dev-dependencies]\ntempfile.workspace = true\n").is_empty()
        );
    }

    #[test]
    fn a_version_outside_the_root_is_found() {
        assert_eq!(findings("crates/wal", "[dependencies]\nbytes = \"1\"\n").len(), 1);
        assert_eq!(
            findings("crates/wal", "[dependencies]\nkvorum-disk = { path = \"../disk\" }\n").len(),
            1
        );
        let text = "[package]\nname = \"kvorum-wal\"\nversion = \"0.2.0\"\n";
        assert_eq!(
            findings_of("crates/wal/Cargo.toml", text).len(),
            2,
            "the version, and no lints"
        );
    }

    #[test]
    fn a_replacement_with_a_dependency_is_found() {
        let found = |dependencies: &str| {
            let text = format!("[package]\nname = \"base2histogram\"\n{dependencies}");
            findings_of("crates/base2histogram/Cargo.toml", &text).len()
        };
        assert_eq!(found(""), 0);
        assert_eq!(found("[dependencies]\nkvorum-types.workspace = true\n"), 1);
    }

    #[test]
    fn a_crate_outside_the_table_or_with_a_vague_name_is_found() {
        assert_eq!(findings("crates/utils", "").len(), 2);
        assert_eq!(findings("crates/mvcc-helpers", "").len(), 2);
        let text = "[package]\nname = \"kvorum-log\"\n[lints]\nworkspace = true\n";
        assert_eq!(findings_of("crates/wal/Cargo.toml", text).len(), 1);
    }
}
