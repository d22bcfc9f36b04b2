//! The metadata: everything in the machine except the keys, the leases, and users and roles.
//!
//! It is stored in the header of every checkpoint. Its encoding is a protobuf message, drawn in `docs/formats/checkpoint.md`. Usually only the two indexes
//! have changed since the last publish, so the encoding of everything else is cached: two encoded messages written one
//! after the other decode as one.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_auth::AuthState;
use kvorum_types::{ClusterId, MemberId, Position};
use prost::Message;
use sha2::{Digest, Sha256};

use crate::alarm::{Alarm, AlarmKind, Alarms};
use crate::cluster_version::CLUSTER_VERSION_MAX;
use crate::leadership::Leaderships;
use crate::member::{Member, Members};
use crate::quota::Quotas;

/// The format version of the metadata while the cluster version is 0. Version 0.1.0 refuses any other.
const FORMAT_VERSION_WITHOUT_CLUSTER_VERSION: u32 = 1;

/// The format version from cluster version 1 on. Higher ones do not change it: they decide themselves which releases
/// can read the state.
const FORMAT_VERSION: u32 = 2;

/// The most ancestors that a state remembers. Each restore and each force adds one.
const ANCESTORS_MAX: usize = 64;

/// The metadata at one log position.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// The last entry applied.
    pub(crate) applied: Option<Position>,
    /// The last membership change: the position of its entry, and openraft's own encoding.
    pub(crate) membership: Option<(Position, Bytes)>,
    pub(crate) members: Members,
    pub(crate) alarms: Alarms,
    pub(crate) quotas: Quotas,
    /// The target version of a downgrade in progress.
    pub(crate) downgrade: Option<Arc<str>>,
    /// The last entry that changed a lease, a user or a role. Versions 0.1.0 and 0.2.0 need it in a snapshot: they replay
    /// these from their log at a start.
    pub(crate) lease_index: Option<u64>,
    /// The last entry with a revoke of a lease that was refused because of the keys attached to it. Version 0.2.0 needs
    /// it for that replay too.
    pub(crate) lease_floor: Option<u64>,
    /// The second that changes get, since the Unix epoch; 0 until the leader of this term has named one.
    pub(crate) second: u64,
    /// Users, roles and permissions. Not part of the encoding.
    pub(crate) auth: Arc<AuthState>,
    /// The cluster version: the log may hold commands up to it.
    pub(crate) cluster_version: u32,
    /// The first release that supports `cluster_version`. Empty at cluster version 0.
    pub(crate) first_version: Arc<str>,
    /// A random number that the first member drew when it announced itself; 0 if the cluster has none. It tells clusters
    /// apart that were bootstrapped with the same settings, and so have the same id.
    pub(crate) history: u64,
    /// The state from which the cluster was restored.
    pub(crate) restored_from: Option<RestoredFrom>,
    /// The histories that this one continues, its parent first. A force keeps the cluster id, which the state does not know,
    /// so the id 0 stands for that of the child. Empty after version 0.4.0 has written the state.
    ancestors: Vec<RestoredFrom>,
    pub(crate) leaderships: Leaderships,
    /// The members that `--force-new-cluster` has removed.
    pub(crate) removed_by_force: Arc<BTreeSet<MemberId>>,
    /// The cached encoding of everything but `applied`, `lease_index` and `second`. Empty when it is out of date.
    settled: Bytes,
}

/// The encoding of a state, in two parts. Taking it costs no more with many quotas than with none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    settled: Bytes,
    applied: Option<Position>,
    lease_index: Option<u64>,
    second: u64,
}

/// A state of an earlier cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RestoredFrom {
    /// The id of that cluster.
    pub cluster: ClusterId,
    /// The number that tells it from other clusters with this id.
    pub history: u64,
    /// The index in its log.
    pub index: u64,
}

/// The reason the encoded metadata was rejected.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The bytes cannot be decoded.
    #[error("the metadata cannot be decoded: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// The state was written by a newer version.
    #[error("the metadata has format version {found}, known is {FORMAT_VERSION}")]
    UnknownFormatVersion {
        /// The version found.
        found: u32,
    },
    /// The state belongs to a cluster that uses commands which this version does not know.
    #[error(
        "the state is at cluster version {cluster_version}: it needs kvorum {first_version} or newer"
    )]
    UnknownClusterVersion {
        /// The cluster version.
        cluster_version: u32,
        /// The first release that supports this cluster version.
        first_version: String,
    },
}

impl State {
    /// Drops the cached encoding. Call it after any change except to the two indexes and the second.
    pub(crate) fn touch(&mut self) {
        self.settled = Bytes::new();
    }

    /// Gives the history a new number, because the entry at `position` may follow others than before: those that the
    /// member `survivor` had. That entry removes all other members.
    pub(crate) fn branch_history(&mut self, position: Position, survivor: MemberId) {
        let index = position.index.saturating_sub(1);
        let parent = RestoredFrom { cluster: ClusterId::default(), history: self.history, index };
        self.set_ancestors([parent].into_iter().chain(self.ancestors(ClusterId::default())));
        let mut hash = Sha256::new();
        for number in [self.history, position.term, position.index, survivor.0] {
            hash.update(number.to_le_bytes());
        }
        let [a, b, c, d, e, f, g, h, ..]: [u8; 32] = hash.finalize().into();
        self.history = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        // The entries of a live migration name no member, and remove none.
        if survivor != MemberId::default() {
            let others = self.members.current.iter().map(|member| member.id);
            Arc::make_mut(&mut self.removed_by_force).extend(others.filter(|id| *id != survivor));
        }
        self.touch();
    }

    /// The histories that this one continues by a restore or a force, its parent first. `own` is the id of this cluster.
    pub(crate) fn ancestors(&self, own: ClusterId) -> Vec<RestoredFrom> {
        let known =
            if self.ancestors.is_empty() { self.restored_from.as_slice() } else { &self.ancestors };
        let mut cluster = own;
        let with_id = |ancestor: &RestoredFrom| {
            if ancestor.cluster != ClusterId::default() {
                cluster = ancestor.cluster;
            }
            RestoredFrom { cluster, ..*ancestor }
        };
        known.iter().map(with_id).collect()
    }

    pub(crate) fn set_ancestors(&mut self, ancestors: impl Iterator<Item = RestoredFrom>) {
        self.ancestors = ancestors.take(ANCESTORS_MAX).collect();
    }

    pub(crate) fn metadata(&mut self) -> Metadata {
        if self.settled.is_empty() {
            self.settled = self.to_settled().encode_to_vec().into();
        }
        let State { applied, lease_index, second, .. } = *self;
        Metadata { settled: self.settled.clone(), applied, lease_index, second }
    }

    /// Panics if the metadata was changed without a call of [`State::touch`].
    pub(crate) fn assert_cached_encoding_is_current(&self) {
        let is_current =
            self.settled.is_empty() || self.settled == self.to_settled().encode_to_vec();
        assert!(is_current, "the metadata at {:?} differs from its encoding", self.applied);
    }

    pub(crate) fn encode(&mut self) -> Bytes {
        self.metadata().encode()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<State, StateError> {
        let encoded = EncodedState::decode(bytes)?;
        match encoded.format_version {
            FORMAT_VERSION_WITHOUT_CLUSTER_VERSION => {}
            FORMAT_VERSION if encoded.cluster_version <= CLUSTER_VERSION_MAX => {}
            FORMAT_VERSION => {
                let EncodedState { cluster_version, first_version, .. } = encoded;
                return Err(StateError::UnknownClusterVersion { cluster_version, first_version });
            }
            found => return Err(StateError::UnknownFormatVersion { found }),
        }
        let members = Members {
            current: Arc::new(encoded.members.into_iter().map(Member::from).collect()),
            removed: Arc::new(encoded.removed.into_iter().map(MemberId).collect()),
        };
        Ok(State {
            applied: encoded.applied.map(Position::from),
            membership: encoded
                .membership
                .map(|m| (m.position.unwrap_or_default().into(), m.encoded)),
            members,
            alarms: encoded.alarms.into_iter().filter_map(EncodedAlarm::known).collect(),
            quotas: Quotas::decode(&encoded.quotas)?,
            downgrade: encoded.downgrade.map(Arc::from),
            lease_index: encoded.lease_index,
            lease_floor: encoded.lease_floor,
            second: encoded.second,
            auth: Arc::default(),
            cluster_version: encoded.cluster_version,
            first_version: encoded.first_version.into(),
            history: encoded.history,
            restored_from: decode_states(&encoded.restored_from).pop(),
            ancestors: decode_states(&encoded.ancestors),
            leaderships: Leaderships::decode(&encoded.leaderships),
            removed_by_force: Arc::new(
                encoded.removed_by_force.into_iter().map(MemberId).collect(),
            ),
            settled: Bytes::new(),
        })
    }

    fn to_settled(&self) -> EncodedState {
        EncodedState {
            format_version: match self.cluster_version {
                0 => FORMAT_VERSION_WITHOUT_CLUSTER_VERSION,
                _ => FORMAT_VERSION,
            },
            applied: None,
            membership: self.membership.as_ref().map(|(position, encoded)| EncodedMembership {
                position: Some((*position).into()),
                encoded: encoded.clone(),
            }),
            members: self.members.current.iter().map(EncodedMember::from).collect(),
            removed: self.members.removed.iter().map(|id| id.0).collect(),
            lease_index: None,
            alarms: self.alarms.shared().iter().copied().map(EncodedAlarm::from).collect(),
            quotas: self.quotas.encode(),
            downgrade: self.downgrade.as_deref().map(str::to_owned),
            cluster_version: self.cluster_version,
            first_version: self.first_version.as_ref().to_owned(),
            lease_floor: self.lease_floor,
            history: self.history,
            restored_from: encode_states(self.restored_from.as_slice()),
            ancestors: encode_states(&self.ancestors),
            leaderships: self.leaderships.encode(),
            removed_by_force: self.removed_by_force.iter().map(|id| id.0).collect(),
            second: 0,
        }
    }
}

/// The cluster id, the history and the index of each state, one after the other.
fn encode_states(states: &[RestoredFrom]) -> Vec<u64> {
    states.iter().flat_map(|it| [it.cluster.0, it.history, it.index]).collect()
}

fn decode_states(numbers: &[u64]) -> Vec<RestoredFrom> {
    let decode = |&[cluster, history, index]: &[u64; 3]| RestoredFrom {
        cluster: ClusterId(cluster),
        history,
        index,
    };
    numbers.as_chunks().0.iter().map(decode).collect()
}

impl Metadata {
    pub(crate) fn encode(&self) -> Bytes {
        let applied = EncodedState {
            applied: self.applied.map(EncodedPosition::from),
            lease_index: self.lease_index,
            second: self.second,
            ..EncodedState::default()
        };
        let mut bytes = BytesMut::with_capacity(self.settled.len() + applied.encoded_len());
        bytes.extend_from_slice(&self.settled);
        applied.encode_raw(&mut bytes);
        bytes.freeze()
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct EncodedState {
    #[prost(uint32, tag = "1")]
    format_version: u32,
    #[prost(message, optional, tag = "2")]
    applied: Option<EncodedPosition>,
    #[prost(message, optional, tag = "3")]
    membership: Option<EncodedMembership>,
    #[prost(message, repeated, tag = "4")]
    members: Vec<EncodedMember>,
    #[prost(fixed64, repeated, tag = "5")]
    removed: Vec<u64>,
    #[prost(uint64, optional, tag = "6")]
    lease_index: Option<u64>,
    #[prost(message, repeated, tag = "7")]
    alarms: Vec<EncodedAlarm>,
    #[prost(string, optional, tag = "8")]
    downgrade: Option<String>,
    #[prost(uint32, tag = "9")]
    cluster_version: u32,
    #[prost(string, tag = "10")]
    first_version: String,
    #[prost(uint64, optional, tag = "11")]
    lease_floor: Option<u64>,
    // Numbers 13 to 15, 17 to 19, 24 and 25 belong to `checkpoint/metadata.rs`.
    #[prost(fixed64, tag = "12")]
    history: u64,
    #[prost(uint64, tag = "16")]
    second: u64,
    #[prost(fixed64, repeated, tag = "20")]
    restored_from: Vec<u64>,
    #[prost(bytes = "bytes", tag = "21")]
    quotas: Bytes,
    #[prost(uint64, repeated, tag = "22")]
    leaderships: Vec<u64>,
    #[prost(fixed64, repeated, tag = "23")]
    removed_by_force: Vec<u64>,
    #[prost(fixed64, repeated, tag = "26")]
    ancestors: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct EncodedPosition {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EncodedMembership {
    #[prost(message, optional, tag = "1")]
    position: Option<EncodedPosition>,
    #[prost(bytes = "bytes", tag = "2")]
    encoded: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EncodedMember {
    #[prost(fixed64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, repeated, tag = "3")]
    peer_urls: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    client_urls: Vec<String>,
    #[prost(bool, tag = "5")]
    is_learner: bool,
    #[prost(bool, tag = "6")]
    is_observer: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct EncodedAlarm {
    #[prost(fixed64, tag = "1")]
    member: u64,
    #[prost(int32, tag = "2")]
    kind: i32,
}

impl From<Alarm> for EncodedAlarm {
    fn from(alarm: Alarm) -> EncodedAlarm {
        EncodedAlarm { member: alarm.member.0, kind: alarm.kind.number() }
    }
}

impl EncodedAlarm {
    /// Decodes an alarm. None for a kind that this version does not know, which is then dropped from the state.
    fn known(self) -> Option<Alarm> {
        let kind = AlarmKind::from_number(self.kind)?;
        Some(Alarm { member: MemberId(self.member), kind })
    }
}

impl From<Position> for EncodedPosition {
    fn from(position: Position) -> EncodedPosition {
        EncodedPosition { term: position.term, index: position.index }
    }
}

impl From<EncodedPosition> for Position {
    fn from(position: EncodedPosition) -> Position {
        Position::new(position.term, position.index)
    }
}

impl From<&Member> for EncodedMember {
    fn from(member: &Member) -> EncodedMember {
        EncodedMember {
            id: member.id.0,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            client_urls: member.client_urls.clone(),
            is_learner: member.is_learner,
            is_observer: member.is_observer,
        }
    }
}

impl From<EncodedMember> for Member {
    fn from(member: EncodedMember) -> Member {
        Member {
            id: MemberId(member.id),
            name: member.name,
            peer_urls: member.peer_urls,
            client_urls: member.client_urls,
            is_learner: member.is_learner,
            is_observer: member.is_observer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_entry_that_keeps_a_member_removes_the_others_by_force() {
        let mut state = State::default();
        let member = |id| Member { id: MemberId(id), ..Member::default() };
        state.members.current = Arc::new(vec![member(1), member(2)]);
        state.branch_history(Position::new(1, 5), MemberId::default());
        assert!(state.removed_by_force.is_empty());
        state.branch_history(Position::new(2, 6), MemberId(1));
        let decoded = State::decode(&state.encode()).unwrap();
        assert_eq!(*decoded.removed_by_force, BTreeSet::from([MemberId(2)]));
    }
}
