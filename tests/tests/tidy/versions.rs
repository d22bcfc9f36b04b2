//! No page or message asks for a version of kvorum that does not exist yet.
//!
//! kvorum's versions are the numbers `0.MINOR.PATCH` in pages, in the sources outside of `tests/`, and in the protocol.

use crate::Finding;

/// The version of all packages.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A number up to this minor version is taken for kvorum's. A higher one is that of a library, such as openraft, unless it
/// follows the name.
const MINOR_MAX: u32 = 9;

/// The three numbers of a version below 1.
fn parse(word: &str) -> Option<[u32; 3]> {
    let numbers: Option<Vec<u32>> = word.split('.').map(|part| part.parse().ok()).collect();
    numbers?.try_into().ok().filter(|version: &[u32; 3]| version[0] == 0)
}

pub fn check(path: &str, content: &str) -> Vec<Finding> {
    let is_source =
        path.contains("/src/") && path.ends_with(".rs") || path.starts_with("proto/kvorum/");
    if path.starts_with("tests/") || !(is_source || path.ends_with(".md")) {
        return Vec::new();
    }
    let newest = parse(VERSION).expect("the rule has to change for version 1");
    let mut findings = Vec::new();
    for (number, line) in (1..).zip(content.lines()) {
        let words: Vec<&str> =
            line.split(|c: char| !c.is_ascii_alphanumeric() && c != '.').collect();
        for (place, word) in words.iter().enumerate() {
            let follows_name = words[..place].last() == Some(&"kvorum");
            let is_ours = |named: &[u32; 3]| follows_name || named[1] <= MINOR_MAX;
            if parse(word.trim_end_matches('.')).filter(is_ours).is_some_and(|named| named > newest)
            {
                findings.push(Finding::new(
                    path,
                    number,
                    format!("{word} is above the packages' version {VERSION}"),
                ));
            }
        }
    }
    findings
}

#[test]
fn a_later_version_is_found_in_pages_and_messages() {
    let next = format!("0.{}.0", parse(VERSION).expect("it is below 1")[1] + 1);
    for (path, line) in [
        ("docs/operate/users.md", format!("All members must be of version {next}.")),
        ("docs/start/install.md", "kvorum_0.99.1_amd64.deb".to_owned()),
        ("crates/machine/src/level.rs", format!("const FIRST: &str = {next:?};")),
    ] {
        assert_eq!(check(path, &line).len(), 1, "{line}");
    }
    let good =
        format!("kvorum {VERSION}, 0.1.0, etcd 3.7.4, openraft 0.99.0, 10.0.99.0 and 0.99 s");
    assert_eq!(check("README.md", &good), []);
}
