//! Metrics of the other members, as far as this one knows them.

use std::collections::BTreeSet;

use kvorum_peer::{CoreMember, PEERS_MAX};
use kvorum_types::MemberId;

use super::sampled::Sampled;

/// `seen` has the peers of earlier pages: the gauges of a removed peer stay, at 0.
pub(super) fn sample(page: &mut Sampled, member: &CoreMember, seen: &mut BTreeSet<MemberId>) {
    let local = member.status().id;
    let members = member.reader().members();
    let peers: Vec<_> = members.iter().map(|peer| peer.id).filter(|id| *id != local).collect();
    seen.extend(&peers);

    let mut gauges = |name, help| page.gauges(name, help, &["Local", "Remote"], PEERS_MAX);
    let known = gauges("etcd_network_known_peers", "1 if the peer is a member of the cluster");
    let active = gauges("etcd_network_active_peers", "1 if the peer answers this member");
    let reachable = member.reachable();
    for id in seen.iter() {
        let labels = [&*local.to_string(), &id.to_string()];
        known.with(&labels).set(peers.contains(id));
        active.with(&labels).set(peers.contains(id) && reachable.contains(id));
    }

    let is_full = page.gauges(
        "kvorum_disk_full",
        "1 if a disk of the member is full, as far as this one knows",
        &["member"],
        PEERS_MAX,
    );
    let full_disks = member.full_disks();
    for id in seen.iter().chain([&local]) {
        is_full.with(&[&id.to_string()]).set(full_disks.contains(id));
    }
}
