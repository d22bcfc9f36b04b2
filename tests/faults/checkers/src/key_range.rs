//! Ranges of keys.

use std::ops::Bound;

use bytes::Bytes;

/// A range of keys, as requests define it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KeyRange {
    /// The first key of the range.
    pub first: Bytes,
    /// The first key after the range; None for a range without an end.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// The range of a request: one key without `range_end`, all from `key` on if that is one zero byte.
    pub fn new(key: &[u8], range_end: &[u8]) -> KeyRange {
        let end = match range_end {
            b"\0" => None,
            b"" => Some([key, b"\0"].concat().into()),
            end => Some(Bytes::copy_from_slice(end)),
        };
        KeyRange { first: Bytes::copy_from_slice(key), end }
    }

    /// True if the key lies in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.first.as_ref() && self.end.as_ref().is_none_or(|end| key < end.as_ref())
    }

    /// The range as bounds for a map of keys. Empty if the end is not above the first key.
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let end = match &self.end {
            Some(end) => Bound::Excluded(end.max(&self.first).as_ref()),
            None => Bound::Unbounded,
        };
        (Bound::Included(self.first.as_ref()), end)
    }
}
