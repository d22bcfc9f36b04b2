//! The operator's flags that bear on the life cycle.

use std::time::Duration;

/// The flags of one start.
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
