//! The house rules that a program can check, as one test over the whole tree.
//!
//! ```text
//!  every .rs file --> Source (syntax, tokens, test lines) --> shape, names, text, platform, circles, publishing
//!  every Cargo.toml -> Manifest ----------------------------> manifests, publishing, install
//!  every text file -----------------------------------------> text, addresses, versions, links
//!  all Sources, and the pages that quote their messages ----> logs
//!  all Sources, and the tables of the architecture ---------> determinism
//! ```
//!
//! A rule is a function from a file to findings; a finding names the file, the line and the remedy. Each rule has tests
//! that it reports a bad sample and accepts a good one, so that a broken rule is noticed. Exceptions from a rule (the
//! allowed dependencies, the third-party crates, the files that parse bytes) are in a table in its module.
//!
//! A Rust file with `@generated` in its first line is checked only as a text file, and for determinism.
//!
//! Not checked here, because cargo does it better: formatting, clippy's lints, missing documentation, unsafe code.

mod addresses;
mod circles;
mod determinism;
mod install;
mod links;
mod logs;
mod manifests;
mod names;
mod platform;
mod publishing;
mod shape;
mod source;
mod text;
mod versions;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use manifests::Manifest;
use source::Source;

/// A place where the tree breaks a rule, with the remedy.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Finding {
    /// Relative to the root, with `/`.
    file: String,
    /// The line number from 1; 0 for the whole file.
    line: usize,
    what: String,
}

impl Finding {
    fn new(file: &str, line: usize, what: impl Into<String>) -> Finding {
        Finding { file: file.to_owned(), line, what: what.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.what)
    }
}

/// Folders without sources of the project. In a linked work tree `.git` is a file.
const SKIPPED: [&str; 5] = [".git", ".peers", ".venv", "node_modules", "target"];

#[test]
fn the_tree_is_tidy() {
    let root = root();
    let files = files(&root);
    let mut findings = BTreeSet::new();
    let mut sources = Vec::new();
    let mut generated = Vec::new();
    let mut manifests = Vec::new();
    let mut tree = links::Tree::new();
    for path in &files {
        let content = std::fs::read_to_string(root.join(path)).ok();
        tree.insert(path.clone(), content.clone());
        let Some(content) = content else {
            continue; // Not text: a pinned example of a byte format, say.
        };
        findings.extend(text::names_nothing_outside(path, &content));
        findings.extend(addresses::check(path, &content));
        findings.extend(versions::check(path, &content));
        if path.ends_with(".rs") {
            match Source::parse(path, content) {
                Ok(source) if source::is_generated(&source.text) => generated.push(source),
                Ok(source) => sources.push(source),
                Err(finding) => _ = findings.insert(finding),
            }
        } else if path.ends_with("Cargo.toml") {
            match Manifest::parse(path, &content) {
                Ok(manifest) => manifests.push(manifest),
                Err(finding) => _ = findings.insert(finding),
            }
        }
    }
    source::mark_test_files(&mut sources);
    for source in &sources {
        findings.extend(shape::check(source));
        findings.extend(names::check(source));
        findings.extend(platform::check(source));
        findings.extend(publishing::check_paths(source));
        findings.extend(text::ascii_but_in_strings(source));
        findings.extend(text::docs_name_the_thing(source));
    }
    findings.extend(circles::check(&sources));
    let architecture = std::fs::read_to_string(root.join(determinism::PAGE)).unwrap_or_default();
    findings.extend(determinism::check(&architecture, sources.iter().chain(&generated)));
    let installation = std::fs::read_to_string(root.join(install::PAGE)).unwrap_or_default();
    findings.extend(install::check(&installation, &manifests));
    for manifest in &manifests {
        findings.extend(manifests::check(manifest));
        findings.extend(publishing::check_internal(manifest, &sources));
    }
    findings.extend(publishing::check_dependencies(&manifests));
    findings.extend(names::listed_files_exist(&files));
    findings.extend(links::check(&tree));
    findings.extend(logs::check(&sources, &root));
    assert!(sources.len() > 10 && manifests.len() > 10, "the walk found next to nothing");
    report(&findings);
}

/// Fails with one line for each finding, so that one run names everything.
fn report(findings: &BTreeSet<Finding>) {
    let lines: Vec<String> = findings.iter().map(Finding::to_string).collect();
    assert!(lines.is_empty(), "{} untidy places:\n{}", lines.len(), lines.join("\n"));
}

fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("the tests package is a folder of the workspace").to_owned()
}

/// Every file of the tree, relative to `root`, sorted.
fn files(root: &Path) -> Vec<String> {
    let walk = walkdir::WalkDir::new(root).sort_by_file_name().into_iter();
    walk.filter_entry(|entry| {
        let name = entry.file_name().to_string_lossy();
        entry.depth() == 0 || !SKIPPED.contains(&&*name)
    })
    .map(|entry| entry.expect("a file of the tree can be listed"))
    .filter(|entry| entry.file_type().is_file())
    .map(|entry| {
        let path = entry.path().strip_prefix(root).expect("the walk stays under its root");
        path.to_string_lossy().replace('\\', "/")
    })
    .collect()
}
