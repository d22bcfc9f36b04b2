//! The time for which each other member has been unresponsive: since it last answered a probe, or else since it was first
//! listed. Full disks, handovers and the autopilot all judge by this one measure, each with its own limit.
//!
//! A long silence is logged, and so is its end. A majority goes on without the others, so nothing else tells the operator
//! that the next failure may stop the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_types::MemberId;
use parking_lot::Mutex;

use super::HealthContext;
use crate::environment::Environment;

/// Number of election timeouts without an answer after which a member is logged. A restart takes less.
const SILENT_ELECTIONS: u32 = 5;

/// The silence of each other member.
#[derive(Default)]
pub(crate) struct Silences {
    contacts: Mutex<BTreeMap<MemberId, Contact>>,
    /// The time of the last update, if there was a quorum then.
    quorum_at: Mutex<Option<Duration>>,
}

/// The time for which a member has been unresponsive.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Silence {
    pub(crate) time: Duration,
    /// False if it is only known since when the member has been listed.
    pub(crate) has_answered: bool,
}

#[derive(Default)]
struct Contact {
    /// Time of the last answer, or the time at which the member was first seen in the configuration.
    since: Duration,
    has_answered: bool,
    /// The part of the silence in which this member was in a working quorum.
    time_with_quorum: Duration,
    /// The start of a silence that has been logged, and whose end has not.
    logged_since: Option<Duration>,
}

/// A member that has stopped to answer, or answers again.
#[derive(Debug, Eq, PartialEq)]
struct Change {
    id: MemberId,
    is_silent: bool,
    /// Length of the silence, until now or until the member answered.
    silence: Duration,
}

impl Silences {
    pub(super) fn record_answer(&self, id: MemberId, now: Duration) {
        let mut contacts = self.contacts.lock();
        let logged_since = contacts.get(&id).and_then(|it| it.logged_since);
        let time_with_quorum = Duration::ZERO;
        contacts
            .insert(id, Contact { since: now, has_answered: true, time_with_quorum, logged_since });
    }

    /// The time of a member's last answer. None if it has never answered.
    pub(super) fn heard_at(&self, id: MemberId) -> Option<Duration> {
        self.contacts.lock().get(&id).filter(|it| it.has_answered).map(|it| it.since)
    }

    pub(crate) fn of(&self, id: MemberId, now: Duration) -> Silence {
        self.measure(id, |it| now.saturating_sub(it.since))
    }

    /// A member's silence without the time in which there was no quorum. An outage says nothing about a single member.
    pub(crate) fn with_quorum(&self, id: MemberId) -> Silence {
        self.measure(id, |it| it.time_with_quorum)
    }

    fn measure(&self, id: MemberId, time: impl Fn(&Contact) -> Duration) -> Silence {
        let silence = |it: &Contact| Silence { time: time(it), has_answered: it.has_answered };
        self.contacts.lock().get(&id).map(silence).unwrap_or_default()
    }

    /// Counts the time since the last call, forgets all members but `others`, and returns what is to be logged.
    fn update(
        &self,
        others: &[MemberId],
        has_quorum: bool,
        now: Duration,
        election_timeout: Duration,
    ) -> Vec<Change> {
        let quorum_at = std::mem::replace(&mut *self.quorum_at.lock(), has_quorum.then_some(now));
        let mut contacts = self.contacts.lock();
        contacts.retain(|id, _| others.contains(id));
        let mut changes = Vec::new();
        for id in others.iter().copied() {
            let contact =
                contacts.entry(id).or_insert(Contact { since: now, ..Contact::default() });
            let silence = now.saturating_sub(contact.since);
            let counted = contact.time_with_quorum;
            contact.time_with_quorum = match quorum_at.map(|at| now.saturating_sub(at)) {
                Some(step) if has_quorum && step <= election_timeout => silence.min(counted + step),
                // The loss of a quorum shows an election timeout late. After a longer step, this process was paused.
                Some(_) => counted.saturating_sub(election_timeout),
                None => counted,
            };
            let is_silent = silence > SILENT_ELECTIONS * election_timeout;
            if is_silent != contact.logged_since.is_some() {
                let silence = contact.logged_since.map_or(silence, |at| contact.since - at);
                contact.logged_since = is_silent.then_some(contact.since);
                changes.push(Change { id, is_silent, silence });
            }
        }
        changes
    }
}

/// Updates the silences, and logs what has changed. `others` are the other members.
pub(super) fn update<E: Environment>(shared: &HealthContext<E>, others: &[MemberId]) {
    let has_quorum = shared.leadership.current().leader.is_some() && reaches_quorum(shared);
    let (now, timeout) = (shared.leadership.now(), shared.settings.election_timeout);
    for change in shared.peer_health.silences.update(others, has_quorum, now, timeout) {
        log(shared, &change);
    }
}

/// True if the voters that answer this member are a quorum. One that has restarted within an election timeout counts.
pub(super) fn reaches_quorum<E: Environment>(shared: &HealthContext<E>) -> bool {
    let (health, now) = (&shared.peer_health, shared.leadership.now());
    let answers = |id: &&MemberId| {
        shared.is_me(**id)
            || health.is_reachable(**id)
            || health.silences.of(**id, now).time < shared.settings.election_timeout
    };
    let voter_sets = shared.view.voter_sets();
    voter_sets.iter().all(|voters| voters.iter().filter(answers).count() > voters.len() / 2)
}

fn log<E: Environment>(shared: &HealthContext<E>, change: &Change) {
    let Change { id: peer, is_silent, silence } = change;
    let members = shared.reader.members();
    // The state has no members before the first quorum, and no name of one that has never started.
    let applied = members.iter().map(|it| (it.id, it.name.as_str()));
    let initial = shared.settings.initial_members.iter().map(|it| (it.id, it.name.as_str()));
    let named = applied.chain(initial).find(|(id, name)| id == peer && !name.is_empty());
    let name = named.map(|(_, name)| name);
    if !is_silent {
        tracing::info!(%peer, name, ?silence, "a member answers again");
    } else if let Some(suppressed) = shared.peers.warnings.pass(&format!("silent: {peer}")) {
        tracing::warn!(
            %peer,
            name,
            urls = shared.peers.addresses.for_log(*peer),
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

    const SECOND: Duration = Duration::from_secs(1);

    /// The changes at a second, if the member answered last at `heard_at`.
    fn at(silences: &Silences, now: u32, heard_at: Option<u32>) -> Vec<(bool, u64)> {
        heard_at.into_iter().for_each(|at| silences.record_answer(ID, at * SECOND));
        let changes = silences.update(&[ID], true, now * SECOND, SECOND);
        changes.iter().map(|change| (change.is_silent, change.silence.as_secs())).collect()
    }

    #[test]
    fn a_silence_is_reported_once_and_so_is_its_end() {
        let silences = Silences::default();
        assert_eq!(at(&silences, 10, Some(10)), []);
        assert_eq!(at(&silences, 15, None), [], "a restart may take that long");
        assert_eq!(at(&silences, 16, None), [(true, 6)]);
        assert_eq!(at(&silences, 30, None), []);
        assert_eq!(at(&silences, 31, Some(30)), [(false, 20)]);
        assert_eq!(at(&silences, 32, Some(31)), []);
    }

    #[test]
    fn a_member_that_has_never_answered_is_silent_from_its_addition_to_its_removal() {
        let silences = Silences::default();
        assert_eq!(at(&silences, 100, None), []);
        assert_eq!(at(&silences, 106, None), [(true, 6)]);
        assert_eq!(silences.update(&[], true, 107 * SECOND, SECOND), []);
        assert_eq!(silences.of(ID, 107 * SECOND).time, Duration::ZERO);
    }

    #[test]
    fn time_without_a_quorum_is_left_out() {
        let silences = Silences::default();
        let after = |seconds: std::ops::RangeInclusive<u32>, has_quorum| {
            seconds.for_each(|now| drop(silences.update(&[ID], has_quorum, now * SECOND, SECOND)));
            silences.with_quorum(ID).time.as_secs()
        };
        assert_eq!(after(0..=4, true), 4);
        assert_eq!(after(5..=60, false), 3, "the quorum was lost before that showed");
        assert_eq!(after(61..=63, true), 5);
        assert_eq!(after(500..=501, true), 5, "this process was paused");
        silences.record_answer(ID, 502 * SECOND);
        assert_eq!(after(502..=503, true), 1);
    }
}
