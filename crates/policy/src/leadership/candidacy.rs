//! A member's suitability to lead, as it reports it to its peers.

use std::time::Duration;

use kvorum_proto::peer;

/// The number of syncs of which the median is taken.
pub const SYNC_SAMPLES: usize = 16;

/// One member's suitability.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Candidacy {
    /// The operator's preference. With 0 the member leads only if no other can.
    pub priority: u32,
    /// The median time of the last syncs of its log. None if there were too few.
    pub sync_time: Option<Duration>,
    /// True while its disk is full, and for a while after it has handed over because of a fault of its own.
    pub declines: bool,
    /// True if it reaches no quorum, so that it cannot win an election.
    pub is_cut_off: bool,
    /// False if it cannot reach its backup location, and true if it can although the backups are behind.
    pub can_upload: Option<bool>,
}

/// The order of preference among members: fitness first, then priority.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Rank {
    is_fit: bool,
    priority: u32,
}

impl Candidacy {
    /// Higher for a member that is preferred.
    pub fn rank(&self) -> Rank {
        Rank { is_fit: !self.declines && !self.is_cut_off, priority: self.priority }
    }

    /// Encodes a report.
    pub fn to_wire(self) -> peer::Candidacy {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1);
        let Candidacy { priority, sync_time, declines, is_cut_off, can_upload } = self;
        peer::Candidacy {
            priority,
            sync_micros: sync_time.map_or(0, micros),
            declines,
            is_cut_off,
            can_upload,
        }
    }

    /// Decodes a report.
    pub fn from_wire(wire: peer::Candidacy) -> Candidacy {
        let peer::Candidacy { priority, sync_micros, declines, is_cut_off, can_upload } = wire;
        let sync_time = (sync_micros > 0).then(|| Duration::from_micros(sync_micros));
        Candidacy { priority, sync_time, declines, is_cut_off, can_upload }
    }
}
