//! Runs the checkers on the history of the clients and on the observations of the members.

use std::time::Duration;

use kvorum_checkers::cluster::{self, Observation, Sighting};
use kvorum_checkers::history::History as CheckerHistory;
use kvorum_checkers::report::Found;
use kvorum_checkers::{custody, doctor, keep_alive, lease, linear, quorum, recovery, report};

use crate::profile::Profile;
use crate::workload::last::RECOVERY;
use crate::workload::record::History;
use crate::world::Record;

/// The time by which a lease may outlive its TTL once the faults are over: a new leader gives every lease its full TTL
/// again.
const LATE_NANOS: u64 = 60_000_000_000;

/// The time in which members have to serve again, the same as in the last phase.
const RECOVERY_NANOS: u64 = RECOVERY.as_secs() * 1_000_000_000;

/// Checks a run. Returns everything that is wrong, and true if no decision was possible within the limit of work.
pub fn check(
    profile: &Profile,
    history: &History,
    record: &Record,
    calm_since: Option<u64>,
) -> (Vec<Found>, bool) {
    let (slowest, fastest) = profile.clock_rates;
    let calm = profile.lease_checkpoint_interval + 2 * profile.patience * profile.election_timeout;
    let unnoted = calm + unrest(&record.sightings, calm);
    let rise_max = i64::try_from(unnoted.as_secs()).unwrap_or(i64::MAX);
    let rules = report::Rules {
        limits: linear::Limits::default(),
        lease: lease::Rules {
            fastest_permille: fastest,
            slowest_permille: slowest,
            calm_since,
            late_max: LATE_NANOS,
            // A new leader may give back what a clock jump took from a lease.
            rise_max: record.leaps.is_empty().then_some(rise_max),
        },
    };
    let converted = CheckerHistory { leaps: record.leaps.clone(), ..history.for_checkers() };
    let found = report::check(&converted, &rules);
    let mut wrong: Vec<Found> =
        history.recording_errors.iter().map(|error| reported("doubt", error)).collect();
    wrong.extend(found.faults);
    let seen = cluster::check(&record.sightings, &cluster::Rules { recovery_max: RECOVERY_NANOS });
    wrong.extend(seen.iter().map(|fault| Found::by("members", fault)));
    let bound = u64::try_from(profile.writes_resume_within().as_nanos()).unwrap_or(u64::MAX);
    let stalls = quorum::check(&record.quorum_events, bound);
    wrong.extend(stalls.iter().map(|fault| Found::by("quorum", fault)));
    wrong.extend(custody::check(&record.custody_events).iter().map(|it| Found::by("custody", it)));
    let stuck = recovery::check(&record.recovery_events);
    wrong.extend(stuck.iter().map(|fault| Found::by("recovery", fault)));
    wrong.extend(doctor::check(&record.doctor_events).iter().map(|it| Found::by("doctor", it)));
    let kept = record.keepers.iter().flat_map(keep_alive::check);
    wrong.extend(kept.map(|fault| Found::by("keep_alive", &fault)));
    (wrong, found.is_undecided)
}

/// The longest time without a calm period, in which members have applied entries for at least `calm` and never paused for
/// as long. Without one the leader may not have been able to write down what is left of each lease.
fn unrest(sightings: &[Sighting], calm: Duration) -> Duration {
    let calm = u64::try_from(calm.as_nanos()).unwrap_or(u64::MAX);
    let (mut newest, mut last, mut begun, mut calm_until, mut longest) = (0, 0, 0, 0, 0);
    for Sighting { at, what, .. } in sightings {
        let Observation::Applied { index, .. } = *what else { continue };
        if index <= newest {
            continue;
        }
        (newest, longest) = (index, longest.max(at.at - calm_until));
        if at.at - last > calm {
            begun = at.at;
        }
        if at.at - begun >= calm {
            calm_until = at.at;
        }
        last = at.at;
    }
    Duration::from_nanos(longest)
}

/// Reports something that the run itself recorded, not a checker. The rule is the text up to the first colon without words
/// that hold digits, so that it is the same in every run.
pub fn reported(who: &str, what: &str) -> Found {
    let first = what.split(':').next().unwrap_or_default();
    let words =
        first.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    let rule = format!("{who}: {}", words.collect::<Vec<_>>().join(" "));
    Found { rule, what: what.to_owned() }
}
