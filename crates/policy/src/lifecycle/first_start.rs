//! A member without data asks its peers whether this is really its first start.
//!
//! A wiped member has forgotten votes and entries that others count on, and looks like a new member. So every member without data
//! asks, whatever its flags are. Until it may vote its log stays unused, so the next start asks again. There are two rounds, and
//! each needs enough voters to make a majority with this member:
//!
//! 1. The member asks whether a peer knows of an earlier start. Nothing is saved, so a member that finds no quorum may still be wiped.
//! 2. The peers record the member's directory id on their disks, by which they will recognise a wipe.
//!
//! A restore or a conversion gives a cluster an id that does not follow from the flags. Its members refuse a wiped member as one
//! of another cluster, and cannot tell it about its earlier start. Two wiped members of three would be a majority, and would serve an
//! empty store. So before a bootstrap, the member asks each peer that refuses it whether it has data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_proto::peer::ProbeReply;
use kvorum_types::MemberId;

use super::action::{Action, Exit, Wait};
use super::state::{Flags, State};

/// The number of election timeouts after which a member with autopilot looks for its cluster again, because the members that
/// it waits for may have been wiped.
const AUTOPILOT_ELECTIONS_MAX: u32 = 10;

/// One round of answers about a first start.
#[derive(Default)]
pub struct FirstStart {
    /// This member.
    pub me: MemberId,
    /// True in the second round, in which the peers record the start.
    pub is_recording: bool,
    /// The peers that have answered, with their answers.
    pub replies: Vec<(MemberId, ProbeReply)>,
    /// The voters of the newest Raft membership in these answers. None if no peer has one.
    pub voters: Option<BTreeSet<MemberId>>,
    /// The members in `--initial-cluster`.
    pub initial_members: BTreeSet<MemberId>,
    /// True if a member with data has called that is no initial member. The cluster exists then, even if all initial members
    /// are wiped.
    pub has_later_member: bool,
    /// The peers that refuse this member as one of another cluster.
    pub other_clusters: BTreeMap<MemberId, OtherCluster>,
    /// The time since the first round began.
    pub elapsed: Duration,
}

/// The answer of a peer of another cluster about its data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OtherCluster {
    /// It has not been asked in this round.
    NotAsked,
    /// It has not answered.
    Unresponsive,
    /// It is no obstacle: it is new itself, and may only have a mistyped token, or it has been given the right flags since.
    Harmless,
    /// It has data.
    HasData,
}

impl FirstStart {
    pub(super) fn decide(&self, state: &State, flags: &Flags) -> Action {
        if self.replies.iter().any(|(_, reply)| reply.removed) {
            return Action::Exit(Exit::Removed { by_force: false });
        }
        if let Some((peer, _)) = self.replies.iter().find(|(_, reply)| reply.has_log) {
            return Action::Exit(Exit::LogLost { peer: *peer });
        }
        let is_initial = *state == State::Bootstrapping;
        let has_leader = self.replies.iter().any(|(_, reply)| reply.leads);
        let bootstraps = is_initial && !has_leader;
        if !self.is_quorum(is_initial, |reply| !self.is_recording || reply.is_start_recorded) {
            return self.wait(flags);
        }
        match (self.is_recording, bootstraps) {
            (false, true) => self.check_other_clusters(flags),
            (false, false) => Action::RecordFirstStart,
            (true, true) => Action::WriteFirstEntry,
            (true, false) => Action::Vote,
        }
    }

    fn check_other_clusters(&self, flags: &Flags) -> Action {
        let find = |kind| self.other_clusters.iter().find(|(_, it)| **it == kind);
        if let Some((peer, _)) = find(OtherCluster::HasData) {
            Action::Exit(Exit::OtherCluster { peer: *peer })
        } else if find(OtherCluster::NotAsked).is_some() {
            Action::AskOtherClusters
        } else if find(OtherCluster::Unresponsive).is_some() {
            self.wait(flags)
        } else {
            Action::RecordFirstStart
        }
    }

    fn wait(&self, flags: &Flags) -> Action {
        if flags.has_autopilot && self.elapsed >= AUTOPILOT_ELECTIONS_MAX * flags.election_timeout {
            Action::Exit(Exit::NoQuorum)
        } else if self.elapsed >= flags.election_timeout {
            Action::Wait(Wait::ForFirstQuorum)
        } else {
            Action::Continue
        }
    }

    /// True if the voters whose reply `counts` are a majority together with this member.
    fn is_quorum(&self, is_initial: bool, counts: impl Fn(&ProbeReply) -> bool) -> bool {
        let mut voters = match &self.voters {
            Some(voters) => voters.clone(),
            None if is_initial && self.has_later_member => return false,
            None if is_initial => self.initial_members.clone(),
            None => return false,
        };
        voters.insert(self.me);
        let agreed = self.replies.iter().filter(|(id, reply)| voters.contains(id) && counts(reply));
        agreed.count() + 1 > voters.len() / 2
    }
}
