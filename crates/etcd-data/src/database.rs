//! The buckets of etcd 3.4 to 3.8.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | revision, `t` after that of a tombstone | `mvccpb.KeyValue` |
//! | `meta` | `consistent_index`, `term`, `scheduledCompactRev`, `finishedCompactRev`, `confState`, `storageVersion` | |
//! | `lease` | id | `leasepb.Lease` |
//! | `alarm` | `etcdserverpb.AlarmMember` | |
//! | `members`, `members_removed` | id in hexadecimal | a member as JSON |
//! | `auth`, `authUsers`, `authRoles` | `authEnabled`, `authRevision`, names | see `users` |
//! | `cluster` | `clusterVersion`, `downgrade` | |

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_disk::Disk;
use kvorum_proto::api::etcdserverpb::AlarmMember;
use kvorum_proto::api::mvccpb;
use kvorum_proto::wire::KeyValue;
use kvorum_types::{LeaseId, REVISION_BYTES, Revision};
use prost::Message;

use crate::bolt::{BoltFile, DIGEST_BYTES};
use crate::bucket::{Bucket, Walk};
use crate::error::DataError;
use crate::member::{EtcdMember, parse_member};
use crate::users;

/// The marker after the revision of a tombstone.
pub(crate) const TOMBSTONE_MARK: u8 = b't';

/// The revision of an empty store.
const FIRST_REVISION: i64 = 1;

/// The first version that reads its members from the database.
const MEMBERS_SINCE: (u32, u32) = (3, 6);

/// One change of a key, as etcd keeps it.
///
/// `etcdutl snapshot restore --bump-revision` raises the revision by an empty record. Like etcd, this crate takes it for a put
/// of the empty key, which no client can read or change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EtcdChange {
    /// The revision of the change.
    pub revision: Revision,
    /// True for a deletion.
    pub is_tombstone: bool,
    /// The encoded `mvccpb.KeyValue`; of a tombstone only with the key.
    pub record: Bytes,
}

/// A lease, as etcd keeps it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct EtcdLease {
    /// The TTL in seconds.
    pub ttl: i64,
    /// The seconds that remained when etcd wrote them down last; 0 if the whole TTL counts.
    pub remaining: i64,
}

/// `leasepb.Lease`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct EncodedLease {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl: i64,
    #[prost(int64, tag = "3")]
    pub(crate) remaining: i64,
}

/// The database file of an etcd.
pub(crate) struct Database {
    file: BoltFile,
    keys: Bucket,
    /// The last log entry whose effects are in the database.
    pub(crate) applied_index: u64,
    pub(crate) revision: i64,
    /// The compaction revision, -1 for none. The compaction itself may not be finished.
    pub(crate) compact_revision: i64,
    pub(crate) leases: BTreeMap<LeaseId, EtcdLease>,
    pub(crate) alarms: Vec<AlarmMember>,
    pub(crate) members: BTreeMap<u64, EtcdMember>,
    /// Users and roles.
    pub(crate) auth: Arc<AuthState>,
}

impl Database {
    /// Opens a database or a backup, with `any_digest` also one whose digest does not match its content.
    pub(crate) fn open(
        disk: &dyn Disk,
        path: &Path,
        any_digest: bool,
    ) -> Result<Database, DataError> {
        let file = BoltFile::open(disk, path, any_digest)?;
        let bucket = |name: &'static str| {
            let missing = || content(path, name, "it is missing: this is no database of etcd");
            Bucket::find(&file, name.as_bytes())?.ok_or_else(missing)
        };
        let keys = bucket("key")?;
        let meta = bucket("meta")?;
        let number = |name: &str| match meta.get(&file, name.as_bytes())? {
            None => Ok(None),
            Some(value) => {
                let number = value.get(..).and_then(|bytes| <[u8; 8]>::try_from(bytes).ok());
                let wrong = || content(path, "meta", format!("{name} is no number"));
                number.map(|bytes| Some(u64::from_be_bytes(bytes))).ok_or_else(wrong)
            }
        };
        let compacted = |name: &str| match meta.get(&file, name.as_bytes())? {
            None => Ok(-1),
            Some(value) => match parse_revision(&value) {
                Some((revision, false)) => Ok(revision.main),
                _ => Err(content(path, "meta", format!("{name} is no revision"))),
            },
        };
        let compact_revision =
            compacted("scheduledCompactRev")?.max(compacted("finishedCompactRev")?);
        let mut database = Database {
            applied_index: number("consistent_index")?.unwrap_or(0),
            revision: FIRST_REVISION.max(compact_revision),
            compact_revision,
            leases: read_leases(&file)?,
            alarms: read_alarms(&file)?,
            members: read_members(&file)?,
            auth: read_users(&file)?,
            file,
            keys,
        };
        database.revision = database.revision.max(database.last_revision()?);
        Ok(database)
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    pub(crate) fn digest(&self) -> Option<[u8; DIGEST_BYTES]> {
        self.file.digest()
    }

    /// All changes, in the order of their revisions.
    pub(crate) fn changes(&self) -> StoredChanges<'_> {
        StoredChanges { walk: self.keys.walk(&self.file), path: self.path() }
    }

    /// The record of the put at a revision.
    pub(crate) fn record(&self, revision: Revision) -> Result<Option<KeyValue>, DataError> {
        let record = self.keys.get(&self.file, &revision.to_bytes())?;
        Ok(record.and_then(|record| KeyValue::from_encoded(record).ok()))
    }

    /// The first change of a main revision, if it was not compacted: whether it is a tombstone, and the record.
    pub(crate) fn first_change(&self, main: i64) -> Result<Option<(bool, Bytes)>, DataError> {
        let revision = Revision::new(main, 0).to_bytes();
        if let Some(record) = self.keys.get(&self.file, &revision)? {
            return Ok(Some((false, record)));
        }
        let tombstone = [revision.as_slice(), &[TOMBSTONE_MARK]].concat();
        Ok(self.keys.get(&self.file, &tombstone)?.map(|record| (true, record)))
    }

    /// The version of etcd whose format this is. Empty before 3.6.
    pub(crate) fn version(&self) -> Result<String, DataError> {
        let meta = Bucket::find(&self.file, b"meta")?;
        let version =
            meta.map(|meta| meta.get(&self.file, b"storageVersion")).transpose()?.flatten();
        Ok(version
            .map(|version| String::from_utf8_lossy(&version).into_owned())
            .unwrap_or_default())
    }

    /// True if the cluster that used this database last had a version that reads its members from there.
    pub(crate) fn has_current_members(&self) -> Result<bool, DataError> {
        let settings = elements(&self.file, "cluster")?;
        let version = settings.iter().find(|(key, _)| *key == "clusterVersion");
        let version = version.and_then(|(_, text)| {
            let mut numbers = str::from_utf8(text).ok()?.split('.').map(str::parse::<u32>);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        });
        Ok(version.is_some_and(|version| version >= MEMBERS_SINCE))
    }

    /// The checksum over all buckets that etcdutl shows, and the number of live keys. Reads the whole file.
    pub(crate) fn hash(&self) -> Result<(u32, u64), DataError> {
        // A number for each live key, since all keys may not fit into memory.
        let mut hash = 0;
        let mut live = HashSet::new();
        let numbers = RandomState::new();
        for name in Bucket::Pages(self.file.root()).buckets(&self.file)? {
            hash = crc32c::crc32c_append(hash, &name);
            let Some(bucket) = Bucket::find(&self.file, &name)? else { continue };
            for element in bucket.walk(&self.file) {
                let (key, value) = element?;
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, &key), &value);
                if name != "key" {
                    continue;
                }
                let is_tombstone =
                    parse_revision(&key).is_some_and(|(_, is_tombstone)| is_tombstone);
                if let Ok(record) = KeyValue::from_encoded(value) {
                    let number = numbers.hash_one(record.key());
                    match is_tombstone {
                        true => live.remove(&number),
                        false => live.insert(number),
                    };
                }
            }
        }
        Ok((hash, live.len() as u64))
    }

    /// The main revision of the last change, 0 without any.
    fn last_revision(&self) -> Result<i64, DataError> {
        let Some(last) = self.keys.last_key(&self.file)? else { return Ok(0) };
        match parse_revision(&last) {
            Some((revision, _)) => Ok(revision.main),
            None => Err(content(self.path(), "key", "a key is no revision")),
        }
    }
}

/// The changes in a database, in the order of their revisions.
pub(crate) struct StoredChanges<'a> {
    walk: Walk<'a>,
    path: &'a Path,
}

impl Iterator for StoredChanges<'_> {
    type Item = Result<EtcdChange, DataError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (key, record) = match self.walk.next()? {
            Ok(element) => element,
            Err(error) => return Some(Err(error)),
        };
        let Some((revision, is_tombstone)) = parse_revision(&key) else {
            return Some(Err(content(self.path, "key", "a key is no revision")));
        };
        if KeyValue::from_encoded(record.clone()).is_err() {
            let what = format!("the record of revision {revision} cannot be decoded");
            return Some(Err(content(self.path, "key", what)));
        }
        let is_bump = record.is_empty() && !is_tombstone;
        let record = if is_bump { put_of_empty_key(revision.main) } else { record };
        Some(Ok(EtcdChange { revision, is_tombstone, record }))
    }
}

fn put_of_empty_key(main: i64) -> Bytes {
    let create_revision = main;
    let mod_revision = main;
    let put = mvccpb::KeyValue { create_revision, mod_revision, version: 1, ..Default::default() };
    put.encode_to_vec().into()
}

/// Parses a revision in etcd's encoding. The flag is true for that of a tombstone.
pub(crate) fn parse_revision(bytes: &[u8]) -> Option<(Revision, bool)> {
    let (revision, mark) = bytes.split_at_checked(REVISION_BYTES)?;
    let is_tombstone = match mark {
        [] => false,
        [TOMBSTONE_MARK] => true,
        _ => return None,
    };
    let (main, rest) = revision.split_first_chunk::<8>()?;
    let (separator, sub) = rest.split_first_chunk::<1>()?;
    let sub = i64::from_be_bytes(sub.try_into().ok()?);
    let main = i64::from_be_bytes(*main);
    let is_revision = separator == b"_" && main >= 0 && sub >= 0;
    is_revision.then_some((Revision::new(main, sub), is_tombstone))
}

fn content(path: &Path, bucket: &'static str, what: impl Into<String>) -> DataError {
    DataError::Content { path: path.to_owned(), bucket, what: what.into() }
}

/// All elements of a small bucket. Some buckets are missing in databases of older versions.
fn elements(file: &BoltFile, name: &str) -> Result<Vec<(Bytes, Bytes)>, DataError> {
    match Bucket::find(file, name.as_bytes())? {
        Some(bucket) => bucket.walk(file).collect(),
        None => Ok(Vec::new()),
    }
}

fn read_users(file: &BoltFile) -> Result<Arc<AuthState>, DataError> {
    let [settings, roles, users] = users::BUCKETS.map(|name| elements(file, name));
    let wrong = |(bucket, what)| content(file.path(), bucket, what);
    users::read([settings?, roles?, users?]).map(Arc::new).map_err(wrong)
}

fn read_leases(file: &BoltFile) -> Result<BTreeMap<LeaseId, EtcdLease>, DataError> {
    let mut leases = BTreeMap::new();
    for (_, value) in elements(file, "lease")? {
        let lease = EncodedLease::decode(value).ok().filter(|lease| lease.id != 0);
        let Some(EncodedLease { id, ttl, remaining }) = lease else {
            return Err(content(file.path(), "lease", "a lease cannot be decoded"));
        };
        let ttl = ttl.max(1);
        leases.insert(LeaseId(id), EtcdLease { ttl, remaining: remaining.clamp(0, ttl) });
    }
    Ok(leases)
}

fn read_alarms(file: &BoltFile) -> Result<Vec<AlarmMember>, DataError> {
    let alarms = elements(file, "alarm")?.into_iter();
    let wrong = |_| content(file.path(), "alarm", "an alarm cannot be decoded");
    alarms.map(|(key, _)| AlarmMember::decode(key).map_err(wrong)).collect()
}

fn read_members(file: &BoltFile) -> Result<BTreeMap<u64, EtcdMember>, DataError> {
    let mut members = BTreeMap::new();
    for (_, value) in elements(file, "members")? {
        let wrong = || content(file.path(), "members", "a member cannot be decoded");
        let member = parse_member(&value).ok_or_else(wrong)?;
        members.insert(member.id, member);
    }
    Ok(members)
}
