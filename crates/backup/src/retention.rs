//! Chooses the objects that are too old. An age counts only as far as both clocks agree, so a jump deletes nothing early.

use std::time::Duration;

use crate::line::Line;
use crate::name::{Kind, Object, Stamp};

pub(crate) const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The states that a location keeps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Retention {
    /// Every second of this time can be restored.
    pub window: Duration,
    /// The first full backup of each of so many days is kept.
    pub days: u64,
}

impl Retention {
    /// The full backup on which the window rests, and the objects before it that are not kept.
    pub(crate) fn expired<'a>(
        &self,
        line: &'a Line,
        now: Stamp,
    ) -> Option<(&'a Object, Vec<&'a Object>)> {
        let base =
            line.fulls().take_while(|it| now.since(it.stamp) >= self.window.as_secs()).last()?;
        let mut last_day = None;
        let mut is_daily = |full: &Object| {
            let day = full.stamp.seconds / DAY_SECONDS;
            last_day.replace(day) != Some(day) && now.since(full.stamp) / DAY_SECONDS < self.days
        };
        let expired = line.objects().iter().filter(|it| match it.kind {
            Kind::Full => it.to.index < base.to.index && !is_daily(it),
            Kind::Changes | Kind::Merged => it.to.index <= base.to.index,
        });
        Some((base, expired.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Target;
    use crate::line::tests::line;
    use crate::name::tests::{changes, full};

    const HOUR: u64 = 3600;
    const DEFAULT: Retention = Retention { window: Duration::from_secs(DAY_SECONDS), days: 7 };

    fn kept(objects: &[Object], seconds: u64, uptime: u64) -> Vec<Object> {
        let line = line(objects);
        let expired =
            DEFAULT.expired(&line, Stamp { seconds, uptime }).map(|it| it.1).unwrap_or_default();
        objects.iter().filter(|it| !expired.contains(it)).copied().collect()
    }

    #[test]
    fn the_last_day_and_one_backup_of_each_day_stay() {
        let mut objects = vec![full(0)];
        for now in (1..=20 * 24).map(|hour| hour * HOUR) {
            objects.push(changes(now - HOUR, now));
            objects.extend((now % (7 * HOUR) == 0).then(|| full(now)));
            objects = kept(&objects, now, now);
            let oldest = now.saturating_sub(DAY_SECONDS);
            let span = line(&objects).span_to(Target::Time(oldest)).unwrap().unwrap();
            assert_eq!(line(&objects).span_from(&span.first).last().to.index, now);
        }
        let days: Vec<u64> =
            line(&objects).spans().iter().map(|it| it.first.stamp.seconds / DAY_SECONDS).collect();
        assert_eq!(days, [13, 14, 15, 16, 17, 18, 18]);
    }

    #[test]
    fn a_jump_of_one_clock_deletes_nothing_and_the_last_state_stays_forever() {
        let (objects, year) = ([full(1), changes(1, 2), full(2), changes(2, 3)], 365 * DAY_SECONDS);
        assert_eq!(kept(&objects, year, 3), objects);
        assert_eq!(kept(&objects, 3, year), objects);
        assert_eq!(kept(&objects, year, year), objects[2..]);
    }
}
