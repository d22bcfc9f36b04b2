//! A rule for the crates below `consensus`: no async, clock, random numbers or threads, except as the architecture lists.
//!
//! The rule reads the crates and the exceptions from the two tables of that page, so the page cannot become wrong: a use
//! that it does not list is a finding, and so is an exception that no code needs. Tests and examples are exempt, and
//! generated code is not.

use std::collections::BTreeSet;

use crate::Finding;
use crate::source::Source;

/// The page with both tables.
pub const PAGE: &str = "docs/architecture.md";

/// The start of the last row of the table of crates that the rule does not cover.
const CONSENSUS_ROW: &str = "| `crates/consensus` |";
/// The start of the head of the table of exceptions.
const EXCEPTIONS_HEAD: &str = "| crate | uses |";

/// The things that a test cannot control, by their names on the page, each with the tokens that show a use.
const EFFECTS: [(&str, &[&[&str]]); 4] = [
    ("async", &[&["async"], &["await"], &["Future", "<"], &["tokio"]]),
    (
        "clock",
        &[
            &["Instant", "::", "now"],
            &["SystemTime", "::", "now"],
            &["UnixTime", "::", "now"],
            &[".", "elapsed", "("],
            &["sleep"],
        ],
    ),
    (
        "random numbers",
        &[&["rand", "::"], &["getrandom"], &["RandomState"], &["KeyPair", "::", "generate"]],
    ),
    (
        "threads",
        &[
            &["thread", "::", "Builder"],
            &["thread", "::", "scope"],
            &["thread", "::", "{"],
            &["spawn"],
            &["spawn_blocking"],
        ],
    ),
];

/// Checks `sources` against `page`, the text of [`PAGE`].
pub fn check<'a>(page: &str, sources: impl IntoIterator<Item = &'a Source>) -> Vec<Finding> {
    let covered: BTreeSet<&str> =
        rows_after(page, CONSENSUS_ROW).flat_map(|(_, cells)| crate_names(cells[0])).collect();
    if covered.is_empty() {
        return vec![Finding::new(PAGE, 0, "the table of crates has no rows below consensus")];
    }
    let exceptions = exceptions(page);
    let mut used = BTreeSet::new();
    let mut findings = Vec::new();
    for source in sources {
        let Some(name) = crate_of(source).filter(|name| covered.contains(name)) else { continue };
        for (effect, patterns) in EFFECTS {
            let is_listed = exceptions.iter().any(|(_, listed)| *listed == (name, effect));
            for at in patterns.iter().flat_map(|pattern| source.find(pattern)) {
                used.insert((name, effect));
                if !is_listed {
                    let what = format!(
                        "no {effect} below consensus: take it as an argument, offer a step function, \
                         or list the exception in {PAGE}"
                    );
                    findings.push(Finding::new(&source.path, source.tokens[at].line, what));
                }
            }
        }
    }
    for (line, (name, effect)) in exceptions {
        if !used.contains(&(name, effect)) {
            let what = format!("{name} uses no {effect}: delete the exception");
            findings.push(Finding::new(PAGE, line, what));
        }
    }
    findings
}

/// The exceptions on the page: the line, the crate and the effect.
fn exceptions(page: &str) -> Vec<(usize, (&str, &str))> {
    let mut exceptions = Vec::new();
    for (line, cells) in rows_after(page, EXCEPTIONS_HEAD) {
        for name in crate_names(cells[0]) {
            exceptions.extend(cells[1].split(", ").map(|effect| (line, (name, effect))));
        }
    }
    exceptions
}

/// The line numbers and cells of a table's rows after the row that begins with `start`.
fn rows_after<'a>(page: &'a str, start: &'a str) -> impl Iterator<Item = (usize, Vec<&'a str>)> {
    let lines = (1..).zip(page.lines()).skip_while(move |(_, line)| !line.starts_with(start));
    let rows = lines.skip(1).take_while(|(_, line)| line.starts_with('|'));
    rows.map(|(number, row)| (number, row.split('|').skip(1).map(str::trim).collect()))
}

/// The names in backticks in a cell, without `crates/`.
fn crate_names(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2).map(|name| name.trim_start_matches("crates/"))
}

/// The name of the folder in `crates` whose library has this file. None for tests and examples.
fn crate_of(source: &Source) -> Option<&str> {
    let (name, rest) = source.path.strip_prefix("crates/")?.split_once('/')?;
    (rest.starts_with("src/") && !source.is_test).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::source::sample;

    const CRATES: &str = "| `crates/peer` | a |\n| `crates/consensus` | b |\n| `crates/wal` | c |\n\
                          | `crates/types`, `pool` | d |\n\n";
    const BAD: &str = "async fn a() {\n Instant::now();\n rand::random();\n thread::spawn(b);\n}\n";

    fn lines(page: &str, path: &str, text: &str) -> Vec<usize> {
        check(page, [&sample(path, text)]).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn async_a_clock_a_random_number_or_a_thread_below_consensus_is_found() {
        assert_eq!(lines(CRATES, "crates/wal/src/a.rs", BAD), [1, 2, 3, 4]);
        assert_eq!(lines(CRATES, "crates/pool/src/a.rs", BAD), [1, 2, 3, 4]);
    }

    #[test]
    fn higher_crates_tests_and_examples_may_use_them() {
        for path in ["peer/src", "consensus/src", "wal/tests", "wal/examples"] {
            assert!(lines(CRATES, &format!("crates/{path}/a.rs"), BAD).is_empty(), "{path}");
        }
    }

    #[test]
    fn an_exception_allows_only_what_it_lists_and_must_be_needed() {
        let page = format!(
            "{CRATES}| crate | uses | for |\n|---|---|---|\n| `wal` | clock, threads | e |\n"
        );
        assert_eq!(lines(&page, "crates/wal/src/a.rs", BAD), [1, 3]);
        assert_eq!(lines(&page, "crates/wal/src/a.rs", "fn a() { Instant::now(); }"), [8]);
    }

    #[test]
    fn a_page_without_the_table_of_crates_is_found() {
        assert_eq!(lines("# Architecture\n", "crates/wal/src/a.rs", ""), [0]);
    }
}
