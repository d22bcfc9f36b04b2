//! One run, and its result.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::time::DAY;
use super::world::World;

/// The result of a seed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The simulated time.
    pub time: Duration,
    /// The number of each episode, and of each kind of check.
    pub counts: BTreeMap<&'static str, u64>,
    /// The rule that was broken, and how.
    pub wrong: Option<String>,
    /// The episodes, in order.
    pub story: Vec<String>,
}

/// Runs a seed.
pub fn run(seed: u64) -> Outcome {
    let mut world = World::draw(seed);
    let began = world.time.now();
    let end = began + world.random.in_range(10..=28) * DAY;
    let wrong = world.run_until(end).err();
    let time = Duration::from_secs(world.time.now() - began);
    Outcome { seed, time, counts: world.counts, wrong, story: world.story }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}: {} days", self.seed, self.time.as_secs() / DAY)?;
        self.story.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        match &self.wrong {
            Some(wrong) => {
                writeln!(
                    f,
                    "WRONG: backups: {wrong}\nagain: kvorum-sim --backups --seed {}",
                    self.seed
                )
            }
            None => Ok(()),
        }
    }
}
