//! Decisions about conflicts.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::api::mvccpb::KeyValue;

/// The states of a key that was changed in both clusters independently. Revisions of different clusters cannot be
/// compared.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Conflict<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The state in the first cluster; `None` if the key was deleted there.
    pub first: Option<&'a KeyValue>,
    /// The state in the second cluster; `None` if the key was deleted there.
    pub second: Option<&'a KeyValue>,
}

/// The state that both clusters get after a conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Choice {
    /// That of the first cluster.
    First,
    /// That of the second cluster.
    Second,
    /// A new value, for instance one that merges both.
    Value(Bytes),
}

/// The rule that decides conflicts.
///
/// ```
/// use kvorum_client::mirror::{Choice, Policy};
///
/// // Keep the longer value, and prefer any value to a deletion.
/// let longer = Policy::choose(|conflict| {
///     let length = |kv: Option<&kvorum_client::api::mvccpb::KeyValue>| kv.map(|kv| kv.value.len());
///     if length(conflict.first) >= length(conflict.second) { Choice::First } else { Choice::Second }
/// });
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub enum Policy {
    /// The state of the first cluster wins.
    First,
    /// The state of the second cluster wins.
    Second,
    /// The greater value wins, compared byte by byte; a deletion loses. Independent of the order of the clusters, so it
    /// suits several mirrors that connect more than two.
    Greater,
    /// A function decides: see [`Policy::choose`].
    Choose(Arc<dyn Fn(Conflict<'_>) -> Choice + Send + Sync>),
}

impl Policy {
    /// Lets a function decide. It is called on the task of the mirror, so it must not block, and may be called more than
    /// once for a conflict.
    pub fn choose(choose: impl Fn(Conflict<'_>) -> Choice + Send + Sync + 'static) -> Policy {
        Policy::Choose(Arc::new(choose))
    }

    pub(super) fn decide(&self, conflict: Conflict<'_>) -> Choice {
        match self {
            Policy::First => Choice::First,
            Policy::Second => Choice::Second,
            Policy::Greater => {
                let value = |kv: Option<&KeyValue>| kv.map(|kv| kv.value.clone());
                match value(conflict.first) >= value(conflict.second) {
                    true => Choice::First,
                    false => Choice::Second,
                }
            }
            Policy::Choose(choose) => choose(conflict),
        }
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Policy::First => "First",
            Policy::Second => "Second",
            Policy::Greater => "Greater",
            Policy::Choose(_) => "Choose",
        })
    }
}
