//! The members of the cluster, as recorded in the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_proto::entry::{
    MemberAdd, MemberAttributes, MemberObserve, MemberPromote, MemberRemove, MemberUpdate,
};
use kvorum_types::MemberId;

use crate::command_error::CommandError;

/// A member of the cluster, as clients see it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Member {
    /// The member's id.
    pub id: MemberId,
    /// The member's name. Empty for a member added later, until it has started for the first time.
    pub name: String,
    /// The URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach it. Empty until it has started for the first time.
    pub client_urls: Vec<String>,
    /// True for a learner, which follows the log without a vote.
    pub is_learner: bool,
    /// True for a learner that serves all requests, and is not meant to get a vote.
    pub is_observer: bool,
}

/// A member as described by a Raft membership entry.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MemberSeed {
    /// The member's id.
    pub id: MemberId,
    /// The configured name, if known. The name that the member later publishes itself replaces it.
    pub name: String,
    /// The URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// True for a learner, which follows the log without a vote.
    pub is_learner: bool,
}

/// The current members and the ids of removed ones.
///
/// - No id is in both sets: a removed id is never used again.
/// - Readers share both sets; a change, which is rare, replaces them with a copy.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    /// Sorted by id.
    pub(crate) current: Arc<Vec<Member>>,
    pub(crate) removed: Arc<BTreeSet<MemberId>>,
}

impl Members {
    /// Sets the initial members of a new cluster. Returns false if it already has or had members: later changes are
    /// made by commands.
    pub(crate) fn bootstrap(&mut self, seeds: Vec<MemberSeed>) -> bool {
        if !self.current.is_empty() || !self.removed.is_empty() {
            return false;
        }
        let member = |seed: MemberSeed| Member {
            id: seed.id,
            name: seed.name,
            peer_urls: seed.peer_urls,
            client_urls: Vec::new(),
            is_learner: seed.is_learner,
            is_observer: false,
        };
        let members: BTreeMap<_, _> =
            seeds.into_iter().map(|seed| (seed.id, member(seed))).collect();
        self.current = Arc::new(members.into_values().collect());
        true
    }

    /// Adds a member. A learner is refused if the cluster already has `learners_max` learners, not counting observers.
    pub(crate) fn add(&mut self, add: MemberAdd) -> Result<(), CommandError> {
        let id = MemberId(add.member_id);
        if self.removed.contains(&id) {
            return Err(CommandError::MemberNotFound);
        }
        let Err(index) = self.index_of(id) else { return Err(CommandError::MemberExists) };
        self.check_urls(id, &add.peer_urls)?;
        let learners_max = usize::try_from(add.learners_max).unwrap_or(usize::MAX);
        let learners = self.current.iter().filter(|m| m.is_learner && !m.is_observer);
        if add.is_learner && learners.count() >= learners_max {
            return Err(CommandError::TooManyLearners);
        }
        let peer_urls = add.peer_urls;
        let is_learner = add.is_learner;
        let member = Member { id, peer_urls, is_learner, ..Member::default() };
        Arc::make_mut(&mut self.current).insert(index, member);
        Ok(())
    }

    /// Removes a member. Its id can never be used again.
    pub(crate) fn remove(&mut self, remove: MemberRemove) -> Result<(), CommandError> {
        let id = MemberId(remove.member_id);
        let index = self.index_of(id).map_err(|_| CommandError::MemberNotFound)?;
        let has_other_voters = self.current.iter().any(|m| m.id != id && !m.is_learner);
        if !has_other_voters {
            return Err(CommandError::LastVoter);
        }
        Arc::make_mut(&mut self.current).remove(index);
        let was_unused = Arc::make_mut(&mut self.removed).insert(id);
        assert!(was_unused, "member {id} was both current and removed");
        Ok(())
    }

    /// Changes a member's peer URLs. Its role stays the same.
    pub(crate) fn update(&mut self, update: MemberUpdate) -> Result<(), CommandError> {
        let id = MemberId(update.member_id);
        self.index_of(id).map_err(|_| CommandError::MemberNotFound)?;
        self.check_urls(id, &update.peer_urls)?;
        self.known(id)?.peer_urls = update.peer_urls;
        Ok(())
    }

    /// Promotes a learner to a voting member. An observer is promoted only when it is forced to form a new cluster.
    pub(crate) fn promote(&mut self, promote: MemberPromote) -> Result<(), CommandError> {
        let learner = self.learner(MemberId(promote.member_id))?;
        learner.is_learner = false;
        learner.is_observer = false;
        Ok(())
    }

    /// Turns a learner into an observer.
    pub(crate) fn observe(&mut self, observe: MemberObserve) -> Result<(), CommandError> {
        self.learner(MemberId(observe.member_id))?.is_observer = true;
        Ok(())
    }

    /// True while no member has published its client URLs.
    pub(crate) fn is_unannounced(&self) -> bool {
        self.removed.is_empty() && self.current.iter().all(|member| member.client_urls.is_empty())
    }

    /// True when `id` is a current member.
    pub(crate) fn has(&self, id: MemberId) -> bool {
        self.index_of(id).is_ok()
    }

    fn index_of(&self, id: MemberId) -> Result<usize, usize> {
        self.current.binary_search_by_key(&id, |member| member.id)
    }

    fn known(&mut self, id: MemberId) -> Result<&mut Member, CommandError> {
        let index = self.index_of(id).map_err(|_| CommandError::MemberNotFound)?;
        Arc::make_mut(&mut self.current).get_mut(index).ok_or(CommandError::MemberNotFound)
    }

    fn learner(&mut self, id: MemberId) -> Result<&mut Member, CommandError> {
        Some(self.known(id)?).filter(|it| it.is_learner).ok_or(CommandError::MemberNotLearner)
    }

    /// Returns an error if another member than `id` uses one of these peer URLs.
    fn check_urls(&self, id: MemberId, peer_urls: &[String]) -> Result<(), CommandError> {
        let others = self.current.iter().filter(|member| member.id != id);
        let mut taken = others.flat_map(|member| &member.peer_urls);
        match taken.any(|url| peer_urls.contains(url)) {
            true => Err(CommandError::PeerUrlExists),
            false => Ok(()),
        }
    }

    /// Stores the name and client URLs that a member publishes about itself.
    pub(crate) fn set_attributes(
        &mut self,
        attributes: MemberAttributes,
    ) -> Result<(), CommandError> {
        let member = self.known(MemberId(attributes.member_id))?;
        member.name = attributes.name;
        member.client_urls = attributes.client_urls;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seed(id: u64, name: &str) -> MemberSeed {
        let peer_urls = vec![format!("http://peer-{id}")];
        MemberSeed { id: MemberId(id), name: name.to_owned(), peer_urls, is_learner: id > 9 }
    }

    fn attributes(id: u64, name: &str) -> MemberAttributes {
        let client_urls = vec![format!("http://{name}")];
        MemberAttributes { member_id: id, name: name.to_owned(), client_urls, history_mark: 0 }
    }

    fn bootstrapped() -> Members {
        let mut members = Members::default();
        assert!(members.bootstrap(vec![seed(3, "c"), seed(1, "a"), seed(12, "")]));
        members
    }

    fn add(id: u64, is_learner: bool) -> MemberAdd {
        let peer_urls = vec![format!("http://peer-{id}")];
        MemberAdd { member_id: id, peer_urls, is_learner, learners_max: 2 }
    }

    #[test]
    fn only_a_cluster_without_members_is_bootstrapped() {
        let mut members = bootstrapped();
        assert!(!members.bootstrap(vec![seed(1, "a")]));
        let ids: Vec<_> = members.current.iter().map(|member| member.id.0).collect();
        assert_eq!(ids, [1, 3, 12]);
    }

    #[test]
    fn a_removed_id_does_not_come_back() {
        let mut members = bootstrapped();
        assert_eq!(members.remove(MemberRemove { member_id: 3 }), Ok(()));
        let not_found = Err(CommandError::MemberNotFound);
        assert_eq!(members.remove(MemberRemove { member_id: 3 }), not_found);
        assert_eq!(members.add(add(3, false)), not_found);
        assert_eq!(members.set_attributes(attributes(3, "c")), not_found);
        assert_eq!(*members.removed, BTreeSet::from([MemberId(3)]));
        let last = Err(CommandError::LastVoter);
        assert_eq!(members.remove(MemberRemove { member_id: 1 }), last, "12 does not vote");
    }

    #[test]
    fn a_new_member_is_like_no_other() {
        let mut members = bootstrapped();
        assert_eq!(members.add(add(1, false)), Err(CommandError::MemberExists));
        let taken = MemberAdd { member_id: 5, ..add(1, false) };
        assert_eq!(members.add(taken), Err(CommandError::PeerUrlExists));
        assert_eq!(members.add(add(5, true)), Ok(()));
        assert_eq!(members.add(add(6, true)), Err(CommandError::TooManyLearners));
        assert_eq!(members.add(add(6, false)), Ok(()));
        let ids: Vec<_> = members.current.iter().map(|m| (m.id.0, m.is_learner)).collect();
        assert_eq!(ids, [(1, false), (3, false), (5, true), (6, false), (12, true)]);
    }

    /// Regression test for etcd issue 21736, where an update turned a learner into a voter.
    #[test]
    fn issue_21736_an_update_of_a_learner_leaves_it_one() {
        let mut members = bootstrapped();
        members.set_attributes(attributes(12, "l")).unwrap();
        let peer_urls = vec!["http://elsewhere".to_owned()];
        let update = |member_id| MemberUpdate { member_id, peer_urls: peer_urls.clone() };
        assert_eq!(members.update(update(12)), Ok(()));
        let learner = members.current.last().unwrap();
        assert!(learner.is_learner);
        assert_eq!((learner.name.as_str(), &learner.peer_urls), ("l", &peer_urls));
        assert_eq!(members.update(update(1)), Err(CommandError::PeerUrlExists));
        assert_eq!(members.update(update(2)), Err(CommandError::MemberNotFound));

        assert_eq!(members.promote(MemberPromote { member_id: 12 }), Ok(()));
        let not_learner = Err(CommandError::MemberNotLearner);
        assert_eq!(members.promote(MemberPromote { member_id: 12 }), not_learner);
    }
}
