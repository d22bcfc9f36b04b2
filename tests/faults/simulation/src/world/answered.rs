//! The voters as the operator knows them: from the changes that were requested, and their answers.

use std::collections::BTreeSet;

use kvorum_checkers::quorum::Situation;
use kvorum_consensus::MemberChange;
use kvorum_types::MemberId;

/// The result of all changes of voters so far.
#[derive(Clone, Debug, Default)]
pub(super) struct AnsweredVoters {
    voters: BTreeSet<u64>,
    /// The member of each change that has no answer, once for each.
    unanswered: Vec<u64>,
    /// New voters that have not been seen with their vote.
    joining_members: BTreeSet<u64>,
    /// True once a change was requested without the strict rules.
    has_skipped_rules: bool,
    promotes_learners: bool,
}

impl AnsweredVoters {
    pub fn new(voters: impl Iterator<Item = MemberId>, promotes_learners: bool) -> AnsweredVoters {
        let voters = voters.map(|id| id.0).collect();
        AnsweredVoters { voters, promotes_learners, ..AnsweredVoters::default() }
    }

    /// Records a request. Its member is uncertain from now on.
    pub fn requested(&mut self, change: &MemberChange, is_strict: bool) {
        self.has_skipped_rules |= !is_strict;
        self.unanswered.extend(self.member_of(change));
    }

    pub fn refused(&mut self, change: &MemberChange) {
        let id = self.member_of(change);
        if let Some(at) = self.unanswered.iter().position(|it| Some(*it) == id) {
            self.unanswered.remove(at);
        }
    }

    pub fn answered(&mut self, change: &MemberChange) {
        match *change {
            MemberChange::Add { id, is_learner: false, .. } | MemberChange::Promote { id } => {
                self.refused(change);
                self.voters.insert(id.0);
                self.joining_members.insert(id.0);
            }
            MemberChange::Remove { id } => {
                self.unanswered.retain(|other| *other != id.0);
                self.voters.remove(&id.0);
                self.joining_members.remove(&id.0);
            }
            MemberChange::Add { .. } | MemberChange::Update { .. } => {}
        }
    }

    pub fn record_vote(&mut self, id: MemberId) {
        self.joining_members.remove(&id.0);
    }

    /// The situation of a group of members that are connected.
    ///
    /// A late vote may be overdue in the middle of another change, or when two of them wait against the rules. The cluster
    /// promises nothing about such a voter then.
    pub fn situation(&self, connected: BTreeSet<u64>) -> Situation {
        let mut uncertain: BTreeSet<u64> = self.unanswered.iter().copied().collect();
        if !uncertain.is_empty() || (self.has_skipped_rules && self.joining_members.len() > 1) {
            uncertain.extend(&self.joining_members);
        }
        Situation { voters: self.voters.clone(), uncertain, connected, ..Situation::default() }
    }

    /// The member that a change may make a voter, or take the vote from.
    fn member_of(&self, change: &MemberChange) -> Option<u64> {
        match *change {
            MemberChange::Add { is_learner: true, .. } if !self.promotes_learners => None,
            MemberChange::Update { .. } => None,
            MemberChange::Add { id, .. }
            | MemberChange::Promote { id }
            | MemberChange::Remove { id } => Some(id.0),
        }
    }
}
