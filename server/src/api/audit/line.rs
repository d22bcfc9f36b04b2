//! Lines of JSON, whose fields keep their order.

use std::fmt::Write;

use aws_lc_rs::digest::{SHA256, digest};
use jiff::Timestamp;
use serde_json::Value;

use super::content::{Content, KeyResult, KeyUse};
use crate::telemetry::printable;

/// Maximum length of a key in a line. Longer ones are written as hashes.
const KEY_BYTES_MAX: usize = 1024;

/// Maximum length of all keys of a line together. Further ones are only counted.
const KEYS_BYTES_MAX: usize = 64 << 10;

/// The end of a range that has none.
const NO_END: &[u8] = &[0];

/// A line that grows by fields.
pub(super) struct Line(String);

impl Line {
    /// Begins a line with the present time.
    pub(super) fn new() -> Line {
        let time = Timestamp::now();
        Line(format!("{{\"ts\":\"{time:.6}\""))
    }

    /// Adds a field.
    pub(super) fn add(&mut self, name: &str, value: impl Into<Value>) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, ",\"{name}\":");
        printable::escape(&value.into().to_string(), &mut self.0);
    }

    /// Adds a text, if there is one. Clients choose some of them, and may choose long ones.
    pub(super) fn add_text(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.add(name, printable::cut(text));
        }
    }

    /// Adds the keys of a request, as they are or as hashes.
    pub(super) fn add_keys(&mut self, content: &Content, are_hashed: bool) {
        if content.key_count() == 0 {
            return;
        }
        self.0.push_str(",\"keys\":[");
        let start = self.0.len();
        let mut written = 0;
        for key in content.keys() {
            if self.0.len() - start > KEYS_BYTES_MAX {
                break;
            }
            if written > 0 {
                self.0.push(',');
            }
            self.add_key(key, are_hashed);
            written += 1;
        }
        self.0.push(']');
        let omitted = content.key_count() - written;
        if omitted > 0 {
            self.add("omitted", omitted);
        }
    }

    fn add_key(&mut self, key: &KeyUse, are_hashed: bool) {
        let _ = write!(self.0, "{{\"action\":\"{}\"", key.action);
        self.add_name("key", &key.key, are_hashed);
        if !key.range_end.is_empty() {
            self.add_name("range_end", &key.range_end, are_hashed && *key.range_end != *NO_END);
        }
        match key.result {
            KeyResult::Unreported => {}
            KeyResult::Skipped => self.add("skipped", true),
            KeyResult::Deleted(count) => self.add("deleted", count),
        }
        self.0.push('}');
    }

    fn add_name(&mut self, field: &str, key: &[u8], is_hashed: bool) {
        if is_hashed || key.len() > KEY_BYTES_MAX {
            let hash: String =
                digest(&SHA256, key).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
            self.add(&format!("{field}_sha256"), hash);
        } else {
            self.add(field, key.escape_ascii().to_string());
        }
    }

    /// The whole line, with its line break.
    pub(super) fn finish(mut self) -> String {
        self.0.push_str("}\n");
        self.0
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::json;

    use super::*;

    fn line_of(keys: &[(&'static str, Vec<u8>, &'static [u8])], are_hashed: bool) -> Value {
        let mut content = Content::default();
        for (action, key, range_end) in keys {
            let range_end = Bytes::from_static(range_end);
            content.add_key(action, key.clone().into(), range_end, KeyResult::Unreported);
        }
        let mut line = Line::new();
        line.add_keys(&content, are_hashed);
        let line = line.finish();
        assert!(line.ends_with("}\n") && line.matches('\n').count() == 1, "{line}");
        serde_json::from_str(&line).unwrap()
    }

    #[test]
    fn keys_of_any_bytes_stay_readable_and_distinct() {
        let keys: [(&str, Vec<u8>, &[u8]); 3] = [
            ("put", b"app/\"a\"".to_vec(), b""),
            ("read", b"a\\x00\n".to_vec(), b"b"),
            ("read", vec![0, 0xff], &[0]),
        ];
        let expected = json!([
            {"action": "put", "key": "app/\\\"a\\\""},
            {"action": "read", "key": "a\\\\x00\\n", "range_end": "b"},
            {"action": "read", "key": "\\x00\\xff", "range_end": "\\x00"},
        ]);
        assert_eq!(line_of(&keys, false)["keys"], expected);
        assert_eq!(line_of(&[], false).as_object().unwrap().len(), 1, "the time alone");
    }

    /// The hash is that of `printf app/a | sha256sum`.
    #[test]
    fn hashed_keys_can_be_searched_for() {
        let hash = "3bc1f06794e3c1a721973998bbccddab22776d96a9646b65de1860739fa04e6f";
        let keys = line_of(&[("read", b"app/a".to_vec(), &[0])], true)["keys"].clone();
        assert_eq!(keys, json!([{"action": "read", "key_sha256": hash, "range_end": "\\x00"}]));
        let long = line_of(&[("put", vec![b'a'; KEY_BYTES_MAX + 1], b"")], false)["keys"].clone();
        assert_eq!(long[0]["key_sha256"].as_str().unwrap().len(), 64);
    }

    #[test]
    fn a_line_has_a_bounded_length_and_counts_the_rest() {
        let many = vec![("read", vec![0xff; KEY_BYTES_MAX], &b""[..]); 500];
        let line = line_of(&many, false);
        let written = line["keys"].as_array().unwrap().len();
        assert!((10..100).contains(&written), "{written}");
        assert_eq!(line["omitted"], 500 - written);
    }
}
