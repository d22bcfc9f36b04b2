//! The table of fields that a client refers to by index: 61 static entries, then those that it has added.

use std::collections::VecDeque;
use std::sync::LazyLock;

use super::field::{Field, Name};
use super::{FIRST_DYNAMIC_INDEX, TABLE_BYTES};

/// HPACK counts this much for each field besides its name and its value.
const OVERHEAD_BYTES: usize = 32;

/// The static table, from index 1 on (RFC 7541, appendix A).
const STATIC_TEXTS: [(&str, &str); FIRST_DYNAMIC_INDEX - 1] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

static STATIC: LazyLock<[Entry; STATIC_TEXTS.len()]> = LazyLock::new(|| {
    STATIC_TEXTS
        .map(|(name, value)| Entry::new(Name::parse(name.as_bytes()), name.len(), value.as_bytes()))
});

/// A field with the sizes of the texts that the client sent.
pub(super) struct Entry {
    pub(super) field: Field,
    pub(super) name_bytes: usize,
    /// The size of the entry, as HPACK counts it.
    pub(super) bytes: usize,
}

impl Entry {
    pub(super) fn new(name: Name, name_bytes: usize, value: &[u8]) -> Entry {
        let bytes = name_bytes + value.len() + OVERHEAD_BYTES;
        Entry { field: Field::parse(name, value), name_bytes, bytes }
    }
}

/// The table of one connection.
///
/// - `bytes` is the sum of the entries' sizes.
/// - `bytes <= bytes_max <= TABLE_BYTES`
pub(super) struct Table {
    /// The dynamic entries, newest first.
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl Table {
    pub(super) fn new() -> Table {
        Table { entries: VecDeque::new(), bytes: 0, bytes_max: TABLE_BYTES }
    }

    pub(super) fn get(&self, index: usize) -> Option<&Entry> {
        match index.checked_sub(FIRST_DYNAMIC_INDEX) {
            Some(age) => self.entries.get(age),
            None => STATIC.get(index.checked_sub(1)?),
        }
    }

    /// Adds an entry. One that is larger than the table leaves it empty.
    pub(super) fn add(&mut self, entry: Entry) {
        self.bytes += entry.bytes;
        self.entries.push_front(entry);
        self.evict();
    }

    /// Changes the size. `None` if that is more than the client may ask for.
    pub(super) fn resize(&mut self, bytes_max: usize) -> Option<()> {
        self.bytes_max = Some(bytes_max).filter(|bytes| *bytes <= TABLE_BYTES)?;
        self.evict();
        Some(())
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.entries.pop_back()
        {
            self.bytes -= oldest.bytes;
        }
        let Table { bytes, bytes_max, .. } = *self;
        debug_assert!(
            bytes <= bytes_max && bytes_max <= TABLE_BYTES,
            "{bytes} of {bytes_max} bytes"
        );
        debug_assert_eq!(self.entries.iter().map(|entry| entry.bytes).sum::<usize>(), bytes);
    }
}
