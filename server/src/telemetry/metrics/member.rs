//! Gauges and counters for the parts of the member: Raft, state machine, store, watchers and log.

use kvorum_consensus::{ApplyStats, Status};
use kvorum_machine::Counts;
use kvorum_metrics::{Counter, Family, Gauge, Registry};
use kvorum_peer::CoreMember;
use kvorum_watch::Hub;

use crate::config::version::{VERSIONS, reported};
use crate::limits::space::Space;

/// This member's part in the Raft group.
pub(super) struct Raft {
    has_leader: Gauge,
    is_leader: Gauge,
    is_learner: Gauge,
    pub(super) is_clock_skewed: Gauge,
    committed: Gauge,
    applied: Gauge,
    term: Gauge,
    quota_bytes: Gauge,
    id: Family<Gauge>,
    cluster_version: Family<Gauge>,
}

impl Raft {
    pub(super) fn new(registry: &mut Registry) -> Raft {
        let versions = [
            ("etcd_server_version", "The version of etcd whose API is served", VERSIONS.server),
            ("kvorum_version", "The version of kvorum", VERSIONS.kvorum),
        ];
        for (name, help, version) in versions {
            registry.gauges(name, help, &["server_version"], 1).with(&[version]).set(1);
        }
        let cluster_version = registry.gauges(
            "etcd_cluster_version",
            "1 for the version of the cluster",
            &["cluster_version"],
            2,
        );
        Raft {
            cluster_version,
            has_leader: registry.gauge("etcd_server_has_leader", "1 if this member knows a leader"),
            is_leader: registry.gauge("etcd_server_is_leader", "1 if this member is the leader"),
            is_learner: registry.gauge(
                "etcd_server_is_learner",
                "1 if this member is a learner, which has no vote",
            ),
            is_clock_skewed: registry.gauge(
                "kvorum_clock_is_skewed",
                "1 if this member's wall clock is over a minute from the majority's",
            ),
            committed: registry.gauge(
                "etcd_server_proposals_committed_total",
                "The index of the newest entry known to be committed, counted from 1",
            ),
            applied: registry.gauge(
                "etcd_server_proposals_applied_total",
                "The index of the newest applied entry, counted from 1",
            ),
            term: registry.gauge("kvorum_raft_term", "The newest Raft term seen"),
            quota_bytes: registry.gauge(
                "etcd_server_quota_backend_bytes",
                "Quota for keys and history in bytes; 0 if there is none",
            ),
            id: registry.gauges("etcd_server_id", "The member's id; always 1", &["server_id"], 1),
        }
    }

    /// Shows the cluster version. As in etcd it has no patch number, and a former one stays with the value 0.
    pub(super) fn update_version(&self, is_downgrading: bool) {
        let of =
            |is_downgrading| self.cluster_version.with(&[reported(is_downgrading).cluster_minor()]);
        of(false).set(!is_downgrading);
        if is_downgrading || self.cluster_version.len() > 1 {
            of(true).set(is_downgrading);
        }
    }

    pub(super) fn update(&self, status: &Status, space: &Space) {
        let shown = |index: Option<u64>| index.map_or(0, |index| index.saturating_add(1));
        self.has_leader.set(status.leader.is_some());
        self.is_leader.set(status.is_leader);
        self.is_learner.set(status.is_learner);
        self.committed.set(shown(status.committed_index));
        self.applied.set(shown(status.applied_index));
        self.term.set(status.term);
        self.quota_bytes.set(space.quota_bytes().unwrap_or(0));
        self.id.with(&[&format!("{:x}", status.id.0)]).set(1);
    }
}

/// Commands that this member has applied.
pub(super) struct Applied {
    puts: Counter,
    deletes: Counter,
    txns: Counter,
    put_bytes: Gauge,
    granted: Counter,
    revoked: Counter,
    expired: Counter,
    slow: Counter,
    is_installing: Gauge,
}

impl Applied {
    pub(super) fn new(registry: &mut Registry) -> Applied {
        let mut counter = |name, help| registry.counter(name, help);
        Applied {
            puts: counter("etcd_mvcc_put_total", "Puts applied, those in transactions included"),
            deletes: counter(
                "etcd_mvcc_delete_total",
                "Deletions applied, those in transactions and with leases included",
            ),
            txns: counter("etcd_mvcc_txn_total", "Transactions applied"),
            granted: counter("etcd_debugging_lease_granted_total", "Leases granted"),
            revoked: counter("etcd_debugging_lease_revoked_total", "Leases revoked or expired"),
            expired: counter("etcd_debugging_server_lease_expired_total", "Leases expired"),
            slow: counter(
                "etcd_server_slow_apply_total",
                "Entries that took longer than 100 ms to apply",
            ),
            is_installing: registry.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "1 while a snapshot from another member is installed",
            ),
            put_bytes: registry.gauge(
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Bytes of keys and values in all puts applied",
            ),
        }
    }

    pub(super) fn update(&self, counts: Counts, stats: ApplyStats) {
        self.puts.raise_to(counts.puts);
        self.deletes.raise_to(counts.deletes);
        self.txns.raise_to(counts.txns);
        self.put_bytes.set(counts.put_bytes);
        self.granted.raise_to(counts.leases_granted);
        self.revoked.raise_to(counts.leases_revoked);
        self.expired.raise_to(counts.leases_expired);
        self.slow.raise_to(stats.slow_entries);
        self.is_installing.set(stats.is_installing);
    }
}

/// The key-value store.
pub(super) struct Store {
    bytes: Gauge,
    in_use_bytes: Gauge,
    revision: Gauge,
    compact_revision: Gauge,
    keys: Gauge,
    tail_bytes: Gauge,
    blocks: Gauge,
    disk_bytes: Gauge,
    auth_revision: Gauge,
}

impl Store {
    pub(super) fn new(registry: &mut Registry) -> Store {
        Store {
            bytes: registry.gauge(
                "etcd_mvcc_db_total_size_in_bytes",
                "Size of the store in bytes, with the compacted history that a defragmentation drops",
            ),
            in_use_bytes: registry.gauge(
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Size of the live records in bytes",
            ),
            revision: registry
                .gauge("etcd_debugging_mvcc_current_revision", "The newest published revision"),
            compact_revision: registry
                .gauge("etcd_debugging_mvcc_compact_revision", "The last compacted revision"),
            keys: registry.gauge("etcd_debugging_mvcc_keys_total", "Live keys"),
            tail_bytes: registry.gauge(
                "kvorum_store_tail_bytes",
                "Bytes of changes that are not written to the store's files yet",
            ),
            blocks: registry.gauge("kvorum_store_blocks", "Segment files of the store"),
            disk_bytes: registry.gauge("kvorum_store_disk_bytes", "Size of the store's current segment files in bytes"),
            auth_revision: registry.gauge(
                "etcd_debugging_auth_revision",
                "The revision of users, roles and permissions",
            ),
        }
    }

    pub(super) fn update(&self, member: &CoreMember) {
        let store = member.reader().store();
        let sizes = member.reader().sizes();
        self.bytes.set(sizes.stored_bytes);
        self.in_use_bytes.set(sizes.in_use_bytes);
        self.revision.set(store.revision());
        self.compact_revision.set(store.compact_revision());
        self.keys.set(sizes.key_count);
        self.tail_bytes.set(sizes.tail_bytes);
        self.blocks.set(sizes.segment_count);
        self.disk_bytes.set(sizes.disk_bytes);
        self.auth_revision.set(member.reader().auth().rules().revision());
    }
}

/// The watchers of this member's clients.
pub(super) struct Watches {
    streams: Gauge,
    watchers: Gauge,
    slow: Gauge,
    events: Counter,
    states: Family<Gauge>,
    watchers_bytes: Gauge,
    pending_bytes: Gauge,
    lag: Gauge,
}

impl Watches {
    pub(super) fn new(registry: &mut Registry) -> Watches {
        Watches {
            streams: registry.gauge("etcd_debugging_mvcc_watch_stream_total", "Watch streams"),
            watchers: registry.gauge("etcd_debugging_mvcc_watcher_total", "Watchers"),
            slow: registry.gauge(
                "etcd_debugging_mvcc_slow_watcher_total",
                "Watchers that are catching up or blocked",
            ),
            events: registry.counter(
                "etcd_debugging_mvcc_events_total",
                "Events queued for clients, counted for each watcher",
            ),
            states: registry.gauges("kvorum_watchers", "Watchers by state", &["state"], 3),
            watchers_bytes: registry.gauge("kvorum_watchers_bytes", "Memory of watchers in bytes"),
            pending_bytes: registry.gauge(
                "kvorum_watch_pending_bytes",
                "Bytes of events that wait for clients to read",
            ),
            lag: registry.gauge(
                "kvorum_watch_lag_revisions",
                "Published revisions whose events are not sent to watchers yet",
            ),
        }
    }

    pub(super) fn update(&self, hub: &Hub) {
        let stats = hub.figures();
        self.streams.set(stats.streams);
        self.watchers.set(stats.watchers);
        self.slow.set(stats.catching_up + stats.blocked);
        self.events.raise_to(stats.events_delivered);
        let states = [
            ("synced", stats.synced),
            ("catching_up", stats.catching_up),
            ("blocked", stats.blocked),
        ];
        for (state, count) in states {
            self.states.with(&[state]).set(count);
        }
        self.watchers_bytes.set(stats.watchers_bytes);
        self.pending_bytes.set(stats.pending_bytes);
        self.lag.set(stats.lag_revisions);
    }
}

/// The write-ahead log.
pub(super) struct Log {
    batches: Counter,
    records: Counter,
    entries: Counter,
    disk_reads: Counter,
    segments: Gauge,
    live_bytes: Gauge,
    tail_bytes: Gauge,
    queue_bytes: Gauge,
    is_full: Gauge,
}

impl Log {
    pub(super) fn new(registry: &mut Registry) -> Log {
        Log {
            batches: registry.counter(
                "kvorum_wal_batches_total",
                "Batches written to the write-ahead log and synced",
            ),
            records: registry
                .counter("kvorum_wal_records_total", "Records written to the write-ahead log"),
            entries: registry
                .counter("kvorum_wal_entries_total", "Raft entries written to the write-ahead log"),
            disk_reads: registry.counter(
                "kvorum_wal_disk_reads_total",
                "Reads of the write-ahead log that went to the disk",
            ),
            segments: registry
                .gauge("kvorum_wal_segments", "Segments of the write-ahead log that hold records"),
            live_bytes: registry.gauge(
                "kvorum_wal_live_bytes",
                "Bytes of records in the segments of the write-ahead log",
            ),
            tail_bytes: registry
                .gauge("kvorum_wal_tail_bytes", "Bytes of recent Raft entries kept in memory"),
            queue_bytes: registry.gauge(
                "kvorum_wal_queue_bytes",
                "Bytes of records that wait to be written to the write-ahead log",
            ),
            is_full: registry.gauge(
                "kvorum_wal_full",
                "1 if the disk has no space for another segment of the write-ahead log",
            ),
        }
    }

    pub(super) fn update(&self, member: &CoreMember) {
        let stats = member.log_stats();
        self.batches.raise_to(stats.batches);
        self.records.raise_to(stats.records);
        self.entries.raise_to(stats.entries);
        self.disk_reads.raise_to(stats.disk_reads);
        self.segments.set(stats.segment_count);
        self.live_bytes.set(stats.live_bytes);
        self.tail_bytes.set(stats.tail_bytes);
        self.queue_bytes.set(stats.queue_bytes);
        self.is_full.set(stats.is_full);
    }
}
