//! Tells a member that has moved or restarted from a copy of a member that still runs.
//!
//! Both have the member's id, and know the addresses of its peers. So a member that has seen another process with its id, its
//! **original**, waits until that process has been unresponsive for as long as it was seen. A restart of the original then does not
//! let a forgotten copy take its place.

use std::time::Duration;

use kvorum_types::MemberId;

use super::action::{Action, Wait};
use super::flags::Flags;

/// The least number of election timeouts for which an original must be unresponsive once it has been seen.
const UNRESPONSIVE_ELECTIONS_MIN: u32 = 3;

/// The longest silence that is needed, however long the original was seen.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);

/// The first and the last time at which another process with this member's id was known to run.
#[derive(Clone, Copy, Debug)]
pub struct Original {
    first: Duration,
    last: Duration,
}

impl Original {
    /// The original after it has been seen at `now`. `earlier` is None at the first time.
    pub fn seen(earlier: Option<Original>, now: Duration) -> Original {
        Original { first: earlier.map_or(now, |it| it.first), last: now }
    }

    /// True if the original may still run.
    pub(super) fn may_run(&self, now: Duration, flags: &Flags) -> bool {
        let silence_min = UNRESPONSIVE_ELECTIONS_MIN * flags.election_timeout;
        now < self.last + (self.last - self.first).min(SILENCE_MAX).max(silence_min)
    }
}

/// The result of the calls of a member with new peer URLs to its former ones.
#[derive(Default)]
pub struct OldAddress {
    /// This member.
    pub me: MemberId,
    /// The former peer URLs.
    pub urls: Vec<String>,
    /// Set if another process with this member's id has answered there.
    pub original: Option<Original>,
    /// The current time.
    pub now: Duration,
}

impl OldAddress {
    pub(super) fn decide(&self, flags: &Flags) -> Action {
        match self.original.is_some_and(|original| original.may_run(self.now, flags)) {
            true => Action::Wait(Wait::OriginalRuns { id: self.me, urls: self.urls.join(",") }),
            false => Action::AskAboutDisk,
        }
    }
}
