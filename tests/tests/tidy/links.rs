//! Everything that the docs point to exists, and so does every page that a message, a comment or a script names.

use std::collections::BTreeMap;

use crate::Finding;

/// The content of every file by its path; `None` for a file that is not text.
pub type Tree = BTreeMap<String, Option<String>>;

/// Pages on which a long name in snake case is that of a test.
const TEST_PAGES: [&str; 2] = ["docs/develop/guarantees.md", "docs/internals/regressions.md"];

/// The beginnings that mark a word as a path in the repository.
const FOLDERS: [&str; 6] = ["client/", "crates/", "packaging/", "proto/", "server/", "tests/"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    // The samples of the rules name pages that do not exist.
    for (path, text) in tree.iter().filter(|(path, _)| !path.starts_with("tests/tests/tidy/")) {
        let Some(text) = text else { continue };
        for (number, line) in (1..).zip(text.lines()) {
            let mut missing: Vec<&str> = page_names(line).collect();
            missing.retain(|page| !has_target(tree, page));
            if path.ends_with(".md") {
                missing.extend(links(line).filter(|link| !has_target(tree, &resolve(path, link))));
            }
            if path.starts_with("docs/") {
                missing.extend(code_spans(line).filter(|code| is_missing_source(tree, code)));
            }
            if TEST_PAGES.contains(&path.as_str()) {
                missing.extend(code_spans(line).filter(|code| is_missing_test(tree, code)));
            }
            for name in missing {
                findings.push(Finding::new(path, number, format!("{name} does not exist")));
            }
        }
    }
    findings
}

/// The texts between backticks.
pub fn code_spans(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

/// The targets of Markdown links, without those on other servers.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let targets = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// The words that name a page by its path from the root.
fn page_names(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_alphanumeric() && !"/.-_#".contains(c));
    let pages = words.filter(|word| word.starts_with("docs/") && word.contains(".md"));
    pages.map(|page| page.trim_end_matches('.'))
}

/// The path from the root, with its anchor, of a link on `page`.
fn resolve(page: &str, link: &str) -> String {
    if link.starts_with('#') {
        return format!("{page}{link}");
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            ".." if !parts.is_empty() => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

fn has_target(tree: &Tree, target: &str) -> bool {
    let Some((path, anchor)) = target.split_once('#') else {
        let folder = format!("{target}/");
        return tree.contains_key(target) || tree.keys().any(|path| path.starts_with(&folder));
    };
    let Some(Some(text)) = tree.get(path) else { return false };
    let outside_code = text.split("```").step_by(2).flat_map(str::lines);
    outside_code.filter(|line| line.starts_with('#')).any(|heading| anchor_of(heading) == anchor)
}

/// The anchor that a repository's web page gives to a heading.
fn anchor_of(heading: &str) -> String {
    let mut anchor = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    anchor
}

/// True if `code` begins with the path of a source file or folder that is not there. Leading folders may be left out.
fn is_missing_source(tree: &Tree, code: &str) -> bool {
    let word = code.split(' ').next().unwrap_or(code).trim_end_matches('/');
    let is_path = FOLDERS.iter().any(|folder| word.starts_with(folder))
        || word.contains("/src/")
        || word.contains('/') && word.ends_with(".rs");
    let part = format!("/{word}/");
    is_path && !word.contains('*') && !tree.keys().any(|path| format!("/{path}/").contains(&part))
}

fn is_missing_test(tree: &Tree, code: &str) -> bool {
    let signature = format!("fn {code}(");
    code.matches('_').count() >= 3 && !tree.values().flatten().any(|text| text.contains(&signature))
}

#[test]
fn only_names_without_a_target_are_found() {
    let finding_count = |line: &str| {
        let files = [
            (TEST_PAGES[0], line),
            ("docs/b.md", "## It's here\n```\n# comment\n```"),
            ("crates/wal/src/log.rs", "fn a_log_is_synced() {}"),
        ];
        check(&files.map(|(path, text)| (path.to_owned(), Some(text.to_owned()))).into()).len()
    };
    assert_eq!(
        finding_count("[a](../b.md#its-here) docs/b.md. `wal/src/log.rs` `a_log_is_synced`"),
        0
    );
    assert_eq!(finding_count("[a](b.md) [a](../b.md#comment) [a](#a) docs/c.md"), 4);
    assert_eq!(finding_count("`wal/src/lo` `a_log_is_lost`"), 2);
}
