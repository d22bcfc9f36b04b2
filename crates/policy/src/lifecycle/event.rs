//! The events on which a member decides.

use super::attempt::{Attempt, AttemptEnd};
use super::first_start::FirstStart;
use super::member_lists::MemberLists;
use super::original::OldAddress;
use super::refusals::Refusals;
use super::restart::Restart;
use super::search::Search;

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
    /// A member of an automatic restore has looked at the other members.
    Attempt(&'a Attempt),
    /// The running member has checked which peers refuse it.
    Refusals(&'a Refusals),
    /// The running member is about to record why it exits. Holds how far its log has got with an automatic restore.
    Exiting(AttemptEnd),
}

/// The facts in the log and the state of a member that has just opened them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Opened {
    /// True if its cluster has another member.
    pub has_peers: bool,
    /// True if the member list has other peer URLs for it than its flags.
    pub has_new_urls: bool,
    /// True if its log ends with the entries of `--force-new-cluster`, and these are not applied yet.
    pub has_pending_force: bool,
}
