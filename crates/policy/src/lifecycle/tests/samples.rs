//! States, flags and events for the tests. The member is number 1, named `a`, and its peers are 2 and 3, at the URLs `b` and `c`.

use std::time::Duration;

use kvorum_proto::peer::{
    BootstrapOffer, DiscoverReply, DiscoveredMember, LogId, Node, ProbeReply, Vote,
};
use kvorum_types::{MemberId, Position};

use crate::lifecycle::{
    Answer, DiskEnd, FirstStart, Flags, MemberList, MemberLists, Promise, Restart, Search, State,
};

pub(super) const ME: MemberId = MemberId(1);
pub(super) const PEER: MemberId = MemberId(2);
pub(super) const THIRD: MemberId = MemberId(3);

/// The end of the member's disk, and the entry after it.
pub(super) const DISK: DiskEnd =
    DiskEnd { voted_term: 3, last: Some(Position { term: 3, index: 70 }) };
pub(super) const NEXT_ENTRY: Promise = Promise::Entry(Position { term: 3, index: 71 });

/// The defaults, with an election timeout of one second.
pub(super) fn flags() -> Flags {
    Flags {
        is_new_cluster: true,
        lists_peers: true,
        election_timeout: seconds(1),
        ..Flags::default()
    }
}

pub(super) fn autopilot() -> Flags {
    Flags { has_autopilot: true, ..flags() }
}

pub(super) fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Every state, with each value that makes a difference.
pub(super) fn states() -> Vec<(&'static str, State)> {
    let reason = || "a reason".to_owned();
    vec![
        ("", State::Empty),
        ("", State::Bootstrapping),
        ("", State::Joining),
        (" (incomplete)", State::Restoring { is_complete: false }),
        (" (complete)", State::Restoring { is_complete: true }),
        ("", State::Refused { reason: reason(), has_joined: false }),
        (" (has joined)", State::Refused { reason: reason(), has_joined: true }),
        ("", State::Member),
        ("", State::Forced),
        ("", State::Outdated { lacks: NEXT_ENTRY }),
        ("", State::Removed { by_force: false }),
        (" (by force)", State::Removed { by_force: true }),
        ("", State::Corrupt { reason: reason() }),
        ("", State::SettingAside),
    ]
}

/// The complete answers of one peer, which lists this member as `own`.
pub(super) fn member_list(is_confirmed: bool, own: Option<DiscoveredMember>) -> MemberLists {
    let members = vec![own.clone().unwrap_or_default()];
    let reply = DiscoverReply { members, certain: is_confirmed, ..DiscoverReply::default() };
    MemberLists { answers: vec![("b".into(), Ok(MemberList { reply, own }))], is_complete: true }
}

pub(super) fn node(id: u64, name: &str) -> Node {
    Node { id, name: name.into(), ..Node::default() }
}

/// The offer of the peer `b`, in a cluster of `a` and `b`.
pub(super) fn offer(id: u64) -> BootstrapOffer {
    let initial_names = vec!["a".into(), "b".into()];
    BootstrapOffer { member: Some(node(id, "b")), initial_names, ..BootstrapOffer::default() }
}

/// A search in a cluster of `a` and `b` that has lasted for an election timeout.
pub(super) fn search(answer_of_b: Answer) -> Search {
    Search {
        own: node(ME.0, "a"),
        listed: ["a", "b"].map(|name| (name.to_owned(), vec![name.to_owned()])).into(),
        answers: [("b".to_owned(), answer_of_b)].into(),
        elapsed: seconds(1),
        ..Search::default()
    }
}

/// A round about a first start among three voters, in which one peer has answered.
pub(super) fn first_start(reply: ProbeReply) -> FirstStart {
    FirstStart {
        me: ME,
        is_recording: reply.is_start_recorded,
        replies: vec![(PEER, reply)],
        voters: Some([ME, PEER, THIRD].into()),
        ..FirstStart::default()
    }
}

/// The reply of a peer whose own log ends at this index of term 3.
pub(super) fn peer_at(index: u64) -> ProbeReply {
    ProbeReply { begun: true, vote: vote(3), last: at(3, index), ..ProbeReply::default() }
}

pub(super) fn vote(term: u64) -> Option<Vote> {
    Some(Vote { term, ..Vote::default() })
}

pub(super) fn at(term: u64, index: u64) -> Option<LogId> {
    Some(LogId { term, index })
}

/// A complete round about the disk, with the replies of the two other voters.
pub(super) fn restart(peer: Option<ProbeReply>, third: Option<ProbeReply>) -> Restart {
    let replies = [(PEER, peer), (THIRD, third)].into_iter();
    let replies = replies.filter_map(|(id, reply)| Some((id, reply?))).collect();
    let voters = vec![PEER, THIRD];
    Restart { disk: DISK, voters, replies, is_round_over: true, ..Restart::default() }
}
