//! Keeps the table of WARN and ERROR lines complete.
//!
//! [`PAGE`] explains every such line of the server to operators. Each `warn!` and `error!` outside of tests needs a row
//! with its message, word for word, and each row needs a string in the code. `{...}` stands for what varies, as in the
//! source. Warnings about flags and variables are created before the log is open, and logged as `{warning}`: the table
//! has a row for each, but this test cannot tell if one of them is missing.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};

use crate::Finding;
use crate::source::Source;

/// The page with the table.
pub const PAGE: &str = "docs/reference/logs.md";

/// Folders whose sources are checked: everything that runs in a server.
const FOLDERS: [&str; 2] = ["crates/", "server/"];

/// A level, as the log prints it, and a message.
type Entry = (&'static str, String);

/// Compares the messages in `sources` with the rows of `page`.
pub fn check(sources: &[Source], page: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut logged = BTreeSet::new();
    let rows: Vec<(usize, Entry)> = rows(page);
    let is_server = |source: &&Source| FOLDERS.iter().any(|folder| source.path.starts_with(folder));
    let servers: Vec<&Source> =
        sources.iter().filter(|source| !source.is_test).filter(is_server).collect();
    for source in &servers {
        for (line, level, message) in messages(source) {
            let Some(message) = message else {
                let what = format!("this {level} has no literal message: {PAGE} must name it");
                findings.push(Finding::new(&source.path, line, what));
                continue;
            };
            let entry = (level, message);
            if !rows.iter().any(|(_, row)| *row == entry) {
                let (level, message) = &entry;
                let row = format!("| {level} | {} | (meaning) | (what to do) |", escaped(message));
                let what = format!("{PAGE} does not explain this line to operators, add: {row}");
                findings.push(Finding::new(&source.path, line, what));
            }
            logged.insert(entry);
        }
    }
    for (line, entry) in &rows {
        let has_other_level = logged.iter().any(|(_, message)| *message == entry.1);
        let is_created_elsewhere = || servers.iter().any(|source| has_string(source, &entry.1));
        if !logged.contains(entry) && (has_other_level || !is_created_elsewhere()) {
            let what =
                format!("no source logs this {} any more: correct or remove the row", entry.0);
            findings.push(Finding::new(PAGE, *line, what));
        }
    }
    findings
}

/// The rows of all tables whose first column is a level, with their line numbers.
fn rows(page: &str) -> Vec<(usize, Entry)> {
    let row = |(number, line): (usize, &str)| {
        let line = line.strip_prefix("| ")?.replace("\\|", "\0");
        let mut cells = line.split(" | ");
        let level =
            ["ERROR", "WARN"].into_iter().find(|level| cells.clone().next() == Some(*level))?;
        Some((number, (level, cells.nth(1)?.replace('\0', "|"))))
    };
    (1..).zip(page.lines()).filter_map(row).collect()
}

fn escaped(message: &str) -> String {
    message.replace('|', "\\|")
}

/// The line, the level and the message of every `warn!` and `error!` outside of tests. The message is `None` if it is
/// no literal.
fn messages(source: &Source) -> Vec<(usize, &'static str, Option<String>)> {
    let mut found = Vec::new();
    let stream: TokenStream = source.text.parse().expect("the source has been parsed before");
    let mut waiting = vec![stream];
    while let Some(stream) = waiting.pop() {
        let trees: Vec<TokenTree> = stream.into_iter().collect();
        for (at, tree) in trees.iter().enumerate() {
            let TokenTree::Group(group) = tree else { continue };
            waiting.push(group.stream());
            let [.., TokenTree::Ident(name), TokenTree::Punct(mark)] = &trees[..at] else {
                continue;
            };
            let level = match name.to_string().as_str() {
                "warn" => "WARN",
                "error" => "ERROR",
                _ => continue,
            };
            let line = name.span().start().line;
            if mark.as_char() == '!' && !source.test_lines.iter().any(|lines| lines.contains(&line))
            {
                found.push((line, level, message(group.stream())));
            }
        }
    }
    found
}

/// True if the code outside of tests has this string, in a call of `format!` for example.
fn has_string(source: &Source, text: &str) -> bool {
    let stream: TokenStream = source.text.parse().expect("the source has been parsed before");
    let mut waiting = vec![stream];
    while let Some(stream) = waiting.pop() {
        for tree in stream {
            match tree {
                TokenTree::Group(group) => waiting.push(group.stream()),
                TokenTree::Literal(literal) => {
                    let line = literal.span().start().line;
                    let is_test = source.test_lines.iter().any(|lines| lines.contains(&line));
                    if !is_test
                        && matches!(syn::Lit::new(literal), syn::Lit::Str(found) if found.value() == text)
                    {
                        return true;
                    }
                }
                TokenTree::Ident(_) | TokenTree::Punct(_) => {}
            }
        }
    }
    false
}

/// The first string that is an argument of its own, and not the value of a field.
fn message(arguments: TokenStream) -> Option<String> {
    let mut starts_argument = true;
    for tree in arguments {
        if starts_argument
            && let TokenTree::Literal(literal) = &tree
            && let syn::Lit::Str(text) = syn::Lit::new(literal.clone())
        {
            return Some(text.value());
        }
        starts_argument = matches!(&tree, TokenTree::Punct(mark) if mark.as_char() == ',');
    }
    None
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::source::sample;

    const PAGE: &str = "| level | message | means | do |\n|---|---|---|---|\n\
                        | WARN | disk is full: a \\| b | x | y |\n| ERROR | {message} | x | y |\n";
    const CODE: &str = "fn a() {\n    tokio::select! { _ = b => {\n        tracing::warn!(%c, d = \"e\", \"disk is \\\n             full: a | b\");\n    } }\n    \
                        error!(\"{message}\");\n}\n";

    fn lines(path: &str, code: &str, page: &str) -> Vec<(String, usize)> {
        let found = check(&[sample(path, code)], page);
        found.into_iter().map(|finding| (finding.file, finding.line)).collect()
    }

    #[test]
    fn a_table_with_every_message_is_accepted() {
        assert!(lines("server/src/a.rs", CODE, PAGE).is_empty());
    }

    #[test]
    fn a_message_without_a_row_and_a_row_without_a_message_are_found() {
        let code = CODE.replace("disk is", "the disk is");
        let places = [("server/src/a.rs".to_owned(), 3), (super::PAGE.to_owned(), 3)];
        assert_eq!(lines("server/src/a.rs", &code, PAGE), places);
        let other_level = CODE.replace("error!", "warn!");
        let places = [("server/src/a.rs".to_owned(), 6), (super::PAGE.to_owned(), 4)];
        assert_eq!(lines("server/src/a.rs", &other_level, PAGE), places);
    }

    #[test]
    fn a_row_for_a_warning_that_is_created_elsewhere_is_accepted() {
        let page = "| WARN | {a} is odd | x | y |\n";
        assert!(lines("server/src/a.rs", "fn b() { format!(\"{a} is odd\"); }\n", page).is_empty());
        assert_eq!(lines("server/src/a.rs", "fn b() {}\n", page), [(super::PAGE.to_owned(), 1)]);
    }

    #[test]
    fn a_message_that_is_no_literal_is_found() {
        let code = "fn a() {\n    warn!(reason = \"b\", MESSAGE);\n}\n";
        assert_eq!(lines("crates/wal/src/a.rs", code, ""), [("crates/wal/src/a.rs".to_owned(), 2)]);
    }

    #[test]
    fn tests_and_clients_may_log_what_they_like() {
        let tested = format!("#[cfg(test)]\nmod tests {{\n{CODE}}}\n");
        assert!(lines("server/src/a.rs", &tested, "").is_empty());
        assert!(lines("server/tests/a.rs", CODE, "").is_empty());
        assert!(lines("client/src/a.rs", CODE, "").is_empty());
    }
}
