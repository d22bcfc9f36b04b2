//! Tells a member that has moved from a copy of one that still runs.
//!
//! Both start at other peer URLs than the stored ones, and know the addresses of the real peers. Such a member calls no peer
//! until its old address is unresponsive. If another run of it has answered there, the silence must last as long as that run was
//! seen. So a restart of the original does not let a forgotten copy take its place.

use std::time::Duration;

use super::StartCheck;
use crate::environment::Environment;

/// The least number of election timeouts for which an original must be unresponsive once it has been seen.
const UNRESPONSIVE_ELECTIONS_MIN: u32 = 3;

/// The longest silence that is needed, however long the original was seen.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);

/// The first and the last time at which the original was known to run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    first: Duration,
    last: Duration,
}

/// Extends the time for which the original was seen up to now.
pub(super) fn see(seen: &mut Option<Seen>, now: Duration) {
    seen.get_or_insert(Seen { first: now, last: now }).last = now;
}

/// True if an original that does not answer now counts as gone.
pub(super) fn is_gone(seen: Option<Seen>, now: Duration, election_timeout: Duration) -> bool {
    seen.is_none_or(|Seen { first, last }| {
        let needed =
            (last - first).min(SILENCE_MAX).max(UNRESPONSIVE_ELECTIONS_MIN * election_timeout);
        now >= last + needed
    })
}

impl<E: Environment> StartCheck<E> {
    /// The stored peer URLs of this member, if it has started with others.
    pub(crate) fn old_urls(&self) -> Option<Vec<String>> {
        let stored = self.peers.addresses.of(self.raft.id);
        let own = self.raft.settings.own_urls();
        let is_known = !stored.is_empty() && !own.is_empty();
        (is_known && !stored.iter().all(|url| own.contains(url))).then_some(stored)
    }

    /// Waits until no other run of this member answers at its old URLs, and then lets it call its peers.
    pub(super) async fn wait_for_original(&self, old_urls: &[String]) {
        let id = self.raft.id;
        let election_timeout = self.raft.election_timeout();
        let mut seen: Option<Seen> = None;
        loop {
            let has_answered = self.peers.dialer.finds_other_run::<E::Runtime>(id, old_urls).await;
            let now = self.raft.now();
            if has_answered {
                see(&mut seen, now);
                self.report_original(&old_urls.join(","));
            } else if is_gone(seen, now, election_timeout) {
                self.health.doubts.set_at_start(None);
                return self.peers.dialer.allow_calls();
            }
            E::sleep(election_timeout).await;
        }
    }

    fn report_original(&self, urls: &str) {
        self.health.doubts.set_at_start(Some(format!(
            "this data directory is a copy of member {}, which runs at {urls}: stop one of the two",
            self.raft.id
        )));
        if let Some(suppressed) = self.raft.may_warn("the original runs") {
            tracing::warn!(
                urls,
                suppressed,
                "this data directory is a copy of a member that runs: calling no peer; stop one of the two, or start this one \
                 with --force-new-cluster for a test cluster"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_original_must_be_silent_for_as_long_as_it_was_seen() {
        let seconds = Duration::from_secs;
        assert!(is_gone(None, seconds(0), seconds(1)));
        for (last, gone_at) in [(0, 3), (20, 40), (3_600, 4_200)] {
            let seen = Some(Seen { first: seconds(0), last: seconds(last) });
            let is_gone = |now| is_gone(seen, seconds(now), seconds(1));
            assert!(!is_gone(gone_at - 1) && is_gone(gone_at), "seen until {last}");
        }
    }
}
