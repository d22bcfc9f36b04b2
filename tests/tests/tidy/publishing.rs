//! Rules for publishing. `cargo package --workspace` needs them, and takes too long to run as a test.
//!
//! - A dependency on a package of the workspace has its version, which counts once both are in a registry.
//! - Three packages are for users. Each other one says first that it is internal, and is pinned with `=`, so that its API
//!   may change in any release.
//! - A package that another depends on is published too. Only tests may use one that is not: it has no version, so cargo
//!   leaves it out.
//! - Compiled code takes no file from outside the package's folder. A symbolic link in the folder is packaged as the
//!   file that it points to.

use toml::{Table, Value};

use crate::Finding;
use crate::manifests::Manifest;
use crate::source::Source;

/// The start of the path of a file in a folder further up.
const UP: &str = "../";

/// The packages that are meant for users.
const PUBLIC: [&str; 4] = ["kvorum-client", "kvorum-ctl", "kvorum-server", "kvorum-testkit"];
/// The start of the description, and of the docs, of every other published package.
const INTERNAL: &str = "Internal to kvorum: ";

/// Checks the dependencies between the packages of the workspace.
pub fn check_dependencies(manifests: &[Manifest]) -> Vec<Finding> {
    let Some(root) = manifests.iter().find(|manifest| manifest.folder.is_empty()) else {
        return vec![Finding::new("Cargo.toml", 0, "there is no manifest of the workspace")];
    };
    let workspace = root.table.get("workspace");
    let version = workspace.and_then(|table| table.get("package")?.get("version")?.as_str());
    let ours = workspace.and_then(|table| table.get("dependencies")?.as_table());
    let unpublished: Vec<&str> =
        manifests.iter().filter_map(|manifest| unpublished_name(&manifest.table)).collect();
    let mut left_out = Vec::new();
    let mut findings = Vec::new();
    for (name, requirement) in ours.into_iter().flatten() {
        let pin = if PUBLIC.contains(&name.as_str()) { "" } else { "=" };
        let expected = format!("{pin}{}", version.unwrap_or_default());
        let required = requirement.get("version").and_then(Value::as_str);
        if unpublished.contains(&name.as_str()) && required.is_none() {
            left_out.push(name);
        } else if name.starts_with("kvorum-") && required != Some(&expected) {
            let what = format!("{name} needs the version {expected:?} beside its path");
            findings.push(root.finding(name, what));
        }
    }
    // A package with a workspace of its own is not packaged with the others.
    let is_member = |manifest: &&Manifest| !manifest.table.contains_key("workspace");
    for manifest in manifests.iter().filter(is_member) {
        for key in ["dependencies", "build-dependencies", "dev-dependencies"] {
            for (name, _) in manifest.dependencies(key) {
                let is_left_out = key == "dev-dependencies" && left_out.contains(&name);
                if unpublished.contains(&name.as_str()) && !is_left_out {
                    let what = format!(
                        "{name} has publish = false, so that cargo cannot package its dependents: publish it"
                    );
                    findings.push(manifest.finding(name, what));
                }
            }
        }
    }
    findings
}

/// Checks that a published package that is not for users says so, in its description and in its first doc line.
pub fn check_internal(manifest: &Manifest, sources: &[Source]) -> Vec<Finding> {
    let field = |key: &str| manifest.table.get("package")?.get(key)?.as_str();
    let is_internal = field("name").is_some_and(|name| !PUBLIC.contains(&name));
    if !is_internal || unpublished_name(&manifest.table).is_some() {
        return Vec::new();
    }
    let what = format!("the package is not for users: begin with {INTERNAL:?}");
    let mut findings = Vec::new();
    if !field("description").is_some_and(|text| text.starts_with(INTERNAL)) {
        findings.push(manifest.finding("description", what.clone()));
    }
    let path = format!("{}/src/lib.rs", manifest.folder);
    let lib = sources.iter().find(|source| source.path == path);
    if !lib.is_some_and(|lib| lib.text.starts_with(&format!("//! {INTERNAL}"))) {
        findings.push(Finding::new(&path, 1, what));
    }
    findings
}

/// The name of a package with `publish = false`.
fn unpublished_name(manifest: &Table) -> Option<&str> {
    let package = manifest.get("package")?;
    let is_unpublished = package.get("publish").and_then(Value::as_bool) == Some(false);
    package.get("name")?.as_str().filter(|_| is_unpublished)
}

/// Finds strings with a path that leaves the folder of the package, in code that its dependents compile.
pub fn check_paths(source: &Source) -> Vec<Finding> {
    let depth = match source.path.split_once("/src/") {
        Some((_, below)) => 1 + below.matches('/').count(),
        None if source.path.ends_with("/build.rs") => 0,
        None => return Vec::new(),
    };
    let mut findings = Vec::new();
    for (number, line) in (1..).zip(source.text.lines()) {
        if source.test_lines.iter().any(|lines| lines.contains(&number)) {
            continue;
        }
        let strings = line.match_indices("\"../").filter_map(|(at, _)| line.get(at + 1..));
        for path in strings {
            let up_count = path.len() - path.trim_start_matches(UP).len();
            if up_count / UP.len() > depth {
                let what =
                    "the published package lacks this file: link to it from the package's folder";
                findings.push(Finding::new(&source.path, number, what));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::{check_dependencies, check_internal, check_paths};
    use crate::manifests::Manifest;
    use crate::source::sample;

    const ROOT: &str =
        "[workspace.package]\nversion = \"0.1.0\"\n[workspace.dependencies]\nbytes = \"1\"\n";

    fn findings(ours: &str, wal: &str) -> Vec<String> {
        let wal = format!("[package]\nname = \"kvorum-wal\"\n{wal}");
        let manifests = [
            ("Cargo.toml", format!("{ROOT}{ours}")),
            ("crates/wal/Cargo.toml", wal),
            ("server/Cargo.toml", "[dependencies]\nkvorum-wal.workspace = true\n".to_owned()),
        ];
        let manifests: Vec<Manifest> = manifests
            .iter()
            .map(|(path, text)| Manifest::parse(path, text).expect("the sample is a manifest"))
            .collect();
        check_dependencies(&manifests).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_dependency_without_the_right_version_is_found() {
        let good = "kvorum-wal = { path = \"crates/wal\", version = \"=0.1.0\" }\n";
        assert!(findings(good, "publish.workspace = true\n").is_empty());
        for bad in ["", ", version = \"0.0.9\"", ", version = \"=0.0.9\"", ", version = \"0.1.0\""]
        {
            let line = format!("kvorum-wal = {{ path = \"crates/wal\"{bad} }}\n");
            let found = findings(&line, "");
            assert_eq!(found.len(), 1, "{line}");
            assert!(
                found[0].starts_with("Cargo.toml:5: kvorum-wal needs the version"),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_dependency_that_is_not_published_is_found() {
        let found = findings("", "publish = false\n");
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("server/Cargo.toml:2: kvorum-wal has publish"), "{found:?}");
    }

    #[test]
    fn an_internal_package_that_does_not_say_so_is_found() {
        let count = |name: &str, description: &str, docs: &str| {
            let text = format!("[package]\nname = {name:?}\ndescription = {description:?}\n");
            let manifest = Manifest::parse("crates/a/Cargo.toml", &text).expect("it is a manifest");
            check_internal(&manifest, &[sample("crates/a/src/lib.rs", &format!("//! {docs}\n"))])
                .len()
        };
        let marked = "Internal to kvorum: a log.";
        assert_eq!(count("kvorum-wal", marked, marked), 0);
        assert_eq!(count("kvorum-wal", "A log.", marked), 1);
        assert_eq!(count("kvorum-wal", marked, "A log."), 1);
        assert_eq!(count("kvorum-client", "A client.", "A client."), 0);
    }

    #[test]
    fn a_file_from_outside_the_package_is_found() {
        let lines = |path: &str, text: &str| -> Vec<usize> {
            check_paths(&sample(path, text)).iter().map(|finding| finding.line).collect()
        };
        let include = |path: &str| format!("const A: &[u8] = include_bytes!(\"{path}\");\n");
        assert_eq!(lines("crates/wal/src/a.rs", &include("../../b")), [1]);
        assert_eq!(lines("crates/wal/build.rs", &include("../b")), [1]);
        assert_eq!(lines("tests/faults/fuzz/src/targets/a.rs", &include("../../../b")), [1]);
        assert!(lines("tests/faults/fuzz/src/targets/a.rs", &include("../../b")).is_empty());
        assert!(lines("crates/wal/src/a.rs", &include("../b")).is_empty());
        assert!(lines("crates/wal/tests/a.rs", &include("../../b")).is_empty());
        let test = format!("#[cfg(test)]\nmod tests {{\n{}}}\n", include("../../b"));
        assert!(lines("crates/wal/src/a.rs", &test).is_empty());
    }
}
