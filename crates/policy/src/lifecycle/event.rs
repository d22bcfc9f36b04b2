//! The inputs of a decision beside the state: the operator's flags, and the events.

use std::time::Duration;

use super::first_start::FirstStart;
use super::member_lists::MemberLists;
use super::original::OldAddress;
use super::refusals::Refusals;
use super::restart::Restart;
use super::search::Search;

/// The operator's flags that bear on the life cycle.
#[derive(Clone, Copy, Debug, Default)]
pub struct Flags {
    /// True with `--initial-cluster-state new`, false with `existing`.
    pub is_new_cluster: bool,
    /// `--force-new-cluster`.
    pub force: ForceFlag,
    /// True with `--autopilot`.
    pub has_autopilot: bool,
    /// True if `--initial-cluster` names another member.
    pub lists_peers: bool,
    /// `--election-timeout`, the unit of all waits.
    pub election_timeout: Duration,
}

impl Flags {
    /// True if `--force-new-cluster` takes effect on a member with data.
    ///
    /// With autopilot the flag counts once. Otherwise a forgotten flag would remove a healthy quorum at the next restart, and
    /// the members of that quorum would set their newer data aside to join again.
    pub fn forces(&self) -> bool {
        match self.force {
            ForceFlag::Absent => false,
            ForceFlag::New => true,
            ForceFlag::Repeated => !self.has_autopilot,
        }
    }

    /// True if a member that cannot use its data may replace itself, and get the data from its peers.
    pub fn can_rejoin(&self) -> bool {
        self.has_autopilot && self.lists_peers
    }
}

/// The use of `--force-new-cluster`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ForceFlag {
    /// This start does not have the flag.
    #[default]
    Absent,
    /// This start has the flag, and the last one did not.
    New,
    /// This start has the flag, and so had the last one.
    Repeated,
}

/// Something that a member has learned. The first three occur before its log is open, and the others while it runs.
#[derive(Clone, Copy)]
pub enum Event<'a> {
    /// The process has started, and has read its directory.
    Start,
    /// Peers have answered [`Action::AskForMemberList`](super::Action::AskForMemberList).
    MemberLists(&'a MemberLists),
    /// Peers have answered [`Action::AskForId`](super::Action::AskForId), or time has passed.
    Search(&'a Search),
    /// The log and the state are open.
    Opened(Opened),
    /// Peers have answered [`Action::AskAboutFirstStart`](super::Action::AskAboutFirstStart).
    FirstStart(&'a FirstStart),
    /// The member has called its own former address.
    OldAddress(&'a OldAddress),
    /// Peers have answered [`Action::AskAboutDisk`](super::Action::AskAboutDisk), or time has passed.
    Restart(&'a Restart),
    /// The entries of `--force-new-cluster` are applied.
    ForceApplied {
        /// True if this member is a voter, and none of the former members is left.
        is_alone: bool,
    },
    /// The running member has checked which peers refuse it.
    Refusals(&'a Refusals),
}

/// What a member finds in its log and its state.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opened {
    /// True if its cluster has another member.
    pub has_peers: bool,
    /// True if the member list has other peer URLs for it than its flags.
    pub has_new_urls: bool,
    /// True if its log ends with the entries of `--force-new-cluster`, and these are not applied yet.
    pub has_pending_force: bool,
}
