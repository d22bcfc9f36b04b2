//! One member, and the state that follows from its report.

use kvorum_proto::peer::{MemberView, Progress, RaftState, Report, WitnessState};

/// A member of the cluster that was examined.
#[derive(Clone, Debug)]
pub struct Member {
    /// Its row in the list of members, with its report.
    pub listed: MemberView,
    /// Its state.
    pub state: State,
}

/// The state of a member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum State {
    /// It is current with a leader that a quorum has confirmed.
    Serving,
    /// It follows a leader, and is seconds behind.
    Behind,
    /// It applies what others have synced, and syncs nothing itself.
    NotSyncing,
    /// It has a leader, and applies nothing.
    Stalled,
    /// It reaches no leader.
    NoLeader,
    /// It runs, and takes no part yet, for this reason.
    Waiting(String),
    /// It answers, but its progress is not known.
    Unchecked,
    /// Its disk has another history, or was forced to form a cluster of its own. It may be stopped.
    Split,
    /// Neither the doctor nor any member that answers has heard it.
    Down,
}

impl Member {
    /// The id.
    pub fn id(&self) -> u64 {
        self.listed.id
    }

    /// The name, or the id of a member that has never started.
    pub fn name(&self) -> String {
        let MemberView { id, name, .. } = &self.listed;
        if name.is_empty() { format!("{id:x}") } else { name.clone() }
    }

    /// The report, if the doctor or a peer has got one.
    pub fn report(&self) -> Option<&Report> {
        self.listed.report.as_ref()
    }

    /// Its state in Raft. None without a report.
    pub fn raft(&self) -> Option<&RaftState> {
        self.report()?.raft.as_ref()
    }

    /// True if it reports that another member answers its probes.
    pub fn hears(&self, other: &Member) -> bool {
        self.raft().is_some_and(|raft| raft.reachable.contains(&other.id()))
    }

    pub(crate) fn witness(&self) -> Option<&WitnessState> {
        self.report()?.witness.as_ref()
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.raft().is_some_and(|raft| raft.is_disk_full)
    }

    /// True if a directory of the member is gone. The member treats it as a full disk, but freeing space does not help.
    pub(crate) fn has_lost_directory(&self) -> bool {
        let storage = self.report().and_then(|report| report.storage.as_ref());
        storage.is_some_and(|storage| storage.gone_dir.is_some())
    }

    pub(crate) fn cannot_store_snapshot(&self) -> bool {
        self.raft().is_some_and(|raft| raft.cannot_store_snapshot)
    }

    /// True if it has learnt of its leader so recently that replication may not have begun.
    pub(crate) fn has_new_leader(&self) -> bool {
        self.raft().is_some_and(|raft| raft.has_new_leader)
    }

    /// True unless it is known to be of no use to a quorum.
    pub(crate) fn takes_entries(&self) -> bool {
        matches!(self.state, State::Serving | State::Behind | State::Unchecked)
    }
}

impl State {
    pub(crate) fn of(report: &Report) -> State {
        let Some(raft) = &report.raft else { return State::Unchecked };
        match (raft.progress(), &raft.wait) {
            (_, Some(reason)) => State::Waiting(reason.clone()),
            (Progress::Current, None) => State::Serving,
            (Progress::Slow, None) => State::Behind,
            (Progress::NotSyncing, None) => State::NotSyncing,
            (Progress::NotCommitting | Progress::NotApplying, None) => State::Stalled,
            (Progress::NoLeader, None) => State::NoLeader,
            (Progress::Unspecified, None) => State::Unchecked,
        }
    }

    /// A name that does not change between versions.
    pub fn name(&self) -> &'static str {
        match self {
            State::Serving => "serving",
            State::Behind => "behind",
            State::NotSyncing => "not-syncing",
            State::Stalled => "stalled",
            State::NoLeader => "no-leader",
            State::Waiting(_) => "waiting",
            State::Unchecked => "unchecked",
            State::Split => "split",
            State::Down => "down",
        }
    }
}
