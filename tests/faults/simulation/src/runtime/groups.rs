//! Groups of tasks. A group is a process on a machine with its clock.

/// The id of a group of tasks. The first group runs the simulation itself and is never halted or ended.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct GroupId(pub u64);

/// The rate of an exact clock, in thousandths.
const WHOLE: u128 = 1000;

/// The state of a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    pub is_halted: bool,
    /// The rate of the group's clock, in thousandths of the world's.
    rate: u64,
    /// The world's time and the group's time when the rate was set.
    since: (u64, u64),
}

impl Default for Group {
    fn default() -> Group {
        Group { is_halted: false, rate: WHOLE as u64, since: (0, 0) }
    }
}

impl Group {
    /// The group's time at a given time of the world.
    pub fn shows(&self, world: u64) -> u64 {
        let passed = u128::from(world - self.since.0) * u128::from(self.rate) / WHOLE;
        self.since.1 + u64::try_from(passed).unwrap_or(u64::MAX)
    }

    /// The earliest time of the world at which the group's clock shows at least `shown`.
    pub fn reaches(&self, shown: u64) -> u64 {
        let to_pass = u128::from(shown.saturating_sub(self.since.1)) * WHOLE;
        let world = to_pass.div_ceil(u128::from(self.rate));
        self.since.0.saturating_add(u64::try_from(world).unwrap_or(u64::MAX))
    }

    /// Changes the rate of the group's clock from now on.
    pub fn set_rate(&mut self, world: u64, rate: u64) {
        self.set_clock(world, self.shows(world), rate);
    }

    /// Sets the group's clock and its rate from now on.
    pub fn set_clock(&mut self, world: u64, shown: u64, rate: u64) {
        assert!(rate > 0, "the rate of a clock is above 0");
        self.since = (world, shown);
        self.rate = rate;
    }
}

/// All groups.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// Changed groups, each at the place of its id.
    known: Vec<Group>,
    last: u64,
    halted_count: usize,
}

impl Groups {
    pub fn add(&mut self) -> GroupId {
        self.last += 1;
        GroupId(self.last)
    }

    pub fn get(&self, id: GroupId) -> Group {
        self.known.get(id.0 as usize).copied().unwrap_or_default()
    }

    pub fn get_mut(&mut self, id: GroupId) -> &mut Group {
        let place = id.0 as usize;
        if place >= self.known.len() {
            self.known.resize_with(place + 1, Group::default);
        }
        &mut self.known[place]
    }

    pub fn set_halted(&mut self, id: GroupId, is_halted: bool) {
        let was_halted = std::mem::replace(&mut self.get_mut(id).is_halted, is_halted);
        self.halted_count = self.halted_count + usize::from(is_halted) - usize::from(was_halted);
    }

    /// True if the tasks of all groups may run.
    pub fn none_is_halted(&self) -> bool {
        self.halted_count == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_keeps_what_it_showed_when_its_rate_changes() {
        let mut group = Group::default();
        assert_eq!((group.shows(100), group.reaches(100)), (100, 100));
        group.set_rate(100, 500);
        assert_eq!((group.shows(100), group.shows(300)), (100, 200));
        assert_eq!((group.reaches(200), group.reaches(50)), (300, 100));
        group.set_rate(300, 2000);
        assert_eq!((group.shows(350), group.reaches(301)), (300, 351));
    }

    #[test]
    fn a_clock_that_is_set_goes_on_from_there() {
        let mut group = Group::default();
        group.set_clock(1000, 0, 500);
        assert_eq!((group.shows(1000), group.shows(1200), group.reaches(100)), (0, 100, 1200));
    }
}
