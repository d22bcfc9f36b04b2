//! Metrics of what the member reports as it happens: applied commands, writes of the store, and its peers.

use std::sync::OnceLock;
use std::time::Duration;

use kvorum_consensus::{Decision, Direction, Observation, SnapshotSaved};
use kvorum_metrics::{Counter, Family, Gauge, Histogram, Registry, doubling};
use kvorum_peer::PEERS_MAX;
use kvorum_proto::entry::CommandKind;
use kvorum_types::MemberId;

/// Maximum number of series of applied commands: each kind, with and without success.
const APPLIED_MAX: usize = 128;

/// Maximum number of series of the autopilot's decisions.
const DECISIONS_MAX: usize = 16;

/// Number of command kinds whose histograms are cached. Others are looked up each time.
const KINDS: usize = 32;

/// The metrics.
pub(crate) struct Observed {
    applied: Family<Histogram>,
    /// Histograms by kind, for failure and success, created when first needed.
    applied_by_kind: [[OnceLock<Histogram>; 2]; KINDS],
    store_writes: Histogram,
    pub(super) manifest_syncs: Histogram,
    snapshot_saves: Histogram,
    snapshot_syncs: Histogram,
    round_trips: Family<Histogram>,
    heartbeats_failed: Counter,
    disconnected: Family<Counter>,
    decisions: Family<Counter>,
    sent: Snapshots,
    received: Snapshots,
}

/// The metrics of snapshot transfers in one direction.
struct Snapshots {
    in_flight: Family<Gauge>,
    succeeded: Family<Counter>,
    failed: Family<Counter>,
    durations: Family<Histogram>,
}

impl Observed {
    pub(super) fn new(registry: &mut Registry) -> Observed {
        Observed {
            applied: registry.histograms(
                "etcd_server_apply_duration_seconds",
                "Duration of applying a command, by kind and success",
                &["version", "op", "success"],
                (&doubling(0.0001, 20), APPLIED_MAX),
            ),
            applied_by_kind: [const { [const { OnceLock::new() }; 2] }; KINDS],
            store_writes: registry.histogram(
                "etcd_disk_backend_commit_duration_seconds",
                "Duration of writing a batch of changes to the store's files",
                &doubling(0.001, 14),
            ),
            manifest_syncs: registry.histogram(
                "etcd_snap_fsync_duration_seconds",
                "Duration of syncs of the manifests of checkpoints",
                &doubling(0.001, 14),
            ),
            snapshot_saves: registry.histogram(
                "etcd_snap_db_save_total_duration_seconds",
                "Duration of receiving and saving a snapshot from another member",
                &doubling(0.1, 10),
            ),
            snapshot_syncs: registry.histogram(
                "etcd_snap_db_fsync_duration_seconds",
                "Duration of the last write and sync of a received snapshot",
                &doubling(0.001, 14),
            ),
            round_trips: registry.histograms(
                "etcd_network_peer_round_trip_time_seconds",
                "Round trip of a probe to another member",
                &["To"],
                (&doubling(0.0001, 16), PEERS_MAX),
            ),
            heartbeats_failed: registry.counter(
                "etcd_server_heartbeat_send_failures_total",
                "Heartbeats of this leader that no answer followed within the heartbeat interval",
            ),
            disconnected: registry.counters(
                "etcd_network_disconnected_peers_total",
                "Losses of contact with the peer",
                &["Local", "Remote"],
                PEERS_MAX,
            ),
            decisions: registry.counters(
                "kvorum_autopilot_decisions_total",
                "Decisions of this member's autopilot, by kind",
                &["decision"],
                DECISIONS_MAX,
            ),
            sent: Snapshots::sent(registry),
            received: Snapshots::received(registry),
        }
    }

    /// Records what the member `own` reports.
    pub(crate) fn record(&self, own: MemberId, observation: Observation) {
        match observation {
            Observation::Applied { kind, is_ok, took } => self.record_applied(kind, is_ok, took),
            Observation::StoreWritten { took } => self.store_writes.observe(took),
            Observation::RoundTrip { peer, took } => {
                self.round_trips(peer).observe(took);
            }
            Observation::HeartbeatFailed { .. } => self.heartbeats_failed.increment(),
            Observation::Disconnected { peer } => {
                self.disconnected.with(&[&own.to_string(), &peer.to_string()]).increment();
            }
            Observation::Decided(decision) => self.decisions.with(&[label(decision)]).increment(),
            Observation::SnapshotBegun { peer, direction } => {
                self.snapshots(direction).in_flight.with(&[&peer.to_string()]).add(1);
            }
            Observation::SnapshotEnded { peer, direction, took } => {
                self.snapshots(direction).record_end(&peer.to_string(), took);
            }
        }
    }

    pub(super) fn record_save(&self, saved: SnapshotSaved) {
        self.snapshot_saves.observe(saved.took);
        self.snapshot_syncs.observe(saved.sync_took);
    }

    pub(crate) fn round_trips(&self, peer: MemberId) -> Histogram {
        self.round_trips.with(&[&peer.to_string()])
    }

    fn record_applied(&self, kind: CommandKind, is_ok: bool, took: Duration) {
        let success = if is_ok { "true" } else { "false" };
        let find = || self.applied.with(&["v3", operation(kind), success]);
        let known = usize::try_from(i32::from(kind)).ok();
        match known.and_then(|kind| self.applied_by_kind.get(kind)) {
            Some(ended) => ended[usize::from(is_ok)].get_or_init(find).observe(took),
            None => find().observe(took),
        }
    }

    fn snapshots(&self, direction: Direction) -> &Snapshots {
        match direction {
            Direction::Sent => &self.sent,
            Direction::Received => &self.received,
        }
    }

    /// Number of lookups that hit the limit on series.
    pub(super) fn overflowed(&self) -> u64 {
        let snapshots = [&self.sent, &self.received].map(|snapshots| {
            snapshots.in_flight.overflowed()
                + snapshots.succeeded.overflowed()
                + snapshots.failed.overflowed()
                + snapshots.durations.overflowed()
        });
        self.applied.overflowed()
            + self.round_trips.overflowed()
            + self.disconnected.overflowed()
            + snapshots.iter().sum::<u64>()
    }
}

impl Snapshots {
    fn sent(registry: &mut Registry) -> Snapshots {
        Snapshots {
            in_flight: registry.gauges(
                "etcd_network_snapshot_send_inflights_total",
                "Snapshots that are being sent to that member",
                &["To"],
                PEERS_MAX,
            ),
            succeeded: registry.counters(
                "etcd_network_snapshot_send_success",
                "Snapshots sent to that member and installed there",
                &["To"],
                PEERS_MAX,
            ),
            failed: registry.counters(
                "etcd_network_snapshot_send_failures",
                "Snapshots that could not be sent to that member",
                &["To"],
                PEERS_MAX,
            ),
            durations: registry.histograms(
                "etcd_network_snapshot_send_total_duration_seconds",
                "Duration of snapshot transfers to that member, with the installation",
                &["To"],
                (&doubling(0.1, 10), PEERS_MAX),
            ),
        }
    }

    fn received(registry: &mut Registry) -> Snapshots {
        Snapshots {
            in_flight: registry.gauges(
                "etcd_network_snapshot_receive_inflights_total",
                "Snapshots that are being received from that member",
                &["From"],
                PEERS_MAX,
            ),
            succeeded: registry.counters(
                "etcd_network_snapshot_receive_success",
                "Snapshots received from that member and installed",
                &["From"],
                PEERS_MAX,
            ),
            failed: registry.counters(
                "etcd_network_snapshot_receive_failures",
                "Snapshots from that member that failed to arrive or to be installed",
                &["From"],
                PEERS_MAX,
            ),
            durations: registry.histograms(
                "etcd_network_snapshot_receive_total_duration_seconds",
                "Duration of snapshot transfers from that member, with the installation",
                &["From"],
                (&doubling(0.1, 10), PEERS_MAX),
            ),
        }
    }

    fn record_end(&self, peer: &str, took: Option<Duration>) {
        self.in_flight.with(&[peer]).add(-1);
        match took {
            Some(took) => {
                self.succeeded.with(&[peer]).increment();
                self.durations.with(&[peer]).observe(took);
            }
            None => self.failed.with(&[peer]).increment(),
        }
    }
}

fn label(decision: Decision) -> &'static str {
    match decision {
        Decision::Bootstrap => "bootstrap",
        Decision::Join => "join",
        Decision::SetAside => "set_aside",
        Decision::Move => "move",
        Decision::Add => "add",
        Decision::Replace => "replace",
        Decision::Promote => "promote",
        Decision::Remove => "remove",
    }
}

/// The name of a command: etcd's, if etcd has the same one.
fn operation(kind: CommandKind) -> &'static str {
    match kind {
        CommandKind::Put => "Put",
        CommandKind::DeleteRange => "DeleteRange",
        CommandKind::Txn => "Txn",
        CommandKind::Compaction => "Compaction",
        CommandKind::LeaseGrant => "LeaseGrant",
        CommandKind::LeaseRevoke => "LeaseRevoke",
        CommandKind::LeaseCheckpoint => "LeaseCheckpoint",
        CommandKind::Alarm => "Alarm",
        CommandKind::MemberAttributes => "ClusterMemberAttrSet",
        CommandKind::Downgrade => "DowngradeInfoSet",
        CommandKind::LeaseExpire => "LeaseExpire",
        CommandKind::MemberAdd => "MemberAdd",
        CommandKind::MemberRemove => "MemberRemove",
        CommandKind::MemberUpdate => "MemberUpdate",
        CommandKind::MemberPromote => "MemberPromote",
        CommandKind::MemberObserve => "MemberObserve",
        // The label is released, so it keeps the older word.
        CommandKind::RaiseClusterVersion => "RaiseLevel",
        CommandKind::Auth => "Auth",
        CommandKind::Quota => "Quota",
        other => other.as_str_name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: MemberId = MemberId(0xa);
    const PEER: MemberId = MemberId(0xb);

    #[test]
    fn each_observation_moves_its_metrics() {
        let mut registry = Registry::new();
        let observed = Observed::new(&mut registry);
        let took = Duration::from_millis(3);
        let (sent, received) = (Direction::Sent, Direction::Received);
        for observation in [
            Observation::Applied { kind: CommandKind::Put, is_ok: true, took },
            Observation::Applied { kind: CommandKind::Put, is_ok: false, took },
            Observation::Applied { kind: CommandKind::LeaseExpire, is_ok: true, took },
            Observation::StoreWritten { took },
            Observation::RoundTrip { peer: PEER, took },
            Observation::HeartbeatFailed { peer: PEER },
            Observation::Disconnected { peer: PEER },
            Observation::SnapshotBegun { peer: PEER, direction: sent },
            Observation::SnapshotBegun { peer: PEER, direction: sent },
            Observation::SnapshotEnded { peer: PEER, direction: sent, took: Some(took) },
            Observation::SnapshotBegun { peer: PEER, direction: received },
            Observation::SnapshotEnded { peer: PEER, direction: received, took: None },
        ] {
            observed.record(OWN, observation);
        }
        let mut page = String::new();
        registry.render(&mut page);
        for line in [
            r#"etcd_server_apply_duration_seconds_count{op="Put",success="true",version="v3"} 1"#,
            r#"etcd_server_apply_duration_seconds_count{op="Put",success="false",version="v3"} 1"#,
            r#"etcd_server_apply_duration_seconds_count{op="LeaseExpire",success="true",version="v3"} 1"#,
            "etcd_disk_backend_commit_duration_seconds_count 1",
            r#"etcd_network_peer_round_trip_time_seconds_sum{To="b"} 0.003"#,
            "etcd_server_heartbeat_send_failures_total 1",
            r#"etcd_network_disconnected_peers_total{Local="a",Remote="b"} 1"#,
            r#"etcd_network_snapshot_send_inflights_total{To="b"} 1"#,
            r#"etcd_network_snapshot_send_success{To="b"} 1"#,
            r#"etcd_network_snapshot_send_total_duration_seconds_count{To="b"} 1"#,
            r#"etcd_network_snapshot_receive_inflights_total{From="b"} 0"#,
            r#"etcd_network_snapshot_receive_failures{From="b"} 1"#,
        ] {
            assert!(page.lines().any(|found| found == line), "{line} is not on the page:\n{page}");
        }
        assert_eq!(observed.overflowed(), 0);
    }
}
