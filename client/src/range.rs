//! Ends of key ranges.

use bytes::Bytes;
use kvorum_types::{KeyRange, RangeEnd};

/// The `range_end` that selects every key from the request's `key` on.
pub const EVERY_KEY_AFTER: &[u8] = b"\0";

/// Returns the `range_end` that selects exactly the keys that begin with `prefix`: the smallest key greater than all of
/// them. A prefix of only 0xff bytes has no such key, and its range is open-ended ([`EVERY_KEY_AFTER`]).
///
/// ```
/// use kvorum_client::{EVERY_KEY_AFTER, prefix_end};
///
/// assert_eq!(prefix_end(b"fruit/"), "fruit0");
/// assert_eq!(prefix_end(b"\xff"), EVERY_KEY_AFTER);
/// ```
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    match KeyRange::prefix(Bytes::copy_from_slice(prefix)).end {
        RangeEnd::Before(end) => end,
        RangeEnd::Point | RangeEnd::Unbounded => Bytes::from_static(EVERY_KEY_AFTER),
    }
}

/// Returns `key` and `range_end` for the keys that begin with `prefix`. No key is empty, so an empty prefix begins with
/// the smallest possible one.
pub(crate) fn prefix_range(prefix: Bytes) -> (Bytes, Bytes) {
    let range_end = prefix_end(&prefix);
    let key = if prefix.is_empty() { Bytes::from_static(b"\0") } else { prefix };
    (key, range_end)
}

#[cfg(test)]
mod tests {
    use super::{prefix_end, prefix_range};

    #[test]
    fn an_empty_prefix_selects_every_key() {
        assert_eq!(prefix_range("".into()), ("\0".into(), "\0".into()));
        assert_eq!(prefix_range("a".into()), ("a".into(), "b".into()));
    }

    #[test]
    fn a_prefix_ends_before_the_next_prefix() {
        assert_eq!(prefix_end(b"a"), &b"b"[..]);
        assert_eq!(prefix_end(b"key/"), &b"key0"[..]);
        assert_eq!(prefix_end(b"a\xff"), &b"b"[..]);
        assert_eq!(prefix_end(b"a\xff\xff"), &b"b"[..]);
        assert_eq!(prefix_end(b"\xff\xff"), &b"\0"[..]);
        assert_eq!(prefix_end(b""), &b"\0"[..]);
    }
}
