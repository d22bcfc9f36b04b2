//! Decides when members leave a cluster whose orchestrator has lowered its number of replicas.
//!
//! A StatefulSet that goes from seven replicas to three stops four pods at once, which would end the quorum. So a **surplus**
//! member keeps voting after its signal ([`next_stop_step`]), and the leader removes one at a time ([`decide`]).
//!
//! The signal is the same for a restart, and a member that dropped its vote at each restart could not help a quorum when it
//! returns. So both decisions rest on the number of replicas, which each side reads for itself.
//!
//! The ordinals need not begin at 0. If the orchestrator does not tell where they begin, [`Scale::locate`] infers it from the pods.

use std::ops::Range;
use std::time::Duration;

use kvorum_types::{MemberId, without_scheme};

use super::Member;

/// The time for which a member that stops tries to read the number of replicas.
const READ_TIME_MAX: Duration = Duration::from_secs(10);

/// The time for which it tries if an orchestrator that has answered before is unavailable. That covers its restart.
const OUTAGE_TIME_MAX: Duration = Duration::from_secs(60);

/// The time for which a surplus member waits for its removal. The pod's grace period usually ends before.
pub const LEAVE_TIME_MAX: Duration = Duration::from_secs(600);

/// The members that an orchestrator is to run. Each is named by the prefix and an ordinal.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Scale {
    /// The beginning of their names, such as `kvorum-`.
    pub prefix: String,
    /// Their ordinals. Empty for a cluster that is switched off as a whole. While `start` is unknown, only their number counts.
    pub ordinals: Range<u32>,
    /// The source of the first ordinal.
    pub start: Start,
}

/// The source of the first ordinal of a [`Scale`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Start {
    /// The orchestrator has named it.
    Exact,
    /// It is inferred from the pods, and may really be lower.
    AtMost,
    /// The orchestrator has reported only numbers of pods.
    Unknown {
        /// True if more pods exist than are requested, as in a shrink and never in a restart.
        has_extra_pods: bool,
    },
}

impl Scale {
    /// Infers an unknown first ordinal. `initial_names` are those of `--initial-cluster`.
    ///
    /// A pod that runs and is not stopping is one of the requested pods, so the ordinals begin there or lower. A pod that is down
    /// proves nothing, because the first ordinal may have been raised past it. Such pods count only while extra pods exist, so that
    /// a shrink works although the first pod is down.
    pub fn locate<'a>(
        self,
        replicas: &'a [Replica],
        initial_names: impl Iterator<Item = &'a str>,
    ) -> Scale {
        let Start::Unknown { has_extra_pods } = self.start else { return self };
        let pods = replicas.iter().filter(|it| has_extra_pods || (it.answers && !it.is_stopping));
        let names = pods.map(|it| pod_name(&it.member));
        let names = names.chain(initial_names.filter(|_| has_extra_pods));
        let Some(first) = names.filter_map(|name| self.ordinal(name)).min() else { return self };
        let end = first.saturating_add(self.ordinals.end - self.ordinals.start);
        Scale { ordinals: first..end, start: Start::AtMost, ..self }
    }

    /// True if the orchestrator stops the member of this name for good.
    pub fn is_surplus(&self, name: &str) -> bool {
        let is_outside = |ordinal: u32| match self.start {
            Start::Exact => !self.ordinals.contains(&ordinal),
            Start::AtMost => ordinal >= self.ordinals.end,
            Start::Unknown { .. } => false,
        };
        !self.ordinals.is_empty() && self.ordinal(name).is_some_and(is_outside)
    }

    /// None for a member that is no pod of this set.
    fn ordinal(&self, name: &str) -> Option<u32> {
        name.strip_prefix(&self.prefix)?.parse().ok()
    }
}

/// The name of a listed member's pod. One that has joined has no name until it starts, but its host has the name of its pod.
fn pod_name(member: &Member) -> &str {
    let url = member.peer_urls.first();
    let host = url.and_then(|url| without_scheme(url).split(['.', ':']).next());
    host.filter(|_| member.name.is_empty()).unwrap_or(&member.name)
}

/// The reason why the scale is not known.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ScaleError {
    /// The text for the operator.
    pub message: String,
    /// Its kind.
    pub cause: Cause,
}

/// The kind of a [`ScaleError`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Cause {
    /// The set does not exist: it was uninstalled.
    Deleted,
    /// The request was refused. That follows an uninstall, but an API server that starts refuses everything for a moment too.
    Denied,
    /// No answer, or an error of the orchestrator.
    Unavailable,
}

/// A member that has got the signal to stop.
#[derive(Clone, Copy)]
pub struct Stopping<'a> {
    /// Its name.
    pub name: &'a str,
    /// The time since the signal.
    pub waited: Duration,
    /// Its last step.
    pub last: StopStep,
    /// True if it has read the scale since its start.
    pub has_read_scale: bool,
}

/// The next step of a member that has got the signal to stop.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StopStep {
    /// It will be started again, and stops with its vote.
    Stop,
    /// It is surplus, and runs until it is removed.
    AwaitRemoval,
    /// It reads the scale again.
    Retry,
    /// It stops with its vote, although it may not return.
    Abort,
}

/// The step after a reading of the scale.
pub fn next_stop_step(member: Stopping<'_>, scale: &Result<Scale, ScaleError>) -> StopStep {
    let Stopping { name, waited, last, has_read_scale } = member;
    match scale.as_ref().map_err(|error| error.cause) {
        Ok(scale) if !scale.is_surplus(name) => StopStep::Stop,
        _ if waited >= LEAVE_TIME_MAX => StopStep::Abort,
        Ok(_) => StopStep::AwaitRemoval,
        Err(Cause::Deleted) => StopStep::Abort,
        Err(_) if last == StopStep::AwaitRemoval => StopStep::AwaitRemoval,
        Err(Cause::Unavailable) if has_read_scale && waited < OUTAGE_TIME_MAX => StopStep::Retry,
        Err(_) if waited < READ_TIME_MAX => StopStep::Retry,
        Err(_) => StopStep::Abort,
    }
}

/// True if empty initial members may bootstrap. A pod that their list does not name was not asked, and may have the data.
pub fn may_bootstrap(scale: &Scale, listed_count: usize) -> bool {
    scale.ordinals.len() <= listed_count
}

/// The members as the leader sees them.
pub struct Facts {
    /// All members.
    pub replicas: Vec<Replica>,
    /// The member that decides.
    pub leader: MemberId,
    /// True if no removed member still counts for the quorum.
    pub is_settled: bool,
    /// The number of voters up to which learners are promoted.
    pub voters_desired: usize,
}

/// One member, as the leader sees it.
pub struct Replica {
    /// Its row in the member list.
    pub member: Member,
    /// True if it has answered its last probe.
    pub answers: bool,
    /// True if it answers, and has the recent entries.
    pub keeps_up: bool,
    /// True if it has reported the signal to stop.
    pub is_stopping: bool,
    /// True if it has not answered for some election timeouts.
    pub is_unresponsive: bool,
}

impl Replica {
    /// True if it may be removed, should it be surplus. Any other member would join again.
    pub fn is_departing(&self) -> bool {
        self.is_stopping || self.is_unresponsive
    }
}

/// The leader's next step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// No member is surplus.
    Done,
    /// No surplus member can be removed now. Nor may a dead one that stays: the cluster will need its vote.
    Wait,
    /// Like `Wait`, but too few of the members that stay are voters. A spare gets a vote, even beyond the desired number.
    AddVoter,
    /// Removes a surplus member.
    Remove(MemberId),
}

/// The next step towards `scale`.
pub fn decide(facts: &Facts, scale: &Scale) -> Step {
    let is_surplus = |replica: &Replica| scale.is_surplus(pod_name(&replica.member));
    if !facts.replicas.iter().any(is_surplus) {
        return Step::Done;
    }
    debug_assert!(
        !scale.ordinals.is_empty(),
        "a cluster that is switched off has no surplus member: {scale:?}"
    );
    let voters = || facts.replicas.iter().filter(|it| !it.member.is_learner);

    // Writes must not end up on fewer disks than a quorum of the new size has.
    let new_size = scale.ordinals.len().min(facts.voters_desired);
    let has_enough_disks = voters().filter(|it| !is_surplus(it)).count() > new_size / 2;

    // The voters that remain after a removal must have a majority that works, and no earlier removal may be pending.
    let keeps_quorum = |without: &Replica| {
        let rest = || voters().filter(|it| it.member.id != without.member.id);
        // A surplus member waits for its turn. Any other that stops is gone in a moment.
        let working = rest().filter(|it| it.keeps_up && (is_surplus(it) || !it.is_stopping));
        facts.is_settled && working.count() > rest().count() / 2
    };

    // A learner can always go. No quorum misses an unresponsive voter, and an earlier removal may be unable to take effect beside it.
    let can_go = |it: &Replica| {
        it.member.is_learner || (has_enough_disks && (it.is_unresponsive || keeps_quorum(it)))
    };

    // Remove one member at a time. Those that lag go first, because they help no quorum, and the leader goes last, because its
    // removal costs an election.
    let is_leaving = |it: &Replica| is_surplus(it) && it.is_departing();
    let removable = facts.replicas.iter().filter(|it| is_leaving(it) && can_go(it));
    if let Some(first) = removable.min_by_key(|it| (it.keeps_up, it.member.id == facts.leader)) {
        return Step::Remove(first.member.id);
    }

    // Nobody can go now. If that is for lack of voters that stay, waiting does not help: a spare must get a vote.
    let needs_voter = !has_enough_disks && voters().any(is_leaving);
    if needs_voter { Step::AddVoter } else { Step::Wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scale(replicas: u32) -> Scale {
        Scale { prefix: "kv-".to_owned(), ordinals: 0..replicas, start: Start::Exact }
    }

    /// One letter for each member, whose id and ordinal are its position. `V` is a voter, `S` one that stops, and `X` a leader
    /// that stops. `b` is behind, `d` is dead, and `n` has died without a name. `L` is a learner, and `l` a dead one.
    fn facts(letters: &str) -> Facts {
        let replica = |(id, letter): (u64, char)| Replica {
            member: Member {
                id: MemberId(id),
                name: if letter == 'n' { String::new() } else { format!("kv-{id}") },
                peer_urls: vec![format!("http://kv-{id}.kv-peers:2380")],
                has_started: letter != 'n',
                is_learner: "Ll".contains(letter),
                is_observer: false,
            },
            answers: !"dnl".contains(letter),
            keeps_up: letter.is_ascii_uppercase(),
            is_stopping: "SX".contains(letter),
            is_unresponsive: "dnl".contains(letter),
        };
        Facts {
            replicas: (0..).zip(letters.chars()).map(replica).collect(),
            leader: MemberId(letters.find('X').unwrap_or(0) as u64),
            is_settled: true,
            voters_desired: 7,
        }
    }

    #[test]
    fn a_surplus_member_is_removed_only_if_the_rest_can_do_without_it() {
        let remove = |id| Step::Remove(MemberId(id));
        let cases = [
            ("a restart", "VVS", 3, Step::Done),
            ("all are switched off", "SSS", 0, Step::Done),
            ("they have no signal yet", "VVVVV", 3, Step::Wait),
            ("a majority leaves", "VVVSSSS", 3, remove(3)),
            ("the leader goes last", "VXS", 1, remove(2)),
            ("the last but one", "VX", 1, remove(1)),
            ("a dead one goes first", "VVVSd", 3, remove(4)),
            ("also without a name", "VVVn", 3, remove(3)),
            ("the one that stays restarts", "SSS", 1, Step::Wait),
            ("it is behind", "bXS", 1, Step::Wait),
            ("it has no vote yet", "LXSS", 1, Step::AddVoter),
            ("one of three that stay is down", "VVdS", 3, remove(3)),
            ("two are", "VddSS", 3, Step::Wait),
            ("one disk would be left", "VLLSd", 3, Step::AddVoter),
            ("its voters have no signal yet", "VLLVV", 3, Step::Wait),
            ("no quorum needs a learner", "VLLSl", 3, remove(4)),
        ];
        for (name, letters, replicas, expected) in cases {
            assert_eq!(decide(&facts(letters), &scale(replicas)), expected, "{name}");
        }
        let unsettled = |letters| decide(&Facts { is_settled: false, ..facts(letters) }, &scale(1));
        assert_eq!(unsettled("VS"), Step::Wait);
        assert_eq!(unsettled("Vd"), remove(1));
        let with_spares = Facts { voters_desired: 3, ..facts("VVLLLS") };
        assert_eq!(decide(&with_spares, &scale(5)), remove(5));
    }

    #[test]
    fn an_initial_member_that_has_never_started_is_surplus_by_its_name() {
        let mut facts = facts("VVVd");
        let member = &mut facts.replicas[3].member;
        member.has_started = false;
        member.peer_urls = vec!["http://10.0.0.4:2380".to_owned()];
        assert_eq!(decide(&facts, &scale(3)), Step::Remove(MemberId(3)));
    }

    /// The ordinals of the surplus members. A `-` in `letters` is an ordinal without a member.
    fn surplus(letters: &str, scale: Scale, initial_names: &[&str]) -> Vec<u64> {
        let mut replicas = facts(letters).replicas;
        replicas.retain(|it| letters.as_bytes()[it.member.id.0 as usize] != b'-');
        let scale = scale.locate(&replicas, initial_names.iter().copied());
        let members = replicas.iter().map(|it| &it.member);
        members.filter(|it| scale.is_surplus(&it.name)).map(|it| it.id.0).collect()
    }

    #[test]
    fn members_on_both_sides_of_the_requested_ordinals_are_surplus() {
        assert_eq!(surplus("-VVS", Scale { ordinals: 1..4, ..scale(0) }, &[]), [0; 0]);
        assert_eq!(surplus("SVVVS", Scale { ordinals: 1..4, ..scale(0) }, &[]), [0, 4]);
    }

    /// Regression: the ordinals were taken to begin at 0, so a restart of the last pod removed its member.
    #[test]
    fn an_unknown_first_ordinal_is_inferred_from_the_pods() {
        let cases: [(&str, &str, bool, &[u64]); 9] = [
            ("a restart", "-VVS", false, &[]),
            ("all restart", "---SSS", false, &[]),
            ("a restart while the first pod is down", "dVS", false, &[]),
            ("a restart after the first ordinal was raised", "ddVVS", false, &[]),
            ("a shrink", "VVVSS", true, &[3, 4]),
            ("a shrink at other ordinals", "--VVVSS", true, &[5, 6]),
            ("a shrink while the first pod is down", "dVVSS", true, &[3, 4]),
            ("the surplus pods were killed", "-VVVdd", false, &[4, 5]),
            ("and the first pod is down", "dVVdd", false, &[4]),
        ];
        let unknown =
            |has_extra_pods| Scale { start: Start::Unknown { has_extra_pods }, ..scale(3) };
        for (name, letters, has_extra_pods, expected) in cases {
            assert_eq!(surplus(letters, unknown(has_extra_pods), &[]), expected, "{name}");
        }
        assert_eq!(surplus("-VVSS", unknown(true), &["kv-0"]), [3, 4], "the first was removed");
        assert_eq!(surplus("-VVS", unknown(false), &["kv-0"]), [0; 0], "an outdated list");
    }

    #[test]
    fn members_of_other_sets_are_never_surplus() {
        for name in ["kv-observers-5", "other-5", "kv-", "kv-5a"] {
            assert!(!scale(3).is_surplus(name), "{name}");
        }
    }

    #[test]
    fn a_member_delays_its_stop_only_while_it_may_be_surplus() {
        use Cause::{Deleted, Denied, Unavailable};
        use StopStep::{Abort, AwaitRemoval, Retry, Stop};
        let error = |cause| Err(ScaleError { message: "failed".to_owned(), cause });
        let stopping = |last, seconds| Stopping {
            name: "kv-3",
            waited: Duration::from_secs(seconds),
            last,
            has_read_scale: true,
        };
        let cases = [
            (Ok(scale(5)), Retry, 0, Stop),
            (Ok(scale(0)), Retry, 0, Stop),
            (Ok(scale(3)), Retry, 0, AwaitRemoval),
            (Ok(scale(5)), AwaitRemoval, 20, Stop),
            (Ok(scale(3)), AwaitRemoval, 600, Abort),
            (error(Unavailable), Retry, 59, Retry),
            (error(Unavailable), Retry, 60, Abort),
            (error(Unavailable), AwaitRemoval, 100, AwaitRemoval),
            (error(Denied), Retry, 9, Retry),
            (error(Denied), Retry, 10, Abort),
            (error(Denied), AwaitRemoval, 20, AwaitRemoval),
            (error(Deleted), AwaitRemoval, 0, Abort),
        ];
        for (scale, last, seconds, expected) in cases {
            let step = next_stop_step(stopping(last, seconds), &scale);
            assert_eq!(step, expected, "{scale:?} after {last:?} and {seconds} s");
        }
        let without_egress = Stopping { has_read_scale: false, ..stopping(Retry, 10) };
        assert_eq!(next_stop_step(without_egress, &error(Unavailable)), Abort);
    }
}
