//! A member without autopilot finds its id in the member list of a running cluster, as in etcd.
//!
//! A list counts at once if a leader has confirmed it. If no peer has a leader, the newest list counts, but only for a member
//! that has a vote in it, because the cluster may need that vote to elect a leader.

use kvorum_proto::peer::{DiscoverReply, DiscoveredMember, Joined, Node};
use kvorum_types::MemberId;

use super::action::{Action, Exit};
use super::state::State;

/// The answers of the peers in `--initial-cluster`.
#[derive(Default)]
pub struct MemberLists {
    /// Each URL that has answered or failed so far, with the list or the error.
    pub answers: Vec<(String, Result<MemberList, String>)>,
    /// True once every URL has answered or failed.
    pub is_complete: bool,
}

/// The member list of one peer.
pub struct MemberList {
    /// The peer's reply.
    pub reply: DiscoverReply,
    /// This member's row. None if the list does not match `--initial-cluster`.
    pub own: Option<DiscoveredMember>,
}

impl MemberLists {
    pub(super) fn decide(&self, state: &State) -> Action {
        match self.choose() {
            // The id from an earlier join still holds. The peers check it before the member votes.
            Action::Exit(_) if state.has_joined() => Action::Open,
            action => action,
        }
    }

    fn choose(&self) -> Action {
        let lists = self.answers.iter().filter_map(|(_, list)| list.as_ref().ok());
        let lists = lists.filter(|list| !list.reply.members.is_empty());
        if let Some(confirmed) = lists.clone().find(|list| list.reply.certain) {
            return confirmed.join();
        }
        if !self.is_complete {
            return Action::Continue;
        }
        let newest = lists.max_by_key(|it| it.reply.configuration_at.map(|at| (at.term, at.index)));
        let is_needed = |own: &DiscoveredMember| own.has_vote || own.has_log;
        match newest.filter(|list| list.own.as_ref().is_some_and(is_needed)) {
            Some(list) => list.join(),
            None => Action::Exit(Exit::NoMemberList(self.failures())),
        }
    }

    fn failures(&self) -> Vec<String> {
        let describe = |(url, list): &(String, Result<MemberList, String>)| match list {
            Err(error) => format!("{url}: {error}"),
            Ok(list) if list.reply.members.is_empty() => {
                format!("{url}: it has no member list yet")
            }
            Ok(_) => format!("{url}: it has no leader to confirm the list"),
        };
        let mut failures: Vec<String> = self.answers.iter().map(describe).collect();
        failures.sort();
        failures
    }
}

impl MemberList {
    fn join(&self) -> Action {
        let Some(own) = &self.own else { return Action::Exit(Exit::NotListed) };
        // A member that has run before may have voted. Without its log it could vote twice in one term.
        if own.has_log || !own.client_urls.is_empty() {
            return Action::Exit(Exit::AlreadyStarted(MemberId(own.id)));
        }
        let node = |member: &DiscoveredMember| Node {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
        };
        Action::Join(Joined {
            cluster_id: self.reply.cluster_id,
            member_id: own.id,
            members: self.reply.members.iter().map(node).collect(),
            ..Joined::default()
        })
    }
}
