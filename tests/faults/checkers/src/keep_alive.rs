//! Checks that a TTL runs exactly while keep-alives can succeed.
//!
//! A **keeper** is a client with two leases of the same TTL. It sends keep-alives for the first at short intervals, to one member,
//! and does not wait for their answers. It abandons the second.
//!
//! - The kept lease does not expire as long as the member can reach the leader. That holds even while the leader has no
//!   quorum, and answers nothing.
//! - The abandoned lease expires once keep-alives have been answered under one leader for longer than its TTL, however
//!   many outages lie in between.
//!
//! [`crate::lease`] checks the promises in answers, which do not cover an outage.

use crate::fault::Fault;

/// The number of intervals without an answer that still count as steady service.
const GAP_INTERVALS_MAX: u64 = 2;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A lease does not expire while its keep-alives reach the leader.
    KeptLeaseLives,
    /// A lease without keep-alives expires.
    AbandonedLeaseExpires,
}

/// One keeper's history. Times are in nanoseconds.
#[derive(Clone, Debug)]
pub struct Keeper {
    /// The TTL of both leases.
    pub ttl: u64,
    /// The time between two keep-alives.
    pub interval: u64,
    /// The extra time that a lease gets from a new leader, and once more after an outage.
    pub grace_period: u64,
    /// The events after both leases were granted, each with its time, in order.
    pub events: Vec<(u64, Event)>,
}

/// An observation of a keeper.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Event {
    /// A keep-alive was answered with a TTL.
    Renewed {
        /// The time at which it was sent.
        sent_at: u64,
        /// The term of the leader that answered.
        term: u64,
        /// True if the abandoned lease had time left after `sent_at`.
        is_abandoned_alive: bool,
    },
    /// A keep-alive was answered with the TTL 0.
    Lost,
    /// The kept lease may expire: keep-alives could not reach the leader, or a clock has leapt.
    Excused,
}

/// Checks one keeper.
pub fn check(keeper: &Keeper) -> Vec<Fault<Rule>> {
    check_kept(keeper).into_iter().chain(check_abandoned(keeper)).collect()
}

fn check_kept(keeper: &Keeper) -> Option<Fault<Rule>> {
    let mut excused_at = None;
    // The sending of the last answered keep-alive, if nothing has excused the lease since.
    let mut safe_since = None;
    for &(at, event) in &keeper.events {
        match event {
            Event::Renewed { sent_at, .. } if Some(sent_at) > excused_at => {
                safe_since = Some(sent_at)
            }
            Event::Renewed { .. } => {}
            Event::Excused => {
                excused_at = Some(at);
                safe_since = None;
            }
            Event::Lost => {
                // The keeper notices an excuse, such as the leap of a clock, only at its next keep-alive.
                let is_late_excuse = |(later, event): &(u64, Event)| {
                    *event == Event::Excused
                        && (at..=at + GAP_INTERVALS_MAX * keeper.interval).contains(later)
                };
                let since = safe_since.filter(|_| !keeper.events.iter().any(is_late_excuse))?;
                let what = format!(
                    "a lease was gone at {at} ns, although its keep-alives could reach the leader since {since} ns"
                );
                return Some(Fault::new(Rule::KeptLeaseLives, what));
            }
        }
    }
    None
}

fn check_abandoned(keeper: &Keeper) -> Option<Fault<Rule>> {
    let gap_max = GAP_INTERVALS_MAX * keeper.interval;
    // The time in which the present leader has answered steadily, in earlier periods and in the present one.
    let mut earlier_time = 0;
    let mut period_start = 0;
    let mut last: Option<(u64, u64)> = None;
    for &(at, event) in &keeper.events {
        let Event::Renewed { sent_at, term, is_abandoned_alive } = event else { continue };
        match last {
            Some((last_at, last_term)) if last_term == term && at - last_at <= gap_max => {}
            Some((last_at, last_term)) if last_term == term => {
                // An outage counts from the leader's last confirmation, which is earlier than the keeper's last answer.
                let unconfirmed = 2 * gap_max;
                earlier_time += (last_at - period_start).saturating_sub(unconfirmed);
                period_start = at;
            }
            _ => {
                earlier_time = 0;
                period_start = at;
            }
        }
        last = Some((at, term));
        let served_time = earlier_time + sent_at.saturating_sub(period_start);
        if is_abandoned_alive && served_time > keeper.ttl + 2 * keeper.grace_period {
            let what = format!(
                "an abandoned lease had time left at {sent_at} ns, after {served_time} ns of service by one leader"
            );
            return Some(Fault::new(Rule::AbandonedLeaseExpires, what));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// The rules that a keeper with a TTL of 30, an interval of 1 and a grace period of 4 finds broken.
    fn broken(parts: &[Vec<(u64, Event)>]) -> Vec<Rule> {
        let keeper = Keeper { ttl: 30, interval: 1, grace_period: 4, events: parts.concat() };
        check(&keeper).iter().map(|fault| fault.rule).collect()
    }

    /// Keep-alives that are answered at once, while the abandoned lease has time left.
    fn served(times: Range<u64>, term: u64) -> Vec<(u64, Event)> {
        times
            .map(|at| (at, Event::Renewed { sent_at: at, term, is_abandoned_alive: true }))
            .collect()
    }

    #[test]
    fn a_kept_lease_may_expire_only_with_an_excuse_since_its_last_renewal() {
        let lost = vec![(100, Event::Lost)];
        let excused = |at| vec![(at, Event::Excused)];
        assert_eq!(broken(&[served(0..5, 1), lost.clone()]), [Rule::KeptLeaseLives]);
        assert_eq!(broken(&[served(0..5, 1), excused(50), lost.clone()]), []);
        assert_eq!(broken(&[served(0..5, 1), lost.clone(), excused(101)]), []);
        assert_eq!(
            broken(&[excused(1), served(2..5, 1), lost, excused(110)]),
            [Rule::KeptLeaseLives]
        );
    }

    #[test]
    fn an_abandoned_lease_must_expire_after_a_ttl_of_service_by_one_leader() {
        assert_eq!(broken(&[served(0..39, 1)]), []);
        assert_eq!(broken(&[served(0..40, 1)]), [Rule::AbandonedLeaseExpires]);
        assert_eq!(
            broken(&[served(0..20, 1), served(500..520, 1)]),
            [],
            "an outage does not count"
        );
        assert_eq!(broken(&[served(0..30, 1), served(500..530, 1)]), [Rule::AbandonedLeaseExpires]);
        assert_eq!(
            broken(&[served(0..30, 1), served(30..60, 2)]),
            [],
            "a new leader gives a whole TTL"
        );
    }
}
