//! Metrics of the cluster's alarms.

use std::collections::BTreeSet;

use kvorum_machine::Alarm;
use kvorum_peer::CoreMember;

use super::sampled::Sampled;

/// Maximum number of alarms with their own series. An alarm may name any member id.
const ALARMS_MAX: usize = 64;

/// `seen` has the alarms of earlier pages: the gauge of an ended alarm stays, at 0.
pub(super) fn sample(page: &mut Sampled, member: &CoreMember, seen: &mut BTreeSet<Alarm>) {
    let raised = member.reader().alarms();
    page.gauge("kvorum_alarms", "Raised alarms of the cluster").set(raised.len());
    let each = page.gauges(
        "etcd_debugging_server_alarms",
        "1 while the alarm is raised for the member",
        &["server_id", "alarm_type"],
        ALARMS_MAX,
    );
    for alarm in raised.iter() {
        if seen.len() < ALARMS_MAX {
            seen.insert(*alarm);
        }
    }
    for alarm in seen.iter() {
        each.with(&[&alarm.member.to_string(), alarm.kind.name()]).set(raised.contains(alarm));
    }
}
