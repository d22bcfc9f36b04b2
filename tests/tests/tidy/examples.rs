//! Examples of the libraries: one in their documentation uses each public function. `cargo test` compiles them.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::Span;
use syn::{Attribute, ImplItem, Item, Visibility};

use crate::Finding;
use crate::source::Source;

/// Files and folders with the functions that other programs call.
const LIBRARIES: [&str; 8] = [
    "client/src/",
    "crates/testkit/src/cluster.rs",
    "crates/testkit/src/faults.rs",
    "crates/testkit/src/progress.rs",
    "crates/testkit/src/wait.rs",
    "server/src/embed/builder.rs",
    "server/src/embed/cluster.rs",
    "server/src/embed/server.rs",
];

/// The folder of a package's programs, which nobody calls.
const PROGRAMS: &str = "/src/bin/";

/// Functions whose example would need code that tonic generates.
const WITHOUT_EXAMPLE: [&str; 1] = ["add_service"];

/// Finds public functions that no example in the documentation of their package uses.
pub fn check(sources: &[Source]) -> Vec<Finding> {
    let mut used: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for source in sources {
        used.entry(source.package_folder()).or_default().extend(words_of_examples(&source.text));
    }
    let mut findings = Vec::new();
    let is_library = |source: &&Source| {
        let path = source.path.as_str();
        LIBRARIES.iter().any(|library| path.starts_with(library))
            && !path.contains(PROGRAMS)
            && !source.is_test
    };
    for source in sources.iter().filter(is_library) {
        let used = &used[source.package_folder()];
        for (name, span) in public_functions(&source.syntax.items) {
            if !used.contains(name.as_str()) && !WITHOUT_EXAMPLE.contains(&name.as_str()) {
                let what = format!("no example uses {name}: add one to its documentation");
                findings.push(Finding::new(&source.path, span.start().line, what));
            }
        }
    }
    findings
}

/// The names in the blocks of code within doc comments.
fn words_of_examples(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut is_code = false;
    for line in text.lines().map(str::trim_start) {
        let Some(doc) = line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) else {
            continue;
        };
        if doc.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if is_code {
            words.extend(doc.split(|c: char| !c.is_alphanumeric() && c != '_'));
        }
    }
    words
}

/// Functions and methods that the documentation shows, if their module is public.
fn public_functions(items: &[Item]) -> Vec<(String, Span)> {
    let is_shown = |visibility: &Visibility, attributes: &[Attribute]| {
        matches!(visibility, Visibility::Public(_)) && !is_hidden(attributes)
    };
    let mut found = Vec::new();
    for item in items {
        match item {
            Item::Fn(function) if is_shown(&function.vis, &function.attrs) => {
                found.push((function.sig.ident.to_string(), function.sig.ident.span()));
            }
            Item::Impl(block) if block.trait_.is_none() && !is_hidden(&block.attrs) => {
                for item in &block.items {
                    if let ImplItem::Fn(method) = item
                        && is_shown(&method.vis, &method.attrs)
                    {
                        found.push((method.sig.ident.to_string(), method.sig.ident.span()));
                    }
                }
            }
            _ => {}
        }
    }
    found
}

/// True if `#[doc(hidden)]` is among `attributes`.
fn is_hidden(attributes: &[Attribute]) -> bool {
    attributes.iter().filter(|attribute| attribute.path().is_ident("doc")).any(|attribute| {
        attribute.meta.require_list().is_ok_and(|list| list.tokens.to_string() == "hidden")
    })
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::source::sample;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        check(&[sample(path, text)]).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn a_public_function_without_an_example_is_found() {
        let text = "/// Uses `b`.\n///\n/// ```\n/// a(1);\n/// ```\npub fn a() {}\npub fn b() {}\n\
                    impl C {\n    pub fn d() {}\n    fn e() {}\n    #[doc(hidden)]\n    pub fn f() {}\n}\n\
                    #[doc(hidden)]\nimpl C {\n    pub fn g() {}\n}\nimpl D for C {\n    fn h() {}\n}\n";
        assert_eq!(lines("client/src/a.rs", text), [7, 9]);
        assert_eq!(lines("client/src/bin/kvorumctl/a.rs", text), []);
        assert_eq!(lines("crates/wal/src/a.rs", text), []);
    }
}
