//! Metrics of the other members, as far as this one knows them.

use std::collections::BTreeMap;

use kvorum_metrics::{Family, Gauge, Registry};
use kvorum_peer::{CoreMember, PEERS_MAX};
use kvorum_types::MemberId;
use parking_lot::Mutex;

/// Gauges for known, reachable and full members.
pub(super) struct Peers {
    known: Family<Gauge>,
    active: Family<Gauge>,
    /// Both gauges of every peer ever shown: those of a removed peer stay at 0.
    shown: Mutex<BTreeMap<MemberId, [Gauge; 2]>>,
    full_disks: Family<Gauge>,
}

impl Peers {
    pub(super) fn new(registry: &mut Registry) -> Peers {
        let mut gauges = |name, help| registry.gauges(name, help, &["Local", "Remote"], PEERS_MAX);
        Peers {
            known: gauges("etcd_network_known_peers", "1 if the peer is a member of the cluster"),
            active: gauges("etcd_network_active_peers", "1 if the peer answers this member"),
            shown: Mutex::default(),
            full_disks: registry.gauges(
                "kvorum_disk_full",
                "1 if a disk of the member is full, as far as this one knows",
                &["member"],
                PEERS_MAX,
            ),
        }
    }

    pub(super) fn update(&self, member: &CoreMember) {
        let (local, reachable) = (member.status().id, member.reachable());
        let members = member.reader().members();
        let others: Vec<MemberId> =
            members.iter().map(|member| member.id).filter(|id| *id != local).collect();
        let mut shown = self.shown.lock();
        for id in &others {
            let values = [&*format!("{:x}", local.0), &format!("{:x}", id.0)];
            let resolve = || [self.known.with(&values), self.active.with(&values)];
            shown.entry(*id).or_insert_with(resolve);
        }
        let full = member.full_disks();
        for id in shown.keys().chain([&local]) {
            self.full_disks.with(&[&format!("{:x}", id.0)]).set(full.contains(id));
        }
        for (id, [known, active]) in &*shown {
            known.set(others.contains(id));
            active.set(others.contains(id) && reachable.contains(id));
        }
    }
}
