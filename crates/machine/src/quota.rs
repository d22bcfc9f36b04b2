//! Quotas by prefix: their limits, which are replicated state, and the error for a write beyond one.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::entry;
use kvorum_types::Usage;
use prost::Message;

/// The most quotas of a cluster. All of them must fit into the header of a checkpoint.
pub const QUOTAS_MAX: usize = 10_000;

/// The longest prefix of a quota.
pub const PREFIX_BYTES_MAX: usize = 1024;

/// The number of keys and changes that one `prepare` counts: about a millisecond.
pub const STEP_ITEMS: u64 = 20_000;

/// The quotas of a cluster, by prefix. A clone costs one reference count.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Quotas(Arc<BTreeMap<Bytes, Limits>>);

/// The limits of one quota. `None`: no limit.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Limits {
    /// Limits [`Usage::key_count`].
    pub key_count: Option<u64>,
    /// Limits [`Usage::live_bytes`].
    pub live_bytes: Option<u64>,
    /// Limits [`Usage::history_bytes`].
    pub history_bytes: Option<u64>,
}

/// One of the things that a quota limits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Resource {
    /// The number of live keys.
    Keys,
    /// The bytes of live keys and values.
    Bytes,
    /// The bytes of all changes after the compaction revision.
    HistoryBytes,
}

/// A limit that a write would exceed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "quota of prefix \"{}\" exceeded: the limit is {limit} {resource}, {used} are in use, this write would make it {needed}",
    .prefix.escape_ascii()
)]
pub struct Excess {
    /// The prefix of the quota.
    pub prefix: Bytes,
    /// The thing that is limited.
    pub resource: Resource,
    /// The limit.
    pub limit: u64,
    /// The usage without the write.
    pub used: u64,
    /// The usage with the write.
    pub needed: u64,
}

impl Quotas {
    /// The quotas, sorted by prefix.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Bytes, &Limits)> {
        self.0.iter()
    }

    /// True if there is no quota.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes the quotas as a `kvorum.entry.v1.Quotas`.
    pub fn encode(&self) -> Bytes {
        let quotas = self.iter().map(|(prefix, limits)| limits.to_proto(prefix.clone())).collect();
        entry::Quotas { quotas }.encode_to_vec().into()
    }

    /// Decodes the result of [`Quotas::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Quotas, prost::DecodeError> {
        let quotas = entry::Quotas::decode(bytes)?.quotas.into_iter();
        Ok(Quotas(Arc::new(quotas.map(|it| (it.prefix.clone(), Limits::from(&it))).collect())))
    }

    /// True if a quota with this prefix may be set.
    pub(crate) fn admits(&self, prefix: &[u8]) -> bool {
        prefix.len() <= PREFIX_BYTES_MAX
            && (self.0.len() < QUOTAS_MAX || self.0.contains_key(prefix))
    }

    pub(crate) fn insert(&mut self, prefix: Bytes, limits: Limits) {
        Arc::make_mut(&mut self.0).insert(prefix, limits);
    }

    pub(crate) fn remove(&mut self, prefix: &[u8]) -> Option<Limits> {
        Arc::make_mut(&mut self.0).remove(prefix)
    }
}

impl Limits {
    /// The limits that are set.
    pub fn iter(&self) -> impl Iterator<Item = (Resource, u64)> {
        let all = [
            (Resource::Keys, self.key_count),
            (Resource::Bytes, self.live_bytes),
            (Resource::HistoryBytes, self.history_bytes),
        ];
        all.into_iter().filter_map(|(resource, limit)| Some((resource, limit?)))
    }

    /// The quota of a prefix with these limits.
    pub fn to_proto(self, prefix: Bytes) -> entry::Quota {
        entry::Quota {
            prefix,
            key_count_max: self.key_count,
            live_bytes_max: self.live_bytes,
            history_bytes_max: self.history_bytes,
        }
    }
}

impl From<&entry::Quota> for Limits {
    fn from(quota: &entry::Quota) -> Limits {
        Limits {
            key_count: quota.key_count_max,
            live_bytes: quota.live_bytes_max,
            history_bytes: quota.history_bytes_max,
        }
    }
}

impl Resource {
    /// The amount of this resource in a usage.
    pub fn of(self, usage: &Usage) -> u64 {
        match self {
            Resource::Keys => usage.key_count,
            Resource::Bytes => usage.live_bytes,
            Resource::HistoryBytes => usage.history_bytes,
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Resource::Keys => "keys",
            Resource::Bytes => "bytes",
            Resource::HistoryBytes => "bytes of history",
        })
    }
}
