//! Reader of a YAML file that holds settings: keys with one value or a list of values, at most one level deep.
//!
//! ```text
//! name: a                      ->  a value
//! log-outputs: [stderr, /log]  ->  a value, with commas
//! peer-transport-security:
//!   cert-file: /cert           ->  a value in a section
//! ```
//!
//! Users save such files with editors of all kinds. A byte order mark, UTF-16, and the line ends of Windows change
//! nothing. Aliases and merge keys (`<<`) are resolved. An error has its line.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::iter::from_fn;

use kvorum_types::decode_text;
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, StrInput};

/// Maximum size of the settings with all aliases resolved. A short file can repeat a long value many times.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// Memory of a copied key or value beyond its text.
const COPY_BYTES: usize = 64;

/// Maximum indentation of a key that is repeated for the lines of its value.
const KEY_COLUMN_MAX: usize = 16;

/// The key whose value is a mapping to copy.
const MERGE_KEY: &str = "<<";

const TYPOGRAPHIC_QUOTES: [char; 6] =
    ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}', '\u{201a}'];

/// One value of the file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Entry {
    /// The key of the mapping that the value stands in.
    pub(crate) section: Option<String>,
    pub(crate) key: String,
    /// The value; empty if there is none. A fault matters only if the key is that of a setting.
    pub(crate) value: Result<String, Fault>,
    /// True if there is no value, as opposed to `""`.
    pub(crate) is_null: bool,
    /// The line of the key, from 1.
    pub(crate) line: usize,
}

impl Entry {
    /// The key after its section, for a message. A key may begin with a character that looks like a space, so those are escaped.
    pub(crate) fn label(&self) -> String {
        match &self.section {
            Some(section) => format!("{}.{}", section.escape_debug(), self.key.escape_debug()),
            None => self.key.escape_debug().to_string(),
        }
    }
}

/// A fault in the form of the file.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// Bytes that are not UTF-8.
    #[error("this line is not in UTF-8: save the file in UTF-8")]
    Encoding,
    /// A line that begins with a tab or another blank character.
    #[error("this line is indented with {0}: use spaces")]
    Indentation(&'static str),
    /// An error in YAML's syntax.
    #[error("no valid YAML: {0}")]
    Syntax(String),
    /// A list or a text where `key: value` belongs.
    #[error("expected a setting in the form `key: value`")]
    NoSetting,
    /// A value with more levels than a setting can have.
    #[error("{0} cannot hold other settings here")]
    TooDeep(String),
    /// An alias within the value that it refers to.
    #[error("an alias cannot stand within the value that it refers to")]
    Alias,
    /// Quotation marks of a word processor, which are part of the value in YAML.
    #[error("the value begins with a typographic quotation mark: use \" or ', or none")]
    Quotes,
    /// Too many values, or aliases that repeat too much.
    #[error("with its aliases resolved the file takes more than {EXPANDED_BYTES_MAX} bytes")]
    TooLarge,
}

/// Decodes the bytes of the file. Line ends become `\n`.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, (usize, Fault)> {
    let text = decode_text(bytes).map_err(|error| (error.line, Fault::Encoding))?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // YAML forbids NUL. The parser takes it for the end of the file, and would ignore all later settings.
    match (1..).zip(text.lines()).find(|(_, content)| content.contains('\0')) {
        Some((line, _)) => Err((line, Fault::Encoding)),
        None => Ok(text),
    }
}

/// Reads the values of the first document. An error has its line.
pub(crate) fn entries(text: &str) -> Result<Vec<Entry>, (usize, Fault)> {
    parse(text).or_else(|fault| parse(&indent_brackets(text)).map_err(|_| fault))
}

/// Indents the lines between brackets with spaces, deeper than their key. etcd takes any indentation there, tabs too, and
/// YAML 1.2 does not.
fn indent_brackets(text: &str) -> String {
    let mut indented = String::new();
    let mut key_column = 0;
    let mut depth = 0_usize;
    for line in text.lines() {
        let content = line.trim_start_matches([' ', '\t']);
        if depth == 0 {
            key_column = (line.len() - content.len()).min(KEY_COLUMN_MAX);
            indented.push_str(line);
        } else {
            indented.extend(std::iter::repeat_n(" ", key_column + 1).chain([content]));
        }
        indented.push('\n');
        let code = content.split('#').next().unwrap_or_default();
        if depth > 0 || code.contains(": [") || code.contains(": {") {
            depth += code.matches(['[', '{']).count();
            depth = depth.saturating_sub(code.matches([']', '}']).count());
        }
    }
    indented
}

fn parse(text: &str) -> Result<Vec<Entry>, (usize, Fault)> {
    let first = next_document(&mut Parser::new_from_str(text), text, &mut 0)?;
    Ok(first.unwrap_or_default())
}

/// Reads the values of the documents after the first, up to a fault. As in etcd they set nothing, so a fault there is no error.
pub(crate) fn later_entries(text: &str) -> Vec<Entry> {
    let text = indent_brackets(text);
    let mut parser = Parser::new_from_str(&text);
    let mut expanded_bytes = 0;
    let documents = from_fn(|| next_document(&mut parser, &text, &mut expanded_bytes).ok()?);
    documents.skip(1).flatten().collect()
}

/// Reads one document; `None` at the end of the text. `expanded_bytes` is the sum for all documents so far.
fn next_document<'a>(
    parser: &mut Parser<'a, StrInput<'a>>,
    text: &str,
    expanded_bytes: &mut usize,
) -> Result<Option<Vec<Entry>>, (usize, Fault)> {
    let mut document =
        Document { expanded_bytes: Cell::new(*expanded_bytes), ..Document::default() };
    while let Some(next) = parser.next_event() {
        let (event, span) = next.map_err(|error| syntax_fault(text, &error))?;
        if matches!(event, Event::DocumentEnd) {
            let entries = document.entries()?;
            *expanded_bytes = document.expanded_bytes.get();
            return Ok(Some(entries));
        }
        let line = span.start.line();
        document.take(event, line).map_err(|fault| (line, fault))?;
    }
    Ok(None)
}

/// Explains an error of the parser. A tab looks like spaces, so it is named if it begins the line.
fn syntax_fault(text: &str, error: &ScanError) -> (usize, Fault) {
    let line = error.marker().line();
    // The parser may name the line on which the value before the tab begins.
    let mut suspects = (1..).zip(text.lines()).skip(line.saturating_sub(1)).take(2);
    let tab = suspects.find(|(_, content)| content.trim_start_matches(' ').starts_with('\t'));
    match tab {
        Some((line, _)) if error.info().contains("tab") => (line, Fault::Indentation("a tab")),
        _ => (line, Fault::Syntax(error.info().to_owned())),
    }
}

/// A value of the document. It refers to others by their index, so that an alias copies nothing.
enum Node {
    Null,
    Scalar(String),
    List(Vec<usize>),
    Mapping(Vec<Pair>),
}

/// A key of a mapping, and its value.
#[derive(Clone)]
struct Pair {
    key: String,
    value: usize,
    line: usize,
    /// True if the pair comes from another mapping, through `<<`.
    is_merged: bool,
}

/// A list or a mapping whose end has not been read.
struct Open {
    node: Node,
    anchor: usize,
    /// A key whose value comes next, and its line.
    key: Option<(String, usize)>,
}

/// The values that have been read.
#[derive(Default)]
struct Document {
    /// Complete values. The root is the last one.
    nodes: Vec<Node>,
    /// The index of each anchor's value.
    anchors: BTreeMap<usize, usize>,
    open: Vec<Open>,
    /// Bytes copied for aliases and entries; at most [`EXPANDED_BYTES_MAX`].
    expanded_bytes: Cell<usize>,
}

impl Document {
    fn take(&mut self, event: Event<'_>, line: usize) -> Result<(), Fault> {
        let open = |node, anchor| Open { node, anchor, key: None };
        match event {
            Event::MappingStart(anchor, _) => {
                self.open.push(open(Node::Mapping(Vec::new()), anchor));
            }
            Event::SequenceStart(..) if self.open.is_empty() => return Err(Fault::NoSetting),
            Event::SequenceStart(anchor, _) => self.open.push(open(Node::List(Vec::new()), anchor)),
            Event::MappingEnd | Event::SequenceEnd => {
                let Open { mut node, anchor, .. } = self.open.pop().ok_or(Fault::NoSetting)?;
                if let Node::Mapping(pairs) = &mut node {
                    remove_overridden(pairs);
                }
                return self.add(node, anchor, line);
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == ScalarStyle::Plain
                    && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                // An empty file has a single value, which is null.
                if self.open.is_empty() && !is_null && !text.is_empty() {
                    return Err(Fault::NoSetting);
                }
                let node = if is_null { Node::Null } else { Node::Scalar(text.into_owned()) };
                return self.add(node, anchor, line);
            }
            Event::Alias(anchor) => {
                let index = *self.anchors.get(&anchor).ok_or(Fault::Alias)?;
                return self.attach(index, line);
            }
            _ => {}
        }
        Ok(())
    }

    fn add(&mut self, node: Node, anchor: usize, line: usize) -> Result<(), Fault> {
        let index = self.nodes.len();
        self.nodes.push(node);
        // The parser numbers anchors from 1.
        if anchor != 0 {
            self.anchors.insert(anchor, index);
        }
        self.attach(index, line)
    }

    /// Adds a complete value to the list or mapping that it stands in.
    fn attach(&mut self, value: usize, line: usize) -> Result<(), Fault> {
        let Some(mut parent) = self.open.pop() else { return Ok(()) };
        match (&mut parent.node, parent.key.take()) {
            (Node::List(items), _) => items.push(value),
            (Node::Mapping(pairs), Some((key, _))) if key == MERGE_KEY => {
                self.merge(value, pairs)?
            }
            (Node::Mapping(pairs), Some((key, line))) => {
                pairs.push(Pair { key, value, line, is_merged: false });
            }
            _ => {
                let key = self.scalar(value).ok_or(Fault::NoSetting)?;
                self.expand(key)?;
                parent.key = Some((key.to_ascii_lowercase(), line));
            }
        }
        self.open.push(parent);
        Ok(())
    }

    /// Copies the pairs of a mapping, or of a list of mappings, of which the first one wins.
    fn merge(&self, value: usize, into: &mut Vec<Pair>) -> Result<(), Fault> {
        let sources = match self.nodes.get(value) {
            Some(Node::List(items)) => items.as_slice(),
            _ => std::slice::from_ref(&value),
        };
        for source in sources.iter().rev() {
            self.expand("")?;
            let Some(Node::Mapping(pairs)) = self.nodes.get(*source) else {
                return Err(Fault::NoSetting);
            };
            for pair in pairs {
                self.expand(&pair.key)?;
                into.push(Pair { is_merged: true, ..pair.clone() });
            }
        }
        Ok(())
    }

    fn scalar(&self, index: usize) -> Option<&str> {
        match self.nodes.get(index)? {
            Node::Null => Some(""),
            Node::Scalar(text) => Some(text),
            _ => None,
        }
    }

    /// Counts a copy of `text` against the limit.
    fn expand(&self, text: &str) -> Result<(), Fault> {
        let bytes = self.expanded_bytes.get() + text.len() + COPY_BYTES;
        self.expanded_bytes.set(bytes);
        if bytes > EXPANDED_BYTES_MAX { Err(Fault::TooLarge) } else { Ok(()) }
    }

    fn entries(&self) -> Result<Vec<Entry>, (usize, Fault)> {
        let Some(Node::Mapping(root)) = self.nodes.last() else { return Ok(Vec::new()) };
        let mut entries = Vec::new();
        for top in root {
            let (section, pairs) = match self.nodes.get(top.value) {
                Some(Node::Mapping(pairs)) => (Some(&top.key), pairs.as_slice()),
                _ => (None, std::slice::from_ref(top)),
            };
            for pair in pairs {
                entries.push(self.entry(section, pair).map_err(|fault| (pair.line, fault))?);
            }
        }
        Ok(entries)
    }

    fn entry(&self, section: Option<&String>, pair: &Pair) -> Result<Entry, Fault> {
        self.expand(section.map_or("", String::as_str))?;
        self.expand(&pair.key)?;
        let items = match self.nodes.get(pair.value) {
            Some(Node::List(items)) => items.as_slice(),
            _ => std::slice::from_ref(&pair.value),
        };
        let mut texts = Vec::new();
        for item in items {
            let text = self.scalar(*item);
            self.expand(text.unwrap_or_default())?;
            texts.push(text.map(str::trim));
        }
        let texts: Option<Vec<&str>> = texts.into_iter().collect();
        let value = match texts {
            None => Err(Fault::TooDeep(pair.key.clone())),
            Some(texts) if texts.iter().any(|text| text.starts_with(TYPOGRAPHIC_QUOTES)) => {
                Err(Fault::Quotes)
            }
            Some(texts) => Ok(texts.join(",")),
        };
        let is_null = matches!(self.nodes.get(pair.value), Some(Node::Null));
        Ok(Entry {
            section: section.cloned(),
            key: pair.key.clone(),
            value,
            is_null,
            line: pair.line,
        })
    }
}

/// Of pairs with one key the last one counts, as in etcd. Those that the file repeats without `<<` stay, for a warning.
fn remove_overridden(pairs: &mut Vec<Pair>) {
    let mut is_last_merged = BTreeMap::new();
    pairs.reverse();
    pairs.retain(|pair| match is_last_merged.get(&pair.key).copied() {
        Some(true) => false,
        Some(false) => !pair.is_merged,
        None => is_last_merged.insert(pair.key.clone(), pair.is_merged).is_none(),
    });
    pairs.reverse();
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# a file\nname: 'a'\nlog-outputs: [stderr, /log]\ndata-dir:\n\npeer-transport-security:\n  \
                        cert-file: /c\n  allowed-cn:\n    - x\n    - y\nwal-dir: ~\n";

    fn read(text: &str) -> Vec<(Option<String>, String, String, usize)> {
        let entries = entries(text).unwrap().into_iter();
        entries.map(|entry| (entry.section, entry.key, entry.value.unwrap(), entry.line)).collect()
    }

    fn fault(text: &str) -> (usize, String) {
        let of_value = |entry: Entry| Some((entry.line, entry.value.err()?));
        let (line, fault) = match entries(text) {
            Ok(entries) => entries.into_iter().find_map(of_value).unwrap(),
            Err(fault) => fault,
        };
        (line, fault.to_string())
    }

    #[test]
    fn values_lists_and_sections_are_read_with_their_lines() {
        let entry = |section: &str, key: &str, value: &str, line| {
            let section = (!section.is_empty()).then(|| section.to_owned());
            (section, key.to_owned(), value.to_owned(), line)
        };
        let expected = [
            entry("", "name", "a", 2),
            entry("", "log-outputs", "stderr,/log", 3),
            entry("", "data-dir", "", 4),
            entry("peer-transport-security", "cert-file", "/c", 7),
            entry("peer-transport-security", "allowed-cn", "x,y", 8),
            entry("", "wal-dir", "", 11),
        ];
        assert_eq!(read(TEXT), expected);
        assert_eq!(read(""), []);
        assert_eq!(read("# nothing\n"), []);
        assert_eq!(read("---\nname: a\n...\n---\nname: b\n"), [entry("", "name", "a", 2)]);
    }

    #[test]
    fn encodings_and_line_ends_change_nothing() {
        let windows = TEXT.replace('\n', "\r\n");
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| {
            let marked = format!("\u{feff}{windows}");
            marked.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>()
        };
        for bytes in [
            windows.clone().into_bytes(),
            TEXT.replace('\n', "\r").into_bytes(),
            format!("\u{feff}{TEXT}").into_bytes(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(read(&decode(&bytes).unwrap()), read(TEXT));
        }
        assert_eq!(decode(b"a: 1\nb: \xfc\n"), Err((2, Fault::Encoding)));
        assert_eq!(decode(b"a\0:\0"), Err((1, Fault::Encoding)));
    }

    #[test]
    fn aliases_and_merge_keys_are_resolved() {
        let values = |text: &str| {
            let entries = read(text).into_iter();
            let formatted = entries.map(|(section, key, value, _)| {
                format!("{}.{key}={value}", section.unwrap_or_default())
            });
            formatted.collect::<Vec<_>>().join(" ")
        };
        for (text, expected) in [
            ("a: &x b\nc: [*x, d]\n", ".a=b .c=b,d"),
            ("a: &x {k: 1}\nb: *x\n", "a.k=1 b.k=1"),
            ("a: &x {k: 1, l: 2}\nb:\n  <<: *x\n  k:\n", "a.k=1 a.l=2 b.l=2 b.k="),
            ("<<: [{k: 1}, {k: 2, l: 3}]\n", ".l=3 .k=1"),
            ("{\n\t\"a\":\t\"b\",\n\t\"c\": {\n\t\t\"d\": 1\n\t}\n}\n", ".a=b c.d=1"),
            ("a:\tb\n", ".a=b"),
            ("a:\n  b: [ # ]\n\tc,\nd\n]\n  e: f\ng: h\n", "a.b=c,d a.e=f .g=h"),
        ] {
            assert_eq!(values(text), expected, "{text}");
        }
    }

    #[test]
    fn aliases_cannot_multiply_a_file_without_limit() {
        let repeated = format!("a: &x {}\nb: [{}]\n", "v".repeat(10_000), "*x,".repeat(1000));
        assert_eq!(entries(&repeated), Err((2, Fault::TooLarge)));
        let keys: String = (0..1000).map(|key| format!("k{key}: 1,")).collect();
        let merged = format!("a: &x {{{keys}}}\nb: {{<<: [{}]}}\n", "*x,".repeat(1000));
        assert_eq!(entries(&merged), Err((2, Fault::TooLarge)));
    }

    #[test]
    fn what_could_be_misread_is_an_error_with_its_line() {
        let cases = [
            ("name: a\n\tdata-dir: b\n", 2, "indented with a tab"),
            ("a:\n\tb: c\n", 2, "indented with a tab"),
            ("- name\n", 1, "`key: value`"),
            ("name a\n", 1, "`key: value`"),
            ("a: [[b]]\n", 1, "a cannot hold other settings"),
            ("a: &x [*x]\n", 1, "an alias cannot"),
            ("name: \u{201c}a\u{201d}\n", 1, "typographic"),
        ];
        for (text, line, words) in cases {
            let found = fault(text);
            assert!(found.1.contains(words), "{text:?}: {found:?}");
            assert_eq!(found.0, line, "{text:?}: {found:?}");
        }
        // The parser notices these on the line after.
        for (text, words) in [
            ("name: a\ndata-dir b\nwal-dir: c\n", "no valid YAML"),
            ("a:\n  b:\n    c: d\n", "b cannot hold other settings"),
        ] {
            let (line, found) = fault(text);
            assert!((2..=3).contains(&line) && found.contains(words), "{text:?}: {line} {found}");
        }
    }
}
