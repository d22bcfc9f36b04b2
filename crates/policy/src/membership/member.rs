//! The facts about members that several decisions share.

use std::time::Duration;

use kvorum_types::MemberId;

/// A row of the replicated member list.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Member {
    /// The member's id.
    pub id: MemberId,
    /// The name that it has published.
    pub name: String,
    /// The URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// True once it has published its client URLs through the log.
    pub has_started: bool,
    /// True if it is listed without a vote.
    pub is_learner: bool,
    /// True for a learner that is not meant to get a vote.
    pub is_observer: bool,
}

/// The time for which a member has been unresponsive.
#[derive(Clone, Copy, Debug, Default)]
pub struct Downtime {
    /// The time since its last answer, or else since it was first listed.
    pub time: Duration,
    /// False if it has never answered.
    pub has_answered: bool,
}

/// True if two lists have the same URLs, in any order.
pub fn are_same_urls(these: &[String], those: &[String]) -> bool {
    these.iter().all(|url| those.contains(url)) && those.iter().all(|url| these.contains(url))
}
