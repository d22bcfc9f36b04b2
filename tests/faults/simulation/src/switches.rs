//! The features that a seed switches on, each independently of the others.

use std::time::Duration;

use kvorum_consensus::DEFAULT_LEADER_PRIORITY;
use kvorum_policy::compaction::periodic::Retention;

use crate::machine_id::MachineId;

/// The number of zones in a world that has zones.
pub const ZONE_COUNT: u64 = 3;

/// The features of a world. All are off by default.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Switches {
    /// The members manage themselves, and the operator adds and promotes none.
    pub autopilot: Option<AutopilotSwitch>,
    /// Each machine with an even number runs with `--observer`, unless it is needed as a voter.
    pub has_observers: bool,
    /// The leader priorities of the machines, 0 to 3 in two bits each.
    pub priorities: Option<u64>,
    /// The zones of the machines, one digit to the base [`ZONE_COUNT`] each. Only with autopilot.
    pub zones: Option<u64>,
    /// The cluster migrates to an etcd and back, with clients of its own. Only `--migration` sets it.
    pub migrates: bool,
    /// The members are the pods of a StatefulSet whose replicas change. Only `--scaling` sets it.
    pub scales: bool,
    /// The autopilot restores a new cluster from the bucket. Only disasters and scripts set it.
    pub restores: bool,
    /// The pods may read only the scale of their StatefulSet, and so not that its ordinals begin at 1.
    pub hides_first_ordinal: bool,
    /// The members have a location for a witness. Only `--witness` sets it.
    pub witness: Option<LocationKind>,
    /// An administrator sets and deletes quotas that the clients' writes exceed.
    pub has_quotas: bool,
    /// Clients write as a user whose permissions an administrator changes.
    pub has_users: bool,
    /// Some faults come back at the end, and an operator repairs them by the doctor's remedies.
    pub follows_doctor: bool,
    /// The leader compacts by itself, and the clients do not.
    pub compaction: Option<CompactionSwitch>,
    /// The members compare their hashes.
    pub compares_hashes: bool,
    /// The leader uploads continuous backups.
    pub backups: Option<BackupSwitch>,
    /// The size of each disk, if it is small enough for the clients to fill it.
    pub disk_bytes: Option<u64>,
}

/// The settings and the faults of continuous backups.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BackupSwitch {
    /// The time between two uploads.
    pub interval: Duration,
    /// A clone of the cluster uploads to the same bucket for a while.
    pub has_clone: bool,
    /// The number of times that all machines are lost at the end, and replaced by an automatic restore.
    pub disaster_count: u64,
}

/// The kind of a witness's location.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LocationKind {
    /// A bucket.
    #[default]
    Bucket,
    /// A shared folder.
    Folder,
    /// A bucket that accepts one write a second to an object.
    RateLimited,
    /// A bucket that ignores the condition of a write to a missing object.
    RevivesDeleted,
    /// A share that checks the condition of a write before it applies that of another machine, as an SMB rename does.
    ChecksEarly,
    /// A bucket that takes every write.
    IgnoresConditions,
    /// A folder on each machine's own disk.
    LocalFolders,
}

impl LocationKind {
    /// True if a witness there may get a vote.
    pub fn is_sound(self) -> bool {
        matches!(self, LocationKind::Bucket | LocationKind::Folder | LocationKind::RateLimited)
    }
}

/// The reason for which a leader compacts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CompactionSwitch {
    /// Auto-compaction.
    Periodic(Retention),
    /// The data is near a quota of so many bytes.
    NearQuota(u64),
}

/// The settings of a cluster with autopilot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AutopilotSwitch {
    /// The wanted number of voters.
    pub voters: usize,
    /// The number of machines that start with the initial members, and are not in their list.
    pub joining_count: u64,
    /// The number of election timeouts after which an unresponsive member is removed.
    pub remove_after_elections: u32,
}

impl Switches {
    /// Draws the switches for a cluster with this many initial members. `random` returns a number below its argument.
    pub fn draw(member_count: u64, mut random: impl FnMut(u64) -> u64) -> Switches {
        let has_autopilot = random(3) == 0 && member_count >= 3;
        Switches {
            autopilot: has_autopilot.then(|| AutopilotSwitch::draw(member_count, &mut random)),
            has_observers: random(3) == 0,
            priorities: (random(4) == 0).then(|| random(u64::MAX)),
            migrates: false,
            has_quotas: random(5) == 0,
            has_users: random(5) == 0,
            ..Switches::default()
        }
    }

    /// Draws the switches that only seeds without a trial have.
    pub fn draw_maintenance(&mut self, mut random: impl FnMut(u64) -> u64) {
        self.follows_doctor = random(2) == 0;
        let age = Duration::from_secs(1 + random(6));
        self.compaction = match random(12) {
            0 | 1 => Some(CompactionSwitch::Periodic(Retention::Age(age))),
            2 => Some(CompactionSwitch::Periodic(Retention::Revisions(1 + random(100) as i64))),
            3 => Some(CompactionSwitch::NearQuota((32 << 10) << random(3))),
            _ => None,
        };
        self.compares_hashes = random(3) == 0;
    }

    /// Gives zones to two in three clusters with autopilot.
    pub fn draw_zones(&mut self, mut random: impl FnMut(u64) -> u64) {
        self.zones = (self.autopilot.is_some() && random(3) > 0).then(|| random(u64::MAX));
    }

    /// Gives backups to one cluster in three.
    pub fn draw_backups(&mut self, mut random: impl FnMut(u64) -> u64) {
        self.backups = (random(3) == 0).then(|| BackupSwitch {
            interval: Duration::from_millis(250 << random(3)),
            has_clone: random(2) == 0,
            disaster_count: random(3),
        });
    }

    /// The zone of a machine, if the world has zones.
    pub fn zone_of(&self, id: MachineId) -> Option<u64> {
        self.zones.map(|digits| digits / ZONE_COUNT.pow((id.0 % 32) as u32) % ZONE_COUNT)
    }

    /// The leader priority of the member on a machine.
    pub fn priority_of(&self, id: MachineId) -> u32 {
        let of_machine = |bits: u64| (bits >> (2 * (id.0 % 32))) as u32 & 3;
        self.priorities.map_or(DEFAULT_LEADER_PRIORITY, of_machine)
    }

    /// True if a machine runs with `--observer`, in a cluster with this many initial members.
    pub fn is_observer(&self, id: MachineId, member_count: u64) -> bool {
        let voters = self.autopilot.map_or(member_count, |it| it.voters as u64);
        self.has_observers && id.0 > voters && id.0.is_multiple_of(2)
    }
}

impl AutopilotSwitch {
    /// Draws the settings. One in three clusters of three grows to five voters, and half of the small ones have a spare.
    pub fn draw(member_count: u64, mut random: impl FnMut(u64) -> u64) -> AutopilotSwitch {
        let voters = if member_count == 3 && random(3) == 0 { 5 } else { member_count };
        let spare_count = if voters <= 5 { random(2) } else { 0 };
        AutopilotSwitch {
            voters: voters as usize,
            joining_count: voters - member_count + spare_count,
            remove_after_elections: [8, 8, 20][random(3) as usize],
        }
    }
}
