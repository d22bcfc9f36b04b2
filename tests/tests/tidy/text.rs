//! Rules for text: code is ASCII, doc comments begin with the thing they describe, and no file refers to places outside
//! the project.

use proc_macro2::{TokenStream, TokenTree};

use crate::Finding;
use crate::source::Source;

/// Words for places and papers outside the project. They are split here so that this file passes its own rule.
const OUTSIDE: [&str; 8] = [
    concat!("sha", "red/"),
    concat!("/wo", "rk/"),
    concat!("/tmp/", "plan"),
    concat!("/ro", "ot/"),
    concat!("/ho", "me/"),
    concat!("DESI", "GN.md"),
    concat!("DESI", "GN section"),
    concat!("STY", "LE.md"),
];

/// Files that are verbatim copies from elsewhere.
const QUOTED_FILES: [&str; 1] = ["LICENSE"];

/// Finds the words of [`OUTSIDE`], except at the end of a longer word.
pub fn names_nothing_outside(path: &str, content: &str) -> Vec<Finding> {
    if QUOTED_FILES.contains(&path) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (number, line) in (1..).zip(content.lines()) {
        for word in OUTSIDE {
            let starts = line.match_indices(word).map(|(at, _)| &line[..at]);
            let is_word =
                |before: &str| !before.ends_with(|c: char| c.is_alphanumeric() || c == '_');
            if starts.into_iter().any(is_word) {
                let what = format!(
                    "{word:?} points outside the project: say here what is needed from there"
                );
                findings.push(Finding::new(path, number, what));
            }
        }
    }
    findings
}

/// Checks that code and comments are ASCII. Strings may hold other characters.
pub fn ascii_but_in_strings(source: &Source) -> Vec<Finding> {
    if source.text.is_ascii() {
        return Vec::new();
    }
    let stream: TokenStream = source.text.parse().expect("the source has been parsed before");
    let mut strings = Vec::new();
    collect_strings(stream, &source.text, &mut strings);
    let mut findings = Vec::new();
    let mut offset = 0;
    for (number, line) in (1..).zip(source.text.split_inclusive('\n')) {
        let foreign = line.char_indices().find(|(at, c)| {
            !c.is_ascii() && !strings.iter().any(|string| string.contains(&(offset + at)))
        });
        if let Some((_, c)) = foreign {
            let what =
                format!("{c:?} is not ASCII: code and comments are, only strings may hold more");
            findings.push(Finding::new(&source.path, number, what));
        }
        offset += line.len();
    }
    findings
}

/// First words of a doc comment that ask a question, or point to another comment, where a noun or a verb belongs.
const RIDDLES: [&str; 5] = ["The same", "What", "Whether", "Who", "Whom"];

/// Checks that no doc comment begins with one of [`RIDDLES`].
pub fn docs_name_the_thing(source: &Source) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut is_continued = false;
    for (number, line) in (1..).zip(source.text.lines()) {
        let line = line.trim_start();
        let Some(doc) = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) else {
            is_continued = false;
            continue;
        };
        let starts_with = |word: &&&str| {
            let rest = doc.trim_start().strip_prefix(**word);
            rest.is_some_and(|rest| !rest.starts_with(|c: char| c.is_alphanumeric()))
        };
        if !is_continued && let Some(word) = RIDDLES.iter().find(starts_with) {
            let what = format!(
                "a doc comment begins with {word:?}: name the thing, then say what it does (docs/internals/style.md)"
            );
            findings.push(Finding::new(&source.path, number, what));
        }
        is_continued = true;
    }
    findings
}

/// The byte ranges of string and character literals. Doc comments are literals too, but are left out.
fn collect_strings(stream: TokenStream, text: &str, into: &mut Vec<std::ops::Range<usize>>) {
    let mut waiting = vec![stream];
    while let Some(stream) = waiting.pop() {
        for tree in stream {
            match tree {
                TokenTree::Group(group) => waiting.push(group.stream()),
                TokenTree::Literal(literal) => {
                    let range = literal.span().byte_range();
                    let is_comment =
                        text.get(range.clone()).is_none_or(|text| text.starts_with('/'));
                    into.extend((!is_comment).then_some(range));
                }
                TokenTree::Ident(_) | TokenTree::Punct(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        OUTSIDE, RIDDLES, ascii_but_in_strings, docs_name_the_thing, names_nothing_outside,
    };
    use crate::source::sample;

    #[test]
    fn a_word_that_points_outside_is_found_in_any_file() {
        for word in OUTSIDE {
            let found = names_nothing_outside("docs/a.md", &format!("one\nsee {word} there\n"));
            assert_eq!(found.len(), 1, "{word}");
            assert_eq!(found[0].line, 2);
        }
        assert!(names_nothing_outside("LICENSE", OUTSIDE[0]).is_empty());
        assert!(names_nothing_outside("docs/a.md", &format!("un{}", OUTSIDE[0])).is_empty());
    }

    #[test]
    fn a_doc_comment_that_begins_with_a_riddle_is_found() {
        let lines = |text: &str| -> Vec<usize> {
            docs_name_the_thing(&sample("server/src/a.rs", text)).iter().map(|f| f.line).collect()
        };
        for word in RIDDLES {
            assert_eq!(
                lines(&format!("//! {word} is asked.\n\n/// {word} a\nfn b() {{}}\n")),
                [1, 3]
            );
            // Further lines of a comment, longer words and plain comments may begin so.
            let good = format!(
                "/// A\n/// {word} b\nfn c() {{}}\n/// {word}ever\nfn d() {{}}\n// {word} e\n"
            );
            assert!(lines(&good).is_empty());
        }
    }

    #[test]
    fn a_foreign_letter_outside_a_string_is_found() {
        let lines = |text: &str| -> Vec<usize> {
            ascii_but_in_strings(&sample("server/src/a.rs", text)).iter().map(|f| f.line).collect()
        };
        assert_eq!(lines("// \u{2192}\nfn a() {}\n"), [1]);
        assert_eq!(lines("/// \u{2192}\nfn a() {}\n"), [1]);
        assert_eq!(lines("fn a() { b(\"\u{2192}\") } // \u{2192}\n"), [1]);
        assert!(lines("fn a() { b(\"\u{2192}\", '\u{2192}') }\n").is_empty());
    }
}
