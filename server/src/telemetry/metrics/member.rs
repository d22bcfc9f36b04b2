//! Gauges and counters for the components of the member: Raft, state machine, store, watchers and log.

use kvorum_peer::CoreMember;
use kvorum_watch::Hub;

use super::sampled::Sampled;
use crate::config::version::{VERSIONS, reported};
use crate::limits::space::Space;
use crate::tasks::scrubber::ScrubStats;

/// The versions of the program and of the cluster.
pub(super) fn versions(page: &mut Sampled, member: &CoreMember) {
    let versions = [
        ("etcd_server_version", "The version of etcd whose API is served", VERSIONS.server),
        ("kvorum_version", "The version of kvorum", VERSIONS.kvorum),
    ];
    for (name, help, version) in versions {
        page.gauges(name, help, &["server_version"], 1).with(&[version]).set(1);
    }
    // As in etcd the cluster version has no patch number, and a former one stays with the value 0.
    let cluster = page.gauges(
        "etcd_cluster_version",
        "1 for the version of the cluster",
        &["cluster_version"],
        2,
    );
    let is_downgrading = member.reader().downgrade().is_some();
    cluster.with(&[reported(false).cluster_minor()]).set(!is_downgrading);
    if is_downgrading || cluster.len() > 1 {
        cluster.with(&[reported(true).cluster_minor()]).set(is_downgrading);
    }
}

/// This member's part in the Raft group.
pub(super) fn raft(page: &mut Sampled, member: &CoreMember, space: &Space) {
    let status = member.status();
    let from_one = |index: Option<u64>| index.map_or(0, |index| index.saturating_add(1));
    page.gauge("etcd_server_has_leader", "1 if this member knows a leader")
        .set(status.leader.is_some());
    page.gauge("etcd_server_is_leader", "1 if this member is the leader").set(status.is_leader);
    page.gauge("etcd_server_is_learner", "1 if this member is a learner, which has no vote")
        .set(status.is_learner);
    page.gauge(
        "kvorum_clock_is_skewed",
        "1 if this member's wall clock is over a minute from the majority's",
    )
    .set(member.is_clock_skewed());
    page.gauge(
        "etcd_server_proposals_committed_total",
        "The index of the newest entry known to be committed, counted from 1",
    )
    .set(from_one(status.committed_index));
    page.gauge(
        "etcd_server_proposals_applied_total",
        "The index of the newest applied entry, counted from 1",
    )
    .set(from_one(status.applied_index));
    page.gauge("kvorum_raft_term", "The newest Raft term seen").set(status.term);
    page.gauge(
        "etcd_server_quota_backend_bytes",
        "Quota for keys and history in bytes; 0 if there is none",
    )
    .set(space.quota_bytes().unwrap_or(0));
    let id = page.gauges("etcd_server_id", "The member's id; always 1", &["server_id"], 1);
    id.with(&[&status.id.to_string()]).set(1);
}

/// Commands that this member has applied.
pub(super) fn applied(page: &mut Sampled, member: &CoreMember) {
    let counts = member.reader().counts();
    let stats = member.apply_stats();
    page.counter("etcd_mvcc_put_total", "Puts applied, those in transactions included")
        .raise_to(counts.puts);
    page.counter(
        "etcd_mvcc_delete_total",
        "Deletions applied, those in transactions and with leases included",
    )
    .raise_to(counts.deletes);
    page.counter("etcd_mvcc_txn_total", "Transactions applied").raise_to(counts.txns);
    page.counter("etcd_debugging_lease_granted_total", "Leases granted")
        .raise_to(counts.leases_granted);
    page.counter("etcd_debugging_lease_revoked_total", "Leases revoked or expired")
        .raise_to(counts.leases_revoked);
    page.counter("etcd_debugging_server_lease_expired_total", "Leases expired")
        .raise_to(counts.leases_expired);
    page.counter("etcd_server_slow_apply_total", "Entries that took longer than 100 ms to apply")
        .raise_to(stats.slow_entries);
    page.gauge(
        "etcd_server_snapshot_apply_in_progress_total",
        "1 while a snapshot from another member is installed",
    )
    .set(stats.is_installing);
    page.gauge(
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        "Bytes of keys and values in all puts applied",
    )
    .set(counts.put_bytes);
}

/// The key-value store.
pub(super) fn store(page: &mut Sampled, member: &CoreMember) {
    let store = member.reader().store();
    let sizes = member.reader().sizes();
    page.gauge(
        "etcd_mvcc_db_total_size_in_bytes",
        "Size of the store in bytes, with the compacted history that a defragmentation drops",
    )
    .set(sizes.stored_bytes);
    page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Size of the live records in bytes")
        .set(sizes.in_use_bytes);
    page.gauge("etcd_debugging_mvcc_current_revision", "The newest published revision")
        .set(store.revision());
    page.gauge("etcd_debugging_mvcc_compact_revision", "The last compacted revision")
        .set(store.compact_revision());
    page.gauge("etcd_debugging_mvcc_keys_total", "Live keys").set(sizes.key_count);
    page.gauge(
        "kvorum_store_tail_bytes",
        "Bytes of changes that are not written to the store's files yet",
    )
    .set(sizes.tail_bytes);
    page.gauge("kvorum_store_blocks", "Segment files of the store").set(sizes.segment_count);
    page.gauge("kvorum_store_disk_bytes", "Size of the store's current segment files in bytes")
        .set(sizes.disk_bytes);
    page.gauge("etcd_debugging_auth_revision", "The revision of users, roles and permissions")
        .set(member.reader().auth().state().revision());
}

/// The watchers of this member's clients.
pub(super) fn watches(page: &mut Sampled, hub: &Hub) {
    let stats = hub.stats();
    page.gauge("etcd_debugging_mvcc_watch_stream_total", "Watch streams").set(stats.streams);
    page.gauge("etcd_debugging_mvcc_watcher_total", "Watchers").set(stats.watchers);
    page.gauge(
        "etcd_debugging_mvcc_slow_watcher_total",
        "Watchers that are catching up or blocked",
    )
    .set(stats.catching_up + stats.blocked);
    page.counter(
        "etcd_debugging_mvcc_events_total",
        "Events queued for clients, counted for each watcher",
    )
    .raise_to(stats.events_delivered);
    let states = page.gauges("kvorum_watchers", "Watchers by state", &["state"], 3);
    states.with(&["synced"]).set(stats.synced);
    states.with(&["catching_up"]).set(stats.catching_up);
    states.with(&["blocked"]).set(stats.blocked);
    page.gauge("kvorum_watchers_bytes", "Memory of watchers in bytes").set(stats.watchers_bytes);
    page.gauge("kvorum_watch_pending_bytes", "Bytes of events that wait for clients to read")
        .set(stats.pending_bytes);
    page.gauge(
        "kvorum_watch_lag_revisions",
        "Published revisions whose events are not sent to watchers yet",
    )
    .set(stats.lag_revisions);
}

/// The write-ahead log.
pub(super) fn log(page: &mut Sampled, member: &CoreMember) {
    let stats = member.log_stats();
    page.counter("kvorum_wal_batches_total", "Batches written to the write-ahead log and synced")
        .raise_to(stats.batches);
    page.counter("kvorum_wal_records_total", "Records written to the write-ahead log")
        .raise_to(stats.records);
    page.counter("kvorum_wal_entries_total", "Raft entries written to the write-ahead log")
        .raise_to(stats.entries);
    page.counter(
        "kvorum_wal_disk_reads_total",
        "Reads of the write-ahead log that went to the disk",
    )
    .raise_to(stats.disk_reads);
    page.gauge("kvorum_wal_segments", "Segments of the write-ahead log that hold records")
        .set(stats.segment_count);
    page.gauge("kvorum_wal_live_bytes", "Bytes of records in the segments of the write-ahead log")
        .set(stats.live_bytes);
    page.gauge("kvorum_wal_tail_bytes", "Bytes of recent Raft entries kept in memory")
        .set(stats.tail_bytes);
    page.gauge(
        "kvorum_wal_queue_bytes",
        "Bytes of records that wait to be written to the write-ahead log",
    )
    .set(stats.queue_bytes);
    page.gauge(
        "kvorum_wal_full",
        "1 if the disk has no space for another segment of the write-ahead log",
    )
    .set(stats.is_full);
}

/// Metrics of corrupt records, and of the scrubber that looks for them.
pub(super) fn corruption(page: &mut Sampled, member: &CoreMember, scrubs: ScrubStats) {
    let counts = member.reader().store().corruption_counts();
    page.gauge(
        "kvorum_store_damaged_records",
        "Corrupt records found since the start or the last snapshot from another member",
    )
    .set(counts.found);
    page.gauge(
        "kvorum_store_mended_records",
        "Corrupt records that were repaired since the start or the last snapshot from another member",
    )
    .set(counts.repaired);
    page.gauge(
        "kvorum_store_unmended_records",
        "Corrupt records that are needed and not repaired, lost ones included",
    )
    .set(counts.unrepaired);
    page.gauge("kvorum_store_lost_records", "Corrupt records of which no member has a copy")
        .set(member.repairs().lost_count());
    page.counter("kvorum_scrub_bytes_total", "Bytes of segments that the scrubber has verified")
        .raise_to(scrubs.checked_bytes);
    page.gauge(
        "kvorum_scrub_last_timestamp_seconds",
        "End of the last pass over all files, in seconds since the Unix epoch; 0 if none is known",
    )
    .set(scrubs.ended_at);
}
