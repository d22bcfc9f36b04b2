//! Writes a database that etcd's tools restore and its servers serve.
//!
//! The file has the buckets of etcd 3.5, which later versions bring up to their own when they start. It has no members:
//! a restore sets those.

use std::io;
use std::sync::Arc;

use kvorum_auth::AuthState;
use kvorum_disk::DiskFile;
use kvorum_types::{LeaseId, Revision};
use prost::Message;

use crate::bolt::{FORMAT_VERSION, MAGIC, META_CHECKED_BYTES, fnv1a};
use crate::database::{EncodedLease, EtcdLease, TOMBSTONE_MARK};
use crate::page::{FREELIST, META};
use crate::tree_writer::{PAGE_BYTES, PageFile, TreeWriter, header};
use crate::users::{self, Elements};

/// The first pages: two meta pages, and the list of unused pages, which is empty.
const RESERVED_PAGES: u64 = 3;
const FREELIST_PAGE: u64 = 2;

/// The first byte of a record that has a key.
const KEY_TAG: u8 = 0x0a;

/// Buckets without content.
const EMPTY_BETWEEN: [&str; 2] = ["members", "members_removed"];

/// A database being written. Changes must be added in the order of their revisions.
pub struct DatabaseWriter {
    pages: PageFile,
    keys: TreeWriter,
    /// The main revision of the last change, 0 without any.
    last_revision: i64,
}

/// The state beside the changes.
#[derive(Clone, Debug)]
pub struct EtcdState {
    /// The log position that etcd takes for the last applied one, until a restore sets its own.
    pub applied_index: u64,
    /// The term of that position, at least 1.
    pub term: u64,
    /// The compaction revision, below 0 for none.
    pub compact_revision: i64,
    /// All leases, in the order of their ids.
    pub leases: Vec<(LeaseId, EtcdLease)>,
    /// The ids of the members with a vote.
    pub voters: Vec<u64>,
    /// Users and roles.
    pub auth: Arc<AuthState>,
}

impl DatabaseWriter {
    /// Starts to write to an empty file.
    pub fn new(file: Box<dyn DiskFile>) -> DatabaseWriter {
        let pages = PageFile::new(file, RESERVED_PAGES);
        DatabaseWriter { pages, keys: TreeWriter::default(), last_revision: 0 }
    }

    /// Adds a change. `record` is the encoded `mvccpb.KeyValue`. A put of the empty key is written as the empty record that
    /// it [stands for](crate::EtcdChange).
    pub fn push(
        &mut self,
        revision: Revision,
        is_tombstone: bool,
        record: &[u8],
    ) -> io::Result<()> {
        let mut key = revision.to_bytes().to_vec();
        key.extend(is_tombstone.then_some(TOMBSTONE_MARK));
        let record = if record.first() == Some(&KEY_TAG) { record } else { &[] };
        self.last_revision = revision.main;
        self.keys.push(&mut self.pages, &key, record)
    }

    /// The number of bytes in finished pages.
    pub fn written_bytes(&self) -> u64 {
        self.pages.next_page * PAGE_BYTES as u64
    }

    /// Writes everything else. Returns the file and its length. Nothing is synced.
    pub fn finish(self, etcd_state: &EtcdState) -> io::Result<(Box<dyn DiskFile>, u64)> {
        let DatabaseWriter { mut pages, keys, last_revision } = self;
        let mut root = TreeWriter::default();
        // Buckets stand in the order of their names.
        let auth = users::BUCKETS.into_iter().zip(users::write(&etcd_state.auth));
        let none = |name| std::iter::once((name, Elements::new()));
        for (name, elements) in none("alarm").chain(auth).chain(none("cluster")) {
            let mut tree = TreeWriter::default();
            for (key, value) in elements {
                tree.push(&mut pages, &key, &value)?;
            }
            let first = tree.finish(&mut pages)?;
            root.push_bucket(&mut pages, name.as_bytes(), first)?;
        }
        let first = keys.finish(&mut pages)?;
        root.push_bucket(&mut pages, b"key", first)?;
        let first = write_leases(&mut pages, &etcd_state.leases)?;
        root.push_bucket(&mut pages, b"lease", first)?;
        for name in EMPTY_BETWEEN {
            let first = TreeWriter::default().finish(&mut pages)?;
            root.push_bucket(&mut pages, name.as_bytes(), first)?;
        }
        let first = write_meta(&mut pages, etcd_state, last_revision)?;
        root.push_bucket(&mut pages, b"meta", first)?;
        let root = root.finish(&mut pages)?;
        let page_count = pages.next_page;
        let mut freelist = header(FREELIST_PAGE, FREELIST, 0, 0);
        freelist.resize(PAGE_BYTES, 0);
        pages.write_at(FREELIST_PAGE, &freelist)?;
        for number in 0..FREELIST_PAGE {
            pages.write_at(number, &meta_page(number, root, page_count))?;
        }
        Ok((pages.finish()?, page_count * PAGE_BYTES as u64))
    }
}

fn write_leases(pages: &mut PageFile, leases: &[(LeaseId, EtcdLease)]) -> io::Result<u64> {
    // Ids are ordered as the bytes of their numbers: negative ones come last.
    let mut leases: Vec<_> = leases.iter().map(|(id, lease)| (id.0.to_be_bytes(), lease)).collect();
    leases.sort_unstable_by_key(|(id, _)| *id);
    let mut tree = TreeWriter::default();
    for (id, EtcdLease { ttl, remaining }) in leases {
        let key = id;
        let id = i64::from_be_bytes(key);
        let lease = EncodedLease { id, ttl: *ttl, remaining: *remaining };
        tree.push(pages, &key, &lease.encode_to_vec())?;
    }
    tree.finish(pages)
}

fn write_meta(pages: &mut PageFile, etcd_state: &EtcdState, last_revision: i64) -> io::Result<u64> {
    let voters: Vec<String> = etcd_state.voters.iter().map(u64::to_string).collect();
    let members = format!("{{\"voters\":[{}],\"auto_leave\":false}}", voters.join(","));
    let mut tree = TreeWriter::default();
    tree.push(pages, b"confState", members.as_bytes())?;
    tree.push(pages, b"consistent_index", &etcd_state.applied_index.max(1).to_be_bytes())?;
    if etcd_state.compact_revision >= 0 {
        // etcd finishes a scheduled compaction at its start, and so drops what its version does not keep. But older versions
        // take their revision only from the last record or a finished compaction, and skip a compaction beyond it.
        let revision = Revision::new(etcd_state.compact_revision, 0).to_bytes();
        if last_revision < etcd_state.compact_revision {
            tree.push(pages, b"finishedCompactRev", &revision)?;
        }
        tree.push(pages, b"scheduledCompactRev", &revision)?;
    }
    tree.push(pages, b"term", &etcd_state.term.max(1).to_be_bytes())?;
    tree.finish(pages)
}

/// Encodes a meta page. The second one is the newer.
fn meta_page(number: u64, root: u64, page_count: u64) -> Vec<u8> {
    let mut fields = Vec::with_capacity(META_CHECKED_BYTES);
    let page_bytes = u32::try_from(PAGE_BYTES).unwrap_or_default();
    for word in [MAGIC, FORMAT_VERSION, page_bytes, 0] {
        fields.extend_from_slice(&word.to_le_bytes());
    }
    for word in [root, 0, FREELIST_PAGE, page_count, number] {
        fields.extend_from_slice(&word.to_le_bytes());
    }
    debug_assert_eq!(fields.len(), META_CHECKED_BYTES);
    let mut page = header(number, META, 0, 0);
    page.extend_from_slice(&fields);
    page.extend_from_slice(&fnv1a(&fields).to_le_bytes());
    page.resize(PAGE_BYTES, 0);
    page
}
