//! Metrics of the cluster's alarms.

use std::collections::BTreeMap;

use kvorum_machine::Alarm;
use kvorum_metrics::{Family, Gauge, Registry};
use kvorum_peer::CoreMember;
use parking_lot::Mutex;

/// Maximum number of alarms with their own series. An alarm may name any member id.
const ALARMS_MAX: usize = 64;

/// Gauges for the alarms that stand.
pub(super) struct Alarms {
    count: Gauge,
    each: Family<Gauge>,
    /// The gauge of every alarm ever shown: that of an ended alarm stays at 0.
    shown: Mutex<BTreeMap<Alarm, Gauge>>,
}

impl Alarms {
    pub(super) fn new(registry: &mut Registry) -> Alarms {
        Alarms {
            count: registry.gauge("kvorum_alarms", "Raised alarms of the cluster"),
            each: registry.gauges(
                "etcd_debugging_server_alarms",
                "1 while the alarm is raised for the member",
                &["server_id", "alarm_type"],
                ALARMS_MAX,
            ),
            shown: Mutex::default(),
        }
    }

    pub(super) fn update(&self, member: &CoreMember) {
        let standing = member.reader().alarms();
        self.count.set(standing.len());
        let mut shown = self.shown.lock();
        for alarm in standing.iter() {
            // Beyond the limit alarms share one gauge, and are not remembered.
            if shown.len() < ALARMS_MAX {
                let id = format!("{:x}", alarm.member.0);
                let find = || self.each.with(&[&id, alarm.kind.name()]);
                shown.entry(*alarm).or_insert_with(find);
            }
        }
        for (alarm, gauge) in &*shown {
            gauge.set(standing.contains(alarm));
        }
    }
}
