//! Shows the state of a stopped member, and lets the operator take back a fact that its directory records.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use kvorum_machine::LogEvidence;
use kvorum_policy::lifecycle::State;
use kvorum_types::{ClusterId, MemberId, Position};
use kvorum_wal::inspect::{self, InspectedRecord, Record};

use super::files::formats::{
    FORCED_PEERS, ID, KNOWN_URLS, LIFECYCLE, REMOVED, UNUSABLE, WAL_LOCATION, WITNESS,
};
use super::files::{Directory, Found, state_after_failed_start};
use crate::environment::{StartError, file_error};
use crate::membership::autopilot::KnownUrls;
use crate::peers::messages::{ENTRY_MEMBERSHIP, membership};

/// The state, the ids and the end of the log of a stopped member.
#[derive(Debug)]
pub struct Inspection {
    /// The member's state.
    pub state: State,
    /// The id of its cluster, if its log names one.
    pub cluster: Option<ClusterId>,
    /// The id in its log, or else the id that its autopilot has drawn.
    pub member: Option<MemberId>,
    /// The term of its newest vote.
    pub voted_term: Option<u64>,
    /// The last entry of its log.
    pub last: Option<Position>,
    /// The last entry that its log records as committed. Later entries may be committed too.
    pub committed: Option<Position>,
    /// The voters of its newest membership, without a witness. Empty if they are unknown.
    pub voters: Vec<MemberId>,
    /// True if `--force-new-cluster` has taken effect on its data, at any start.
    pub was_ever_forced: bool,
    /// True if its last start had `--force-new-cluster`.
    pub had_force_flag: bool,
    /// The peers that had another history, or were forced, when they last answered.
    pub split_peers: BTreeSet<MemberId>,
    /// The small files that cannot be parsed.
    pub corrupt_files: Vec<PathBuf>,
}

/// A fact in a member's directory that the operator may take back.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fact {
    /// A forced member has removed this one.
    Removal,
    /// An earlier run with autopilot could not use the data.
    Corruption,
    /// The last start had `--force-new-cluster`.
    Force,
    /// Peers had another history.
    SplitBrain,
    /// The cluster has had members at other peer URLs.
    FormerAddresses,
    /// The log was last opened in another directory.
    WalLocation,
    /// The file about the holder of the witness is corrupt.
    Witness,
}

/// The reason why a fact was not forgotten.
#[derive(Debug, thiserror::Error)]
pub enum ForgetError {
    /// The member's own cluster has removed it.
    #[error(
        "this member's own cluster has committed its removal, and never accepts its id again: add it as a new member"
    )]
    RemovalIsFinal,
    /// The file about the witness is not corrupt.
    #[error(
        "the file member/witness is intact, and keeps this member from trusting an older record: see docs/operate/witness.md"
    )]
    WitnessFileIsIntact,
    /// A file could not be read or changed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Directory {
    /// Reads the state and the whole log. Changes nothing.
    pub fn inspect(&self) -> Result<Inspection, StartError> {
        let Found { mut state, ids, .. } = self.examine()?;
        let mut log = None;
        let mut memberships = BTreeMap::new();
        if ids.is_some() && !matches!(state, State::SettingAside | State::Restoring { .. }) {
            // A start finds corruption in the middle of the log when it opens the log.
            let synced_index =
                kvorum_upgrade::log_evidence(&*self.disk, &self.member_dir)?.synced_index();
            let mut visit = |inspected: InspectedRecord<'_>| {
                follow_memberships(&mut memberships, inspected.record)
            };
            match inspect::dump_synced(&*self.disk, &self.wal_dir, synced_index, &mut visit) {
                Ok(summary) => log = Some(summary),
                Err(_) if matches!(state, State::Removed { .. }) => {}
                Err(error) => {
                    let error = StartError::Log(error);
                    state = state_after_failed_start(&error).ok_or(error)?;
                }
            }
        }
        let member = ids.map(|it| it.member).or(self.read(&ID).map_err(file_error)?.flatten());
        let record = self.read(&LIFECYCLE).map_err(file_error)?;
        let record = record.filter(|record| Some(record.member) == member).unwrap_or_default();
        let newest = memberships.into_values().next_back().filter(|_| log.is_some());
        let newest = newest.or_else(|| LogEvidence::membership(&*self.disk, &self.member_dir));
        let newest = newest.and_then(|encoded| membership::decode(encoded).ok());
        Ok(Inspection {
            voters: newest.iter().flat_map(membership::voters).collect(),
            was_ever_forced: self.was_ever_forced()?,
            state,
            cluster: ids.map(|it| it.cluster),
            member,
            voted_term: log.as_ref().and_then(|log| log.vote).map(|vote| vote.term),
            last: log.as_ref().and_then(|log| log.last.or(log.purged)),
            committed: log.and_then(|log| log.committed),
            had_force_flag: self.had_force_flag().map_err(file_error)?,
            split_peers: record.split_peers,
            corrupt_files: self.corrupt_files(),
        })
    }

    /// Deletes the record of a fact, and never any data. False if the directory does not have that fact. Durable on return.
    pub fn forget(&self, fact: Fact) -> Result<bool, ForgetError> {
        let is_recorded = match fact {
            Fact::Removal => match self.read(&REMOVED)? {
                Some(removal) if !removal.by_force => return Err(ForgetError::RemovalIsFinal),
                removal => removal.is_some(),
            },
            Fact::Corruption => self.read(&UNUSABLE)?.flatten().is_some(),
            Fact::Force => self.had_force_flag()?,
            Fact::SplitBrain => self.has(&LIFECYCLE)?,
            Fact::FormerAddresses => self.has(&KNOWN_URLS)?,
            Fact::WalLocation => self.has(&WAL_LOCATION)?,
            Fact::Witness => match self.read(&WITNESS)? {
                Some(Some(_)) => return Err(ForgetError::WitnessFileIsIntact),
                file => file.is_some(),
            },
        };
        match fact {
            _ if !is_recorded => {}
            Fact::Removal => {
                // Version 0.4.0 repeats the removal in `unusable`. `removed` goes last, so an interrupted command can be repeated.
                if self.read(&UNUSABLE)? == Some(None) {
                    self.remove(&UNUSABLE)?;
                }
                self.remove(&FORCED_PEERS)?;
                self.remove(&REMOVED)?;
            }
            Fact::Corruption => self.remove(&UNUSABLE)?,
            Fact::Force => self.record_force_flag(false)?,
            Fact::SplitBrain => self.remove(&LIFECYCLE)?,
            Fact::FormerAddresses => {
                // A forced member must still not call the peers in its flags.
                let known = self.read(&KNOWN_URLS)?.unwrap_or_default();
                self.write_or_remove(&KNOWN_URLS, &KnownUrls { urls: Vec::new(), ..known })?;
            }
            Fact::WalLocation => self.remove(&WAL_LOCATION)?,
            Fact::Witness => self.remove(&WITNESS)?,
        }
        Ok(is_recorded)
    }
}

/// Keeps the membership entries of a log by their index, while its records are read in order.
fn follow_memberships(memberships: &mut BTreeMap<u64, Bytes>, record: Record<'_>) {
    match record {
        Record::Entry { position, kind: ENTRY_MEMBERSHIP, payload } => {
            memberships.insert(position.index, Bytes::copy_from_slice(payload));
        }
        Record::Truncate(last_retained) => {
            memberships.retain(|index, _| Some(*index) <= last_retained.map(|it| it.index))
        }
        // The manifest has the membership at the purged entry, or a newer one.
        Record::Purge(purged) => memberships.retain(|index, _| *index > purged.index),
        _ => {}
    }
}
