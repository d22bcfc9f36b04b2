//! The kinds of faults.

/// A kind of fault.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kind {
    /// A member's process is killed between two turns of its tasks.
    Kill,
    /// A machine loses its power.
    PowerLoss,
    /// All machines lose their power at once.
    PowerLossEverywhere,
    /// A machine is down until the other members have purged log entries that it lacks.
    LongOutage,
    /// A machine stands still for a while, often for longer than an election timeout.
    Pause,
    /// A member is cut off from all others.
    Isolation,
    /// One direction of one link is cut for longer than an election timeout.
    OneWayCut,
    /// The network splits the members into two parts.
    Partition,
    /// Connections break.
    Reset,
    /// One direction of one link is slow.
    SlowLink,
    /// An operation of a disk fails.
    DiskError,
    /// The workers of a member wait long for its disk.
    SlowDisk,
    /// A disk is nearly full for a while.
    FullDisk,
    /// A member is told that its disk is nearly full: it drops log kept for followers and writes checkpoints.
    TightDisk,
    /// A clock runs at another rate.
    ClockRate,
    /// A clock jumps ahead.
    ClockLeap,
    /// The leader hands over to another member.
    LeaderMove,
    /// A store is defragmented.
    Defragmentation,
    /// A member is added as a voter.
    MemberAdded,
    /// A member is added as a learner.
    LearnerAdded,
    /// A learner is promoted.
    LearnerPromoted,
    /// A member is removed.
    MemberRemoved,
    /// A machine is lost for good, and replaced.
    MachineLost,
    /// A record in the middle of a log is corrupt, was never written, or is overwritten by another one.
    LogRot,
    /// A bit changes in the newest manifest.
    CheckpointRot,
    /// Bits change in segments and manifests, or writes to them are lost or go to another place.
    StateCorruption,
    /// A backup is taken, and a new cluster is restored from it.
    Restore,
    /// The answers to a leader are delayed until the others have elected another leader.
    LateAnswers,
    /// The disk of a follower is slower than the writes for a long time.
    SlowFollower,
    /// A disk is reverted to an earlier state.
    DiskPutBack,
    /// A disk is reverted once no member counts on what it forgets, so it may go unnoticed.
    DiskReverted,
    /// A member's directory is wiped, and the member is started several times with any flags.
    Wiped,
    /// A member is started with the wrong `--initial-cluster-state` for a while.
    WrongFlags,
    /// Connections to a member are refused or dropped, from one member or all. Those that it opens work.
    PortClosed,
    /// A member with autopilot starts at another address, with its disk.
    Moved,
    /// Copies of one disk or of all run at other addresses for a while.
    DiskCopied,
    /// A copy of a disk is started at another address with `--force-new-cluster`.
    CopyForced,
    /// A member is forced although the others are a working quorum.
    ForcedWrongly,
    /// A majority is lost, and the member with the newest log is forced.
    ForcedRightly,
    /// One member or all start before their volumes are mounted.
    MountForgotten,
    /// `--wal-dir` is added or dropped, and the log is not moved.
    WalDirChanged,
    /// All members but one return on older disks, in a history of their own.
    QuorumReverted,
    /// The initial members are wiped beside members with data, in a history of their own.
    InitialMembersReinstalled,
    /// Only seeds with a witness have these.
    Witness(WitnessFault),
}

/// A kind of fault of a cluster with a witness.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum WitnessFault {
    /// One machine or all do not reach the location, or may not write there.
    LocationCut,
    /// The location is slow.
    LocationSlow,
    /// Its answers are lost.
    AnswersLost,
    /// Writes to it fail, and are applied later.
    WritesLate,
    /// One machine or all see an empty folder, or a bucket that answers 404.
    Unmounted,
    /// The leader is stopped cleanly, often while it holds the witness.
    HolderStopped,
    /// The network splits the machines into halves.
    HalvesCut,
    /// The halves meet for a moment between two cuts.
    Flapping,
    /// Half of the voters lose their disks.
    HalfLost,
    /// The record is deleted, or reverted to an older one.
    RecordLost,
    /// A copy of a disk reaches the location, and no member.
    CopyIsolated,
}

impl Kind {
    /// All kinds that need no witness.
    pub const ALL: [Kind; 43] = [
        Kind::Kill,
        Kind::PowerLoss,
        Kind::PowerLossEverywhere,
        Kind::LongOutage,
        Kind::Pause,
        Kind::Isolation,
        Kind::OneWayCut,
        Kind::Partition,
        Kind::Reset,
        Kind::SlowLink,
        Kind::DiskError,
        Kind::SlowDisk,
        Kind::FullDisk,
        Kind::TightDisk,
        Kind::ClockRate,
        Kind::ClockLeap,
        Kind::LeaderMove,
        Kind::Defragmentation,
        Kind::MemberAdded,
        Kind::LearnerAdded,
        Kind::LearnerPromoted,
        Kind::MemberRemoved,
        Kind::MachineLost,
        Kind::LogRot,
        Kind::CheckpointRot,
        Kind::StateCorruption,
        Kind::Restore,
        Kind::LateAnswers,
        Kind::SlowFollower,
        Kind::DiskPutBack,
        Kind::DiskReverted,
        Kind::Wiped,
        Kind::WrongFlags,
        Kind::PortClosed,
        Kind::Moved,
        Kind::DiskCopied,
        Kind::CopyForced,
        Kind::ForcedWrongly,
        Kind::ForcedRightly,
        Kind::MountForgotten,
        Kind::WalDirChanged,
        Kind::QuorumReverted,
        Kind::InitialMembersReinstalled,
    ];

    /// The factor of this kind's weight in a seed with or without autopilot. 0 where it does not occur.
    pub fn frequency(self, has_autopilot: bool) -> u64 {
        match (self, has_autopilot) {
            (Kind::DiskPutBack, _) | (Kind::Moved | Kind::InitialMembersReinstalled, false) => 0,
            (Kind::LearnerAdded | Kind::LearnerPromoted | Kind::WrongFlags, true) => 0,
            (Kind::Wiped, true) => 6,
            (Kind::MountForgotten | Kind::InitialMembersReinstalled, true) => 2,
            (Kind::MachineLost | Kind::MemberRemoved | Kind::Moved | Kind::LongOutage, true) => 3,
            _ => 1,
        }
    }

    /// The name of this kind in reports.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Kill => "kill",
            Kind::PowerLoss => "power loss",
            Kind::PowerLossEverywhere => "power loss everywhere",
            Kind::LongOutage => "long outage",
            Kind::Pause => "pause",
            Kind::Isolation => "isolation",
            Kind::OneWayCut => "one-way cut",
            Kind::Partition => "partition",
            Kind::Reset => "reset",
            Kind::SlowLink => "slow link",
            Kind::DiskError => "disk error",
            Kind::SlowDisk => "slow disk",
            Kind::FullDisk => "full disk",
            Kind::TightDisk => "tight disk",
            Kind::ClockRate => "clock rate",
            Kind::ClockLeap => "clock leap",
            Kind::LeaderMove => "leader move",
            Kind::Defragmentation => "defragmentation",
            Kind::MemberAdded => "member added",
            Kind::LearnerAdded => "learner added",
            Kind::LearnerPromoted => "learner promoted",
            Kind::MemberRemoved => "member removed",
            Kind::MachineLost => "machine lost",
            Kind::LogRot => "damage in a log",
            Kind::CheckpointRot => "bit rot in a checkpoint",
            Kind::StateCorruption => "damage in segments or manifests",
            Kind::Restore => "restore",
            Kind::LateAnswers => "late answers",
            Kind::SlowFollower => "slow follower",
            Kind::DiskPutBack => "disk put back",
            Kind::DiskReverted => "disk reverted",
            Kind::Wiped => "wiped",
            Kind::WrongFlags => "wrong flags",
            Kind::PortClosed => "port closed",
            Kind::Moved => "moved",
            Kind::DiskCopied => "disk copied",
            Kind::CopyForced => "copy forced",
            Kind::ForcedWrongly => "forced wrongly",
            Kind::ForcedRightly => "forced rightly",
            Kind::MountForgotten => "mount forgotten",
            Kind::WalDirChanged => "wal dir changed",
            Kind::QuorumReverted => "quorum reverted",
            Kind::InitialMembersReinstalled => "founders reinstalled",
            Kind::Witness(fault) => fault.name(),
        }
    }
}

impl WitnessFault {
    /// All kinds.
    pub const ALL: [WitnessFault; 11] = [
        WitnessFault::LocationCut,
        WitnessFault::LocationSlow,
        WitnessFault::AnswersLost,
        WitnessFault::WritesLate,
        WitnessFault::Unmounted,
        WitnessFault::HolderStopped,
        WitnessFault::HalvesCut,
        WitnessFault::Flapping,
        WitnessFault::HalfLost,
        WitnessFault::RecordLost,
        WitnessFault::CopyIsolated,
    ];

    /// The name of this kind in reports.
    pub fn name(self) -> &'static str {
        match self {
            WitnessFault::LocationCut => "location cut",
            WitnessFault::LocationSlow => "location slow",
            WitnessFault::AnswersLost => "location loses answers",
            WitnessFault::WritesLate => "location writes late",
            WitnessFault::Unmounted => "location unmounted",
            WitnessFault::HolderStopped => "holder stopped",
            WitnessFault::HalvesCut => "halves cut",
            WitnessFault::Flapping => "flapping",
            WitnessFault::HalfLost => "half lost",
            WitnessFault::RecordLost => "record lost",
            WitnessFault::CopyIsolated => "copy isolated",
        }
    }
}
