//! Draws the faults of a seed, and the numbers that each of them needs.

use std::fmt;
use std::time::Duration;

use kvorum_random::Random;

use crate::fault_kind::Kind;
use crate::machine_id::MachineId;
use crate::profile::Profile;

/// A planned fault.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fault {
    /// The time since the previous fault.
    pub after: Duration,
    /// The kind of the fault.
    pub kind: Kind,
    /// The seed for all details of the fault.
    pub seed: u64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:>7.3} s later: {} ({:x})",
            self.after.as_secs_f64(),
            self.kind.name(),
            self.seed
        )
    }
}

/// Draws the faults of a world. `random` returns a number below its argument.
pub fn draw(profile: &Profile, mut random: impl FnMut(u64) -> u64) -> Vec<Fault> {
    let total: u64 = profile.weights.iter().map(|(_, weight)| weight).sum();
    let (mut faults, mut passed) = (Vec::new(), Duration::ZERO);
    if total == 0 {
        return faults;
    }
    loop {
        let nanos = u64::try_from(2 * profile.fault_interval.as_nanos()).unwrap_or(u64::MAX);
        let after = Duration::from_nanos(random(nanos));
        passed += after;
        if passed > profile.time {
            return faults;
        }
        let mut drawn = random(total);
        let kind =
            profile.weights.iter().find_map(|(kind, weight)| match drawn.checked_sub(*weight) {
                Some(rest) => {
                    drawn = rest;
                    None
                }
                None => Some(*kind),
            });
        faults.extend(kind.map(|kind| Fault { after, kind, seed: random(u64::MAX) }));
    }
}

/// Draws what a fault needs.
pub(super) struct Draws(Random);

impl Draws {
    pub fn new(seed: u64) -> Draws {
        Draws(Random::new(seed))
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    pub fn one_of(&mut self, members: &[MachineId]) -> Option<MachineId> {
        members.get(self.below(members.len().max(1) as u64) as usize).copied()
    }

    pub fn millis(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(least + self.below(most - least))
    }

    /// A time in which the other members can elect a leader: two to eight election timeouts.
    pub fn elections(&mut self, profile: &Profile) -> Duration {
        profile.election_timeout.mul_f64(2.0 + self.below(600) as f64 / 100.0)
    }
}
