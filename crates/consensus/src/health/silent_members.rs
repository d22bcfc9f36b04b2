//! Logs each member that stops answering, and again when it answers.
//!
//! A majority goes on without the others, so nothing else tells the operator that the next failure may stop the
//! cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_types::MemberId;

use super::HealthContext;
use crate::environment::Environment;

/// Number of election timeouts without an answer after which a member is logged. A restart takes less.
const SILENT_ELECTIONS: u32 = 5;

/// The other members, with the last answer of each.
#[derive(Default)]
pub(super) struct SilentMembers(BTreeMap<MemberId, Contact>);

struct Contact {
    /// Time of the last answer, or the time at which the member was first seen in the configuration.
    heard_at: Duration,
    /// True if its silence has been logged.
    is_logged: bool,
}

/// A member that has stopped to answer, or answers again.
#[derive(Debug, Eq, PartialEq)]
struct Change {
    id: MemberId,
    is_silent: bool,
    /// Length of the silence, until now or until the member answered.
    silence: Duration,
}

impl SilentMembers {
    /// Logs what has changed since the last call. `others` are the other members.
    pub(super) fn log_changes<E: Environment>(
        &mut self,
        shared: &HealthContext<E>,
        others: &[MemberId],
    ) {
        let silence_max = shared.settings.election_timeout * SILENT_ELECTIONS;
        let heard_at = |id| shared.peer_health.heard_at(id);
        for change in self.update(others, shared.leadership.now(), silence_max, heard_at) {
            log(shared, &change);
        }
    }

    fn update(
        &mut self,
        others: &[MemberId],
        now: Duration,
        silence_max: Duration,
        heard_at: impl Fn(MemberId) -> Option<Duration>,
    ) -> Vec<Change> {
        self.0.retain(|id, _| others.contains(id));
        let mut changes = Vec::new();
        for id in others.iter().copied() {
            let contact = self.0.entry(id).or_insert(Contact { heard_at: now, is_logged: false });
            let before = contact.heard_at;
            contact.heard_at = heard_at(id).map_or(before, |at| at.max(before));
            let silence = now.saturating_sub(contact.heard_at);
            let is_silent = silence > silence_max;
            if is_silent != contact.is_logged {
                contact.is_logged = is_silent;
                let silence = if is_silent { silence } else { contact.heard_at - before };
                changes.push(Change { id, is_silent, silence });
            }
        }
        changes
    }
}

fn log<E: Environment>(shared: &HealthContext<E>, change: &Change) {
    let Change { id: peer, is_silent, silence } = change;
    let members = shared.reader.members();
    let member = members.iter().find(|member| member.id == *peer);
    let (name, urls) = member.map_or((String::new(), String::new()), |member| {
        (member.name.clone(), member.peer_urls.join(","))
    });
    if !is_silent {
        tracing::info!(%peer, name, ?silence, "a member answers again");
    } else if let Some(suppressed) = shared.peers.warnings.pass(&format!("silent: {peer}")) {
        tracing::warn!(
            %peer,
            name,
            urls,
            ?silence,
            suppressed,
            "a member does not answer: check that it runs and can be reached at its URLs; the cluster continues while a quorum \
             answers"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: MemberId = MemberId(7);

    /// The changes at a second, if the member answered last at `heard_at`.
    fn at(silent: &mut SilentMembers, now: u64, heard_at: Option<u64>) -> Vec<(bool, u64)> {
        let heard_at = |_| heard_at.map(Duration::from_secs);
        let changes =
            silent.update(&[ID], Duration::from_secs(now), Duration::from_secs(5), heard_at);
        changes.iter().map(|change| (change.is_silent, change.silence.as_secs())).collect()
    }

    #[test]
    fn a_silence_is_reported_once_and_so_is_its_end() {
        let mut silent = SilentMembers::default();
        assert_eq!(at(&mut silent, 10, Some(10)), []);
        assert_eq!(at(&mut silent, 15, Some(10)), [], "a restart may take that long");
        assert_eq!(at(&mut silent, 16, Some(10)), [(true, 6)]);
        assert_eq!(at(&mut silent, 30, Some(10)), []);
        assert_eq!(at(&mut silent, 31, Some(30)), [(false, 20)]);
        assert_eq!(at(&mut silent, 32, Some(31)), []);
    }

    #[test]
    fn a_member_that_has_never_answered_is_silent_since_it_was_added() {
        let mut silent = SilentMembers::default();
        assert_eq!(at(&mut silent, 100, None), []);
        assert_eq!(at(&mut silent, 106, None), [(true, 6)]);
    }

    #[test]
    fn a_removed_member_is_forgotten() {
        let mut silent = SilentMembers::default();
        assert_eq!(at(&mut silent, 10, None), []);
        let later = Duration::from_secs(20);
        assert_eq!(silent.update(&[], later, Duration::ZERO, |_| None), []);
        assert!(silent.0.is_empty());
    }
}
