//! Chooses the objects to read back, so that a changed byte is found within a week.
//!
//! Each object has its own second in a period, which follows from its name. So the reads are spread evenly, and a new
//! uploader needs to know only the uptime up to which they are done.

use crate::name::Object;
use crate::retention::DAY_SECONDS;
use crate::timeline::Timeline;

/// The uptime in which every object is read once.
const PERIOD_SECONDS: u64 = 6 * DAY_SECONDS;

/// One round takes no more objects once it has so many bytes, so that it does not hold up a full backup.
const ROUND_BYTES: u64 = 1 << 30;

/// The work of one round.
pub(crate) struct Round {
    pub(crate) objects: Vec<Object>,
    /// The uptime up to which the reads are done afterwards.
    pub(crate) uptime: u64,
}

/// The objects whose turn has come after one uptime, and up to another.
pub(crate) fn round(timeline: &Timeline, done: u64, uptime: u64) -> Round {
    let done = done.max(uptime.saturating_sub(PERIOD_SECONDS));
    let turns = timeline.objects().iter().map(|object| (next_turn(object, done), object));
    let mut due: Vec<(u64, &Object)> = turns.filter(|(turn, _)| *turn <= uptime).collect();
    due.sort_by_key(|(turn, _)| *turn);
    let mut objects = Vec::new();
    let mut bytes = 0;
    for same_turn in due.chunk_by(|one, other| one.0 == other.0) {
        if bytes >= ROUND_BYTES {
            return Round { objects, uptime: same_turn[0].0 - 1 };
        }
        objects.extend(same_turn.iter().map(|(_, object)| **object));
        bytes += same_turn.iter().map(|(_, object)| object.bytes).sum::<u64>();
    }
    Round { objects, uptime }
}

fn next_turn(object: &Object, after: u64) -> u64 {
    // Fibonacci hashing spreads numbers that are close to each other.
    let hash = (object.to.index ^ object.stamp.seconds << 20).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let second = (hash >> 32) % PERIOD_SECONDS;
    let wait = (second + PERIOD_SECONDS - (after + 1) % PERIOD_SECONDS) % PERIOD_SECONDS;
    after + 1 + wait
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::tests::changes;
    use crate::timeline::tests::timeline;

    #[test]
    fn each_object_is_read_once_in_a_period_and_few_at_a_time() {
        let large = |at| Object { bytes: ROUND_BYTES / 10, ..changes(at, at + 1) };
        let objects: Vec<Object> = (0..500).map(large).collect();
        for step in [3600, PERIOD_SECONDS] {
            let mut read = Vec::new();
            let mut done = 77;
            while done < 77 + PERIOD_SECONDS {
                let round =
                    round(&timeline(&objects), done, (done + step).min(77 + PERIOD_SECONDS));
                assert!(round.objects.len() <= 12, "{}", round.objects.len());
                read.extend(round.objects);
                done = round.uptime;
            }
            assert_eq!(timeline(&read).objects(), objects);
        }
    }
}
