//! Progress of a mirror, and its lag.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The progress of a mirror at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Progress {
    /// Number of keys that were written or deleted, in both clusters together.
    pub changes: u64,
    /// Number of conflicts that the policy has decided; 0 for a mirror one way.
    pub conflicts: u64,
    /// Position in the changes of the source, or of the first cluster.
    pub source: Position,
    /// Position in the changes of the second cluster; `None` for a mirror one way.
    pub second: Option<Position>,
}

/// The position of a mirror in the changes of one cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Position {
    /// Revision up to which everything is mirrored.
    pub mirrored: i64,
    /// Revision of the cluster when it was last asked, about every second.
    pub latest: i64,
    /// Time of the latest state that is mirrored as a whole.
    complete_at: Instant,
    /// A state that is not yet mirrored as a whole: its revision and its time.
    awaited: Option<(i64, Instant)>,
}

impl Progress {
    /// Number of revisions that are not mirrored yet. Changes of other keys count until the cluster reports progress,
    /// about every second.
    pub fn revisions_behind(&self) -> i64 {
        self.source.behind() + self.second.map_or(0, |second| second.behind())
    }

    /// Age of the latest state that is mirrored as a whole. It stays below some seconds while the mirror keeps up, and
    /// grows while it is behind or a cluster cannot be reached.
    pub fn lag(&self) -> Duration {
        let second = self.second.map(|second| second.complete_at);
        second.map_or(self.source.complete_at, |at| at.min(self.source.complete_at)).elapsed()
    }
}

impl Position {
    fn start() -> Position {
        Position { mirrored: 0, latest: 0, complete_at: Instant::now(), awaited: None }
    }

    fn behind(&self) -> i64 {
        (self.latest - self.mirrored).max(0)
    }

    /// Records that everything up to a revision is mirrored.
    pub(super) fn reached(&mut self, revision: i64) {
        self.mirrored = self.mirrored.max(revision);
        self.latest = self.latest.max(revision);
        if let Some((_, at)) = self.awaited.take_if(|(awaited, _)| *awaited <= self.mirrored) {
            self.complete_at = at;
        }
    }

    /// Records the cluster's revision, as it was at `asked_at`.
    pub(super) fn measured(&mut self, latest: i64, asked_at: Instant) {
        self.latest = self.latest.max(latest);
        if self.mirrored >= latest {
            self.complete_at = asked_at;
            self.awaited = None;
        } else {
            self.awaited.get_or_insert((latest, asked_at));
        }
    }
}

/// Progress that the mirror updates while others read it.
#[derive(Debug)]
pub(super) struct Meter(Mutex<Progress>);

impl Meter {
    pub(super) fn new(is_two_way: bool) -> Meter {
        let second = is_two_way.then(Position::start);
        Meter(Mutex::new(Progress { changes: 0, conflicts: 0, source: Position::start(), second }))
    }

    pub(super) fn read(&self) -> Progress {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::Meter;

    #[test]
    fn the_lag_ends_only_when_everything_is_mirrored() {
        let meter = Meter::new(true);
        let long_ago = Instant::now().checked_sub(Duration::from_secs(100)).unwrap();
        meter.update(|progress| {
            progress.source.complete_at = long_ago;
            progress.source.reached(5);
            progress.source.measured(8, Instant::now());
        });
        assert_eq!(meter.read().revisions_behind(), 3);
        assert!(meter.read().lag() >= Duration::from_secs(100));
        // The cluster has moved on before the state that was measured is mirrored.
        meter.update(|progress| {
            progress.source.measured(11, Instant::now());
            progress.source.reached(9);
        });
        assert_eq!(meter.read().revisions_behind(), 2);
        assert!(meter.read().lag() < Duration::from_secs(50));
    }
}
