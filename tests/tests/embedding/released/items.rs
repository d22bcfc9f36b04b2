//! The types of other crates that a program reaches through the client, the server and the test kit of 0.3.0.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth as auth;
use kvorum_consensus as consensus;
use kvorum_disk as disk;
use kvorum_heap as heap;
use kvorum_lease as lease;
use kvorum_machine as machine;
use kvorum_metrics as metrics;
use kvorum_mvcc as mvcc;
use kvorum_peer as peer;
use kvorum_pool as pool;
use kvorum_proto as proto;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tls as tls;
use kvorum_types::{
    ClusterId, Incarnation, KeyRange, LeaseId, MemberId, Position, RangeEnd, Revision, Usage,
};
use kvorum_wal as wal;
use kvorum_watch as watch;

use super::macros::any;

enums! {
    RangeEnd { Point, Unbounded, Before(Bytes) }
    auth::Access { Read, Write, ReadWrite }
    auth::AuthError {
        NoRootUser, NoRootRole, UserExists, NoUserName, UnknownUser, RoleExists, NoRoleName, UnknownRole,
        RoleNotGranted, PermissionNotGranted, InvalidManagement, PermissionDenied, OldRevision, TooLarge,
    }
    auth::Change {
        Enable, Disable, AddUser { name: String, password: Option<auth::Secret> }, DeleteUser { name: String },
        ChangePassword { name: String, password: auth::Secret }, GrantRole { user: String, role: String },
        RevokeRole { user: String, role: String }, AddRole { name: String }, DeleteRole { name: String },
        GrantPermission { role: String, permission: auth::Permission },
        RevokePermission { role: String, key: Bytes, range_end: Bytes }, SetTokenKey { key: auth::Secret },
    }
    auth::DecodeError {
        Malformed(prost::DecodeError), UnknownFormatVersion { found: u32 }, UnknownAccess { found: i32 },
    }
    consensus::BackupError {
        TooManyRequests, NoRoom { needed: u64, left: u64, available: u64 }, Aborted,
        TooSlow { rate: consensus::MinRate }, NoIncrement(machine::IncrementError), Damaged(consensus::RepairError),
        Rewriting, Failed(Arc<machine::CheckpointError>), Stopped,
    }
    consensus::BackupFormat { Kvorum, Etcd }
    consensus::Decision { Bootstrap, Join, SetAside, Move, Add, Replace, Promote, Remove }
    consensus::Direction { Sent, Received }
    consensus::FatalError {
        Log(Arc<io::Error>), Machine(Arc<machine::FatalError>), Store(Arc<mvcc::StoreError>),
        Checkpoint(Arc<machine::CheckpointError>), Engine(String), Panicked { worker: &'static str },
        Hung { worker: &'static str, time: Duration }, LogLost { peer: MemberId },
        Outdated { id: MemberId, peer: MemberId, what: String }, NotAdmitted, NotAlone { members: String }, Removed,
    }
    consensus::Lane { Append, Control, Forward, Snapshot, Hash }
    consensus::LeaseError { TooManyRequests, NoLeader, Timeout, Stopped }
    consensus::MemberChange {
        Add { id: MemberId, peer_urls: Vec<String>, is_learner: bool }, Remove { id: MemberId },
        Update { id: MemberId, peer_urls: Vec<String> }, Promote { id: MemberId },
    }
    consensus::MemberChangeError { NotEnoughStarted, Unhealthy, LearnerNotReady, Propose(consensus::ProposeError) }
    consensus::Observation {
        Applied { kind: proto::entry::CommandKind, is_ok: bool, took: Duration }, StoreWritten { took: Duration },
        RoundTrip { peer: MemberId, took: Duration }, HeartbeatFailed { peer: MemberId },
        Disconnected { peer: MemberId }, Decided(consensus::Decision),
        SnapshotBegun { peer: MemberId, direction: consensus::Direction },
        SnapshotEnded { peer: MemberId, direction: consensus::Direction, took: Option<Duration> },
    }
    consensus::ProposeError {
        TooManyRequests, NoSpace, NoMemory,
        MemberTooOld { member: MemberId, name: String, first_version: &'static str },
        MemberSilent { member: MemberId, name: String }, Timeout, TimeoutLeaderFailed, TimeoutConnectionLost,
        LeaderChanged, NotLeader, Stopped, Command(machine::CommandError),
    }
    consensus::ReadBarrierError { TooManyRequests, Timeout, TimeoutApplying, Stopped }
    consensus::RepairError { Lost(mvcc::MissingRecord), Timeout { revision: Revision }, Stopped }
    consensus::Sender { Nobody, Member, User { name: Arc<str>, auth_revision: u64 } }
    consensus::StartError {
        Log(wal::OpenError), Machine(machine::OpenError), Fatal(consensus::FatalError), NoSnapshot(String),
        Settings(&'static str), Engine(String), Removed,
    }
    consensus::TransferError { NotLeader, BadTransferee, Timeout, Stopped }
    disk::LockError { Held { path: PathBuf }, Io { path: PathBuf, source: io::Error } }
    disk::OpKind { Open, Create, Read, Write, Allocate, Truncate, Sync, SyncDir, CreateDir, Rename, Remove, Look, Lock }
    disk::OpenMode { Read, Write, Create, Replace }
    heap::ChangeError {
        Decay { name: &'static str, value: i64 }, NoArena { arena: u32, arenas: Vec<u32> }, NothingOfArena, NoProfiler,
        Undone(_), HalfUndone { failed: _, left: String },
    }
    heap::HeapError { Change(heap::ChangeError), Allocator(_) }
    heap::Policy { Balanced, Latency, Compact }
    heap::ProfileError { Format, Line { line: usize, text: String } }
    heap::SettingsError {
        Foreign, Version(u32), Damaged, Line { line: usize, text: String }, Change(heap::ChangeError),
        Startup(heap::StartupError), Policy(heap::UnknownPolicy),
    }
    heap::StartupError { Arenas(u32), ThreadCache(u64) }
    heap::Target { All, Arena(u32) }
    lease::chunk::ChunkError {
        Length { bytes: usize }, UnknownFormatVersion { found: u8 }, Place { found: u8 }, Lease { id: LeaseId },
    }
    machine::AlarmKind { NoSpace, Corrupt }
    machine::BaseError { Header(machine::HeaderError), State(machine::StateError) }
    machine::CheckpointError {
        Io { path: PathBuf, source: io::Error }, Corrupt { path: PathBuf, offset: u64, what: &'static str },
        UnknownFormatVersion { path: PathBuf, found: u32 }, Increment { path: PathBuf },
        Leases { path: PathBuf, source: lease::chunk::ChunkError }, Auth { path: PathBuf, source: auth::DecodeError },
        State { path: PathBuf, source: machine::StateError }, Store { path: PathBuf, source: mvcc::FileError },
        UnknownLease { path: PathBuf, lease: LeaseId }, Replaced,
        RevisionTooHigh { path: PathBuf, revision: i64, bump_revision: u64 },
        Initial(Box<dyn Error + Send + Sync>), View(mvcc::ReadError),
    }
    machine::CommandError {
        Compacted, FutureRevision, KeyNotFound, LeaseNotFound, LeaseExists, LeaseTtlTooLarge, MemberNotFound,
        MemberExists, PeerUrlExists, TooManyLearners, MemberNotLearner, LastVoter, DowngradeInProcess, NoDowngrade,
        TooManyAlarms, NoSpace, QuotaExceeded(Box<machine::quota::Excess>), QuotaNotFound, TooManyQuotas, Corrupt,
        Auth(auth::AuthError), Malformed, Invalid(machine::RequestError),
    }
    machine::FatalError {
        Store(mvcc::ReadError), RecordLost { position: Position, record: mvcc::MissingRecord },
        Range(machine::RangeError), OutOfOrder { expected: u64, found: Position },
        MalformedEntry { position: Position, source: prost::DecodeError },
        UnknownCommand { position: Position, kind: i32 },
        UnknownFormatVersion { position: Position, what: &'static str, found: u32, known: u32 },
        UnknownLevel { position: Position, level: u32, first_version: String }, Stopped,
    }
    machine::HeaderError { Malformed, UnknownFormatVersion { found: u32 } }
    machine::IncrementError {
        Unnamed, OtherCluster { theirs: ClusterId, ours: ClusterId }, OtherHistory, Ahead { theirs: i64, ours: i64 },
        DeletionsDropped { theirs: i64, known_after: i64 },
    }
    machine::OpenError {
        NeedsSnapshot { purged: u64, refused: Vec<machine::RejectedState> },
        NoSpaceToConvert { dir: PathBuf, needed_bytes: u64, available_bytes: u64 },
        NoSpaceForOldLayout { dir: PathBuf, needed_bytes: u64, available_bytes: u64 },
        Checkpoint(machine::CheckpointError),
    }
    machine::RangeError { Compacted, FutureRevision, Invalid(machine::RequestError), Store(mvcc::ReadError) }
    machine::Reply {
        Put(proto::wire::PutResponse), DeleteRange(proto::wire::DeleteRangeResponse), Txn(proto::wire::TxnResponse),
        Compaction(pb::CompactionResponse), LeaseGrant(pb::LeaseGrantResponse), LeaseRevoke(pb::LeaseRevokeResponse),
        LeaseExpire, LeaseCheckpoint, MemberAttributes, MembersChanged, Alarm(Vec<machine::Alarm>), Downgrade,
        LevelRaised, Auth, Quota,
    }
    machine::RequestError {
        EmptyKey, OperationUnset, ValueProvided, LeaseProvided, TooManyOps, DuplicateKey, InvalidSortOption,
        StreamSortOrder, StreamRevisionFilter,
    }
    machine::StateError {
        Malformed(prost::DecodeError), UnknownFormatVersion { found: u32 },
        UnknownLevel { level: u32, first_version: String },
    }
    machine::quota::Resource { Keys, Bytes, HistoryBytes }
    metrics::Kind { Counter, Gauge, Histogram, Unknown }
    mvcc::DamageStatus { Inspecting, Missing(mvcc::MissingRecord), Over }
    mvcc::DefragmentationStatus {
        Running { done_bytes: u64, total_bytes: u64 }, Done, NoSpace { needed_bytes: u64, available_bytes: u64 },
    }
    mvcc::FileError {
        Failed { doing: &'static str, source: Arc<io::Error> }, NoSpace { doing: &'static str, source: Arc<io::Error> },
        Corrupt { what: String },
    }
    mvcc::ReadError {
        Compacted, Future { wanted: i64, current: i64 }, MemoryLimit, WouldBlock, Damaged { revision: Revision },
        File(mvcc::FileError),
    }
    mvcc::RestoreError { Invalid { what: String }, File(mvcc::FileError) }
    peer::url::Address { Tcp { host: String, port: u16 }, Unix(PathBuf) }
    peer::url::Scheme { Http, Https, Unix, Unixs }
    peer::url::UrlError { Missing, Scheme(String), HostPort(String), Path(String), Socket(String) }
    tls::Allowed { Any, CommonNames(Vec<String>), Hostnames(Vec<String>) }
    tls::ProtocolError { Version(String), Order, CipherSuite { name: String, known: Vec<String> }, FixedSuites }
    tls::Refreshed { Unchanged, Replaced, Failed(tls::TlsError) }
    tls::TlsError {
        Read { path: PathBuf, source: io::Error }, Write { path: PathBuf, source: io::Error },
        NoCertificate { path: PathBuf }, BadCertificate { path: PathBuf, number: usize }, NoKey { path: PathBuf },
        BadKey { path: PathBuf, reason: String }, OtherKey { certificate: PathBuf, key: PathBuf },
        BadRevocationList { path: PathBuf }, NoSystemRoots, Library(_), Issue(String),
    }
    tls::Version { Tls12, Tls13 }
    wal::OpenError {
        Io { path: PathBuf, source: io::Error },
        WrongIdentity { path: PathBuf, expected_cluster: ClusterId, expected_member: MemberId, found_cluster: ClusterId, found_member: MemberId },
        BadIdentity { path: PathBuf, what: &'static str },
        Corrupt { segment: u64, path: PathBuf, offset: u64, what: String },
        UnknownFormat { path: PathBuf, version: u32 },
    }
}

literals! {
    ClusterId { 0: u64 }
    Incarnation { 0: u64 }
    KeyRange { start: Bytes, end: RangeEnd }
    LeaseId { 0: i64 }
    MemberId { 0: u64 }
    Position { term: u64, index: u64 }
    Revision { main: i64, sub: i64 }
    Usage { key_count: u64, live_bytes: u64, history_bytes: u64 }
    auth::Claim<'static> { user: &'static str, revision: u64 }
    auth::Permission { access: auth::Access, key: Bytes, range_end: Bytes }
    consensus::ApplyFigures { slow_entries: u64, is_installing: bool }
    consensus::BackupRules {
        format: consensus::BackupFormat, since: Option<machine::BackupBase>, left_bytes: u64, rate: consensus::MinRate,
    }
    consensus::Leadership { leader: Option<MemberId>, term: u64 }
    consensus::Milestones {
        sent: Option<Duration>, appended: Option<Duration>, committed: Option<Duration>, applied: Option<Duration>,
    }
    consensus::MinRate { bytes_per_second: u64, window: Duration }
    consensus::Reconfiguration { strict: bool, learners_max: usize }
    consensus::SnapshotTraffic { bytes: u64, sent_bytes: u64 }
    consensus::Status {
        id: MemberId, cluster: ClusterId, incarnation: Incarnation, leader: Option<MemberId>, term: u64,
        last_index: Option<u64>, committed_index: Option<u64>, applied_index: Option<u64>, purged_index: Option<u64>,
        is_leader: bool, is_learner: bool,
    }
    disk::Op { kind: disk::OpKind, path: PathBuf, offset: u64, bytes: u64, failed: bool }
    disk::OpCounts { all: u64, changes: u64, writes: u64, written_bytes: u64, syncs: u64 }
    heap::ArenaReading {
        index: u32, thread_count: u32, small_bytes: u64, large_bytes: u64, active_bytes: u64, dirty_bytes: u64,
        muzzy_bytes: u64, metadata_bytes: u64, resident_bytes: u64, mapped_bytes: u64, retained_bytes: u64,
        dirty_decay_ms: i64, muzzy_decay_ms: i64,
    }
    heap::Change {
        background_threads: Option<bool>, dirty_decay_ms: Option<i64>, muzzy_decay_ms: Option<i64>, arena: Option<u32>,
        profiling: Option<bool>,
    }
    heap::Merged { conf: Option<String>, overridden: Vec<&'static str> }
    heap::Profiling { available: bool, active: bool, sample_bytes: u64 }
    heap::Readings {
        allocated_bytes: u64, active_bytes: u64, metadata_bytes: u64, resident_bytes: u64, mapped_bytes: u64,
        retained_bytes: u64, background_threads: bool, background_thread_count: u64, dirty_decay_ms: i64,
        muzzy_decay_ms: i64, arena_limit: u32, thread_cache_bytes_max: u64, profiling: heap::Profiling,
        arenas: Vec<heap::ArenaReading>,
    }
    heap::Settings {
        policy: Option<heap::Policy>, background_threads: Option<bool>, dirty_decay_ms: Option<i64>,
        muzzy_decay_ms: Option<i64>, profiling: Option<bool>, arenas: Option<u32>, thread_cache_bytes: Option<u64>,
        quiet_purge_ms: Option<u64>, soft_limit_bytes: Option<u64>, hard_limit_bytes: Option<u64>,
    }
    heap::Startup { arenas: Option<u32>, thread_cache_bytes: Option<u64> }
    heap::UnknownPolicy { 0: String }
    lease::Lease { ttl: i64, granted: u64, remaining: i64 }
    machine::Alarm { member: MemberId, kind: machine::AlarmKind }
    machine::Counts {
        puts: u64, put_bytes: u64, deletes: u64, txns: u64, leases_granted: u64, leases_revoked: u64,
        leases_expired: u64,
    }
    machine::DeferredRead { operation: usize, point: mvcc::TxnPoint, request: pb::RangeRequest }
    machine::Member {
        id: MemberId, name: String, peer_urls: Vec<String>, client_urls: Vec<String>, is_learner: bool,
        is_observer: bool,
    }
    machine::NamedBase { digest: machine::BackupDigest, revision: i64 }
    machine::PartialReply { reply: machine::Reply, reads: Option<Box<machine::DeferredReads>> }
    machine::RejectedState { 0: machine::CheckpointError }
    machine::RestoredFrom { cluster: ClusterId, history: u64, index: u64 }
    machine::quota::Excess { prefix: Bytes, resource: machine::quota::Resource, limit: u64, used: u64, needed: u64 }
    machine::quota::Limits { key_count: Option<u64>, live_bytes: Option<u64>, history_bytes: Option<u64> }
    mvcc::Change { revision: Revision, is_tombstone: bool, record: mvcc::Record }
    mvcc::Changes { changes: Vec<mvcc::Change>, next: Option<Revision> }
    mvcc::CompactionGain { revision: i64, bytes: u64 }
    mvcc::DamageCounts { found: u64, mended: u64, unmended: u64 }
    mvcc::HashResult { hash: u32, compact_revision: i64, revision: i64 }
    mvcc::MissingRecord { revision: Revision, key: Bytes }
    mvcc::Options {
        block_bytes: usize, value_block_bytes: usize, block_cache_bytes: usize, batch_bytes: usize,
        tail_bytes_max: usize, view_age_max: Duration, held_bytes_max: u64, tombstone_bytes_min: u64,
        compaction_step_changes: usize, compaction_pause: Duration, maintenance_rest: u32,
    }
    mvcc::Revisions { revision: i64, compact_revision: i64, deletions_after: i64 }
    mvcc::StoreError { 0: mvcc::FileError }
    mvcc::TimeMark { revision: i64, seconds: u64 }
    peer::hostile::PeerStream { caller: Option<String>, messages: Vec<Bytes>, error: Option<String> }
    pool::ClassStats {
        hits: u64, misses: u64, returned: u64, dropped: u64, bytes_held: usize, bytes_held_high_water: usize,
    }
    pool::PoolStats {
        classes: [pool::ClassStats; 12], classless: pool::ClassStats, bytes_held: usize,
        bytes_held_max: usize, bytes_held_high_water: usize,
    }
    tls::Certificate {
        file: PathBuf, subject: String, common_name: Option<String>, dns_names: Vec<String>,
        ip_addresses: Vec<std::net::IpAddr>, not_after: std::time::SystemTime,
    }
    tls::KeyPair { certificate: PathBuf, key: PathBuf }
    tls::Settings {
        certificate: Option<tls::KeyPair>, client_certificate: Option<tls::KeyPair>, trusted_ca: Option<PathBuf>,
        client_auth: bool, revoked: Option<PathBuf>, allowed: tls::Allowed, server_name: Option<String>,
        skip_verification: bool, protocol: tls::Protocol, application_protocols: Vec<String>,
    }
    wal::Options {
        segment_bytes: u64, tail_bytes: usize, idle_tail_bytes: usize, batch_bytes: usize, queue_bytes: usize,
        reserve_bytes: u64, left_bytes: u64, reads_waiting: usize, removal_pause: Duration, reuse_wait: Duration,
    }
    wal::WalStats {
        batches: u64, records: u64, entries: u64, bytes_written: u64, segments_made: u64, segments_reused: u64,
        segments_removed: u64, disk_reads: u64, disk_read_bytes: u64, segment_count: u64, live_bytes: u64,
        tail_entries: u64, tail_bytes: u64, queue_units: u64, queue_bytes: u64, reads_waiting: u64, is_full: bool,
        has_failed: bool,
    }
    watch::HubFigures {
        streams: u64, watchers: u64, synced: u64, catching_up: u64, blocked: u64, watchers_bytes: u64,
        events_delivered: u64, pending_bytes: u64, revision: i64, lag_revisions: u64,
    }
}

fields! {
    consensus::TimeToLive { ttl: i64, granted_ttl: i64 }
    mvcc::KeyUsage<'static> { key: &'static [u8] }
    mvcc::Sizes {
        in_use_bytes: u64, stored_bytes: u64, disk_bytes: u64, key_count: u64, tail_bytes: u64, tail_is_full: bool,
        segment_count: u64,
    }
}

methods! {
    KeyRange {
        point(Bytes) -> This; all() -> This; prefix(Bytes) -> This; from_wire(Bytes, Bytes) -> This;
        contains(&This, &[u8]) -> bool; is_empty(&This) -> bool; overlaps(&This, &This) -> bool;
    }
    Position { new(u64, u64) -> This; }
    Revision { new(i64, i64) -> This; to_bytes(This) -> [u8; 17]; }
    Usage { rank_bytes(&This) -> u64; }
    auth::Access { number(This) -> i32; from_number(i32) -> Option<This>; }
    auth::KeyAccess<'static> {
        is_all(&This) -> bool; check_read(&This, &[u8], &[u8]) -> Result<(), auth::AuthError>;
        check_write(&This, &[u8], &[u8]) -> Result<(), auth::AuthError>;
    }
    auth::Permission { new(auth::Access, Bytes, Bytes) -> This; }
    auth::Rules {
        closed() -> This; is_enabled(&This) -> bool; is_untouched(&This) -> bool; revision(&This) -> u64;
        token_key(&This) -> Option<&auth::Secret>; without_token_key(&This) -> This;
        user(&This, &str) -> Option<&auth::User>; users(&This); role(&This, &str) -> Option<&[auth::Permission]>;
        roles(&This); key_access(&This, auth::Claim<'static>) -> Result<auth::KeyAccess<'static>, auth::AuthError>;
        check_root(&This, &str) -> Result<(), auth::AuthError>;
        apply(&mut This, auth::Change) -> Result<(), auth::AuthError>; encode(&This) -> Bytes;
        decode(&[u8]) -> Result<This, auth::DecodeError>;
    }
    auth::Secret { new(Bytes) -> This; reveal(&This) -> &Bytes; }
    auth::User {
        roles(&This) -> &[Arc<str>]; password(&This) -> Option<&auth::Secret>; since(&This) -> u64;
        has_role(&This, &str) -> bool; is_root(&This) -> bool;
    }
    consensus::Backup {
        revision(&This) -> i64; bytes(&This) -> u64;
        read_at(&This, u64, usize).await -> Result<Bytes, consensus::BackupError>;
    }
    consensus::Lane { to_wire(This) -> proto::peer::Lane; from_wire(proto::peer::Lane) -> Option<This>; }
    peer::CoreMember {
        propose(&This, proto::entry::CommandKind, Bytes).await -> Result<machine::Reply, consensus::ProposeError>;
        propose_for(&This, consensus::Sender, proto::entry::CommandKind, Bytes).await -> Result<machine::Reply, consensus::ProposeError>;
        propose_traced(&This, consensus::Sender, proto::entry::CommandKind, Bytes, Arc<consensus::MilestoneRecorder>).await -> Result<machine::Reply, consensus::ProposeError>;
        propose_deferred(&This, consensus::Sender, proto::entry::CommandKind, Bytes, Option<Arc<consensus::MilestoneRecorder>>).await -> Result<machine::PartialReply, consensus::ProposeError>;
        append(&This, Bytes).await -> Result<(), consensus::ProposeError>;
        append_in_term(&This, u64, Bytes).await -> Result<(), consensus::ProposeError>;
        applied_up_to(&This, u64).await -> Result<(), consensus::ReadBarrierError>;
        judge_forwarded(&This, consensus::ForwardCheck); set_wall_clock(&This, consensus::WallClock);
        is_clock_skewed(&This) -> bool; observe(&This, fn(consensus::Observation));
        read_barrier(&This).await -> Result<(), consensus::ReadBarrierError>;
        caught_up(&This).await -> Result<(), consensus::ReadBarrierError>; has_caught_up(&This) -> bool;
        keep_alive(&This, LeaseId).await -> Result<i64, consensus::LeaseError>;
        keep_alive_now(&This, LeaseId) -> Option<i64>;
        time_to_live(&This, LeaseId).await -> Result<Option<consensus::TimeToLive>, consensus::LeaseError>;
        leases(&This) -> Vec<LeaseId>;
        backup(&This, consensus::BackupRules).await -> Result<consensus::Backup, consensus::BackupError>;
        pin(&This).await -> Result<machine::Pin, consensus::BackupError>;
        backup_of(&This, Option<machine::Pin>, consensus::BackupRules).await -> Result<consensus::Backup, consensus::BackupError>;
        abort_backups(&This) -> bool; give_up_backups(&This) -> bool; is_stopped(&This) -> bool;
        make_room(&This, Option<u64>).await; shorten_log(&This, u64);
        snapshot_traffic(&This) -> consensus::SnapshotTraffic; set_disk_full(&This, bool);
        full_disks(&This) -> BTreeSet<MemberId>; is_refusing_for_room(&This) -> bool;
        request_timeout(&This) -> Duration; reader(&This) -> &machine::MachineReader;
        repairs(&This) -> &consensus::Repairs; verify_manifests(&This).await -> Vec<machine::CheckpointError>;
        log_stats(&This) -> wal::WalStats; apply_figures(&This) -> consensus::ApplyFigures;
        incarnation(&This) -> Incarnation; status(&This) -> consensus::Status; durable_index(&This) -> Option<u64>;
        voters(&This) -> Vec<BTreeSet<MemberId>>; reachable(&This) -> Vec<MemberId>;
        matched(&This, MemberId) -> Option<u64>; held_by(&This, MemberId) -> Option<u64>;
        watch_status(&This) -> tokio::sync::watch::Receiver<consensus::Leadership>;
        leaderless_time(&This) -> Option<Duration>;
        transfer_leadership(&This, Option<MemberId>).await -> Result<(), consensus::TransferError>;
        request_leadership(&This).await; has_seen_log(&This, MemberId).await -> Option<bool>;
        has_recorded_start(&This, MemberId) -> bool; discovery_reply(&This).await -> proto::peer::DiscoverReply;
        answer_newcomer(&This, proto::peer::Newcomer).await -> proto::peer::JoinReply;
        has_removed(&This, MemberId) -> bool; has_vote(&This) -> bool;
        change_members(&This, consensus::MemberChange, consensus::Reconfiguration).await -> Result<Vec<machine::Member>, consensus::MemberChangeError>;
        shutdown(&This).await; fail(&This, consensus::FatalError); fatal(&This);
        serve(&This, consensus::Lane, MemberId, peer::PeerTx, peer::PeerRx).await;
    }
    consensus::MilestoneRecorder { read(&This) -> consensus::Milestones; }
    consensus::RepairWaiter { wait(&mut This, Revision).await -> Result<(), consensus::RepairError>; }
    consensus::Repairs {
        outcome(&This, Revision) -> std::task::Poll<Result<(), mvcc::MissingRecord>>;
        waiter(&This) -> consensus::RepairWaiter; lost_count(&This) -> u64;
    }
    consensus::TimeToLive { keys(&This); }
    consensus::WallClock { new(fn() -> Duration) -> This; unix_seconds(&This) -> u64; }
    disk::FaultyDisk {
        new() -> This; power_loss(&This, u64); power_loss_taking_all(&This);
        fail_nth(&This, Option<disk::OpKind>, u64, io::ErrorKind);
        fail_next_on(&This, &str, disk::OpKind, io::ErrorKind); halt_after(&This, u64); freeze_after(&This, u64);
        lose_nth_write(&This, &str, u64); misdirect_nth_write(&This, &str, u64, u64);
        misdirect_nth_write_to(&This, &str, u64, &Path, u64); take_damage(&This) -> Vec<disk::Op>; clear_faults(&This);
        set_capacity(&This, Option<u64>); flip(&This, &Path, u64, u8) -> io::Result<()>;
        contents(&This, &Path) -> io::Result<Vec<u8>>; set_contents(&This, &Path, &[u8]) -> io::Result<()>;
        fork(&This) -> This; counts(&This) -> disk::OpCounts; list_ops(&This); take_ops(&This) -> Vec<disk::Op>;
        set_hook(&This, fn(&disk::Op)); clear_hook(&This);
    }
    disk::OpKind { changes(This) -> bool; }
    heap::Change { is_empty(&This) -> bool; check(&This) -> Result<(), heap::ChangeError>; }
    heap::Heap {
        of_process() -> Option<This>; readings(&This) -> Result<heap::Readings, heap::HeapError>;
        change(&This, &heap::Change) -> Result<heap::Readings, heap::HeapError>;
        decay(&This) -> Result<(), heap::HeapError>; purge(&This, heap::Target) -> Result<(), heap::HeapError>;
        dump_profile(&This, &Path) -> Result<(), heap::HeapError>;
    }
    heap::Policy { name(This) -> &'static str; change(This) -> heap::Change; purges_under_load(This) -> bool; }
    heap::Readings { purgeable_bytes(&This) -> u64; }
    heap::Settings {
        change(&This) -> heap::Change; startup(&This) -> heap::Startup; overlaid(&This, &This) -> This;
        check(&This) -> Result<(), heap::SettingsError>; encode(&This) -> String;
        decode(&[u8]) -> Result<This, heap::SettingsError>;
    }
    heap::Startup { check(&This) -> Result<(), heap::StartupError>; merge(&This, Option<&str>) -> heap::Merged; }
    lease::LeaseView {
        get(&This, LeaseId) -> Option<lease::Lease>; len(&This) -> usize; is_empty(&This) -> bool;
        key_count(&This) -> usize; keys(&This, LeaseId); iter(&This); iter_from(&This, LeaseId);
    }
    machine::AlarmKind { number(This) -> i32; name(This) -> &'static str; }
    machine::AppliedReader { index(&This) -> Option<u64>; }
    machine::AuthReader {
        is_enabled(&This) -> bool; rules(&This) -> Arc<auth::Rules>; on_change(&This, machine::AuthListener);
    }
    machine::BackupBase {
        parse(&Bytes, &[u8]) -> Result<This, machine::BaseError>; revision(&This) -> i64;
        check(&This, &machine::Pin, ClusterId) -> Result<machine::NamedBase, machine::IncrementError>;
    }
    machine::CheckpointError { is_out_of_space(&This) -> bool; is_damage(&This) -> bool; }
    machine::DeferredReads {
        view(&This) -> &mvcc::View; reads(&This) -> &[machine::DeferredRead];
        complete(&This, &mvcc::View, machine::Reply) -> Result<machine::Reply, machine::RangeError>;
    }
    machine::MachineReader {
        store(&This) -> &mvcc::StoreReader; sizes(&This) -> mvcc::Sizes; in_use_bytes(&This) -> u64;
        auth(&This) -> &machine::AuthReader; applied(&This) -> Option<Position>;
        applied_reader(&This) -> machine::AppliedReader; leases(&This) -> lease::LeaseView;
        counts(&This) -> machine::Counts; members(&This) -> Arc<Vec<machine::Member>>;
        removed(&This) -> Arc<BTreeSet<MemberId>>; alarms(&This) -> Arc<BTreeSet<machine::Alarm>>;
        quotas(&This) -> machine::quota::Quotas; downgrade(&This) -> Option<Arc<str>>; level(&This) -> u32;
    }
    machine::PartialReply { complete(This) -> Result<machine::Reply, machine::RangeError>; }
    machine::Pin {
        position(&This) -> Position; view(&This) -> &mvcc::View; leases(&This) -> &lease::LeaseView;
        auth(&This) -> &Arc<auth::Rules>; quotas(&This) -> machine::quota::Quotas; history(&This) -> u64;
        restored_from(&This) -> Option<machine::RestoredFrom>;
    }
    machine::quota::Limits { iter(&This); to_proto(This, Bytes) -> proto::entry::Quota; }
    machine::quota::Quotas {
        iter(&This); is_empty(&This) -> bool; encode(&This) -> Bytes; decode(&[u8]) -> Result<This, prost::DecodeError>;
    }
    machine::quota::Resource { of(This, &Usage) -> u64; }
    metrics::Counter { increment(&This); add(&This, u64); raise_to(&This, u64); total(&This) -> u64; }
    metrics::Family<metrics::Counter> {
        with(&This, &[&str]) -> metrics::Counter; len(&This) -> usize; is_empty(&This) -> bool;
        overflowed(&This) -> u64;
    }
    metrics::FloatGauge { set(&This, f64); value(&This) -> f64; }
    metrics::Gauge { add(&This, i64); value(&This) -> i64; }
    metrics::Histogram {
        new(&[f64]) -> This; observe(&This, Duration); count(&This) -> u64; sum(&This) -> f64;
        buckets(&This) -> Vec<(f64, u64)>;
    }
    metrics::Registry {
        plain_text(&str) -> String; new() -> This; counter(&mut This, &str, &str) -> metrics::Counter;
        counters(&mut This, &str, &str, &'static [&'static str], usize) -> metrics::Family<metrics::Counter>;
        gauge(&mut This, &str, &str) -> metrics::Gauge;
        gauges(&mut This, &str, &str, &'static [&'static str], usize) -> metrics::Family<metrics::Gauge>;
        float(&mut This, metrics::Kind, &str, &str) -> metrics::FloatGauge;
        histogram(&mut This, &str, &str, &[f64]) -> metrics::Histogram;
        histograms(&mut This, &str, &str, &'static [&'static str], (&[f64], usize)) -> metrics::Family<metrics::Histogram>;
        names(&This); render(&This, &mut String);
    }
    mvcc::Defragmentation { status(&This) -> mvcc::DefragmentationStatus; }
    mvcc::Export {
        files(&This) -> &mvcc::KeptFiles; file_bytes(&This) -> u64; time_marks(&This) -> Vec<mvcc::TimeMark>;
        size(&This) -> (u64, u64); next_block(&mut This) -> Result<Option<Bytes>, mvcc::ReadError>;
    }
    mvcc::FileError { is_out_of_space(&This) -> bool; }
    mvcc::Follower { view_from(&This, i64) -> mvcc::View; pause(&This); resume(&This); }
    mvcc::KeptFiles { is_subset(&This, &This) -> bool; }
    mvcc::KeyUsage<'static> { usage(&This) -> Usage; live(&This) -> Usage; changes(&This); }
    mvcc::Options { segment_bytes(&This) -> u64; }
    mvcc::Record {
        bytes(&This) -> &Bytes; into_bytes(This) -> Bytes; key(&This) -> &[u8]; value(&This) -> &[u8];
        create_revision(&This) -> i64; mod_revision(&This) -> i64; version(&This) -> i64; lease(&This) -> i64;
    }
    mvcc::StoreReader {
        view(&This) -> mvcc::View; follow(&This, mvcc::Wake) -> mvcc::Follower;
        observe_compactions(&This, mvcc::CompactionObserver); revision(&This) -> i64; compact_revision(&This) -> i64;
        is_reclaimed_up_to(&This, i64) -> bool; is_swept(&This, i64) -> bool; hold_changes_after(&This, Option<i64>);
        lacks_room(&This) -> bool; is_filling_up(&This) -> bool; defragment(&This) -> mvcc::Defragmentation;
        defragmentation(&This) -> Option<mvcc::DefragmentationStatus>; hurry_maintenance(&This, bool);
        unpause(&This) -> mvcc::UnpausedMaintenance; is_hurried(&This) -> bool;
        damage_at(&This, Revision) -> mvcc::DamageStatus;
        missing_records(&This, Revision, usize) -> Vec<mvcc::MissingRecord>; mend(&This, Revision, &[u8]) -> bool;
        damage_counts(&This) -> mvcc::DamageCounts; damaged_segment_count(&This) -> usize; retired_bytes(&This) -> u64;
        in_use_bytes(&This) -> u64; sizes(&This) -> mvcc::Sizes;
    }
    mvcc::TimeMark { encode_all(&[This]) -> Vec<u8>; decode_all(&[u8]) -> Option<Vec<This>>; }
    mvcc::View {
        changes(&This, Revision, usize) -> Result<mvcc::Changes, mvcc::ReadError>;
        record_at(&This, Revision) -> Result<Option<mvcc::Record>, mvcc::ReadError>;
        compaction_freeing(&This, u64, i64) -> mvcc::CompactionGain;
        hash(&This, i64) -> Result<mvcc::HashResult, mvcc::ReadError>;
        hash_while(&This, i64, fn() -> bool) -> Result<Option<mvcc::HashResult>, mvcc::ReadError>;
        hash_checksums_while(&This, i64, fn() -> bool) -> Result<Option<mvcc::HashResult>, mvcc::ReadError>;
        time_marks(&This, i64, usize) -> Vec<mvcc::TimeMark>; time_of(&This, i64) -> Option<u64>;
        visit_usage(&This, &KeyRange, fn(mvcc::KeyUsage<'_>) -> std::ops::ControlFlow<()>);
        at_point(&This, mvcc::TxnPoint) -> This; kept(This) -> This; metered(This, Arc<dyn mvcc::Meter>) -> This;
        last_change(&This, &[u8], i64) -> Option<i64>; estimated_bytes(&This, &KeyRange, u64) -> u64;
        estimated_key_bytes(&This, &KeyRange, u64) -> u64; estimated_record_bytes(&This, &[u8], i64) -> u64;
        export(&This) -> mvcc::Export; export_after(&This, i64) -> mvcc::Export; deletions_after(&This) -> i64;
        whole_after(&This) -> i64; revisions(&This) -> mvcc::Revisions;
        kept_changes(&This, Bytes) -> Result<Vec<mvcc::Change>, mvcc::RestoreError>;
    }
    peer::PeerCuts { set(&This, Vec<MemberId>); contains(&This, MemberId) -> bool; wait(&This, MemberId).await; }
    peer::PeerTls { new(Option<Arc<tls::Tls>>, bool) -> This; }
    peer::PeerTransport {
        new(ClusterId, MemberId, pool::BufferPool, peer::Traffic) -> This; with_tls(This, peer::PeerTls) -> This;
        with_local_address(This, Option<std::net::IpAddr>) -> This; with_cuts(This, Option<peer::PeerCuts>) -> This;
        is_foreign(&This) -> bool;
    }
    peer::Traffic { new(&mut metrics::Registry) -> This; overflowed(&This) -> u64; }
    peer::url::ServerUrl {
        http(&str, u16) -> This; https(&str, u16) -> This; scheme(&This) -> peer::url::Scheme;
        address(&This) -> &peer::url::Address; as_str(&This) -> &str; is_tls(&This) -> bool; host(&This) -> &str;
        is_bindable(&This) -> bool; has_host(&This) -> bool; parse_list(&str) -> Result<Vec<This>, peer::url::UrlError>;
        are_same(&[This], &[This]) -> bool;
    }
    pool::Buffer {
        extend_from_slice(&mut This, &[u8]); reserve(&mut This, usize); as_vec(&mut This) -> &mut Vec<u8>;
        clear(&mut This); freeze(This) -> Bytes;
    }
    pool::BufferPool {
        new(usize) -> This; take(&This, usize) -> pool::Buffer; build(&This, usize, fn(&mut Vec<u8>)) -> Bytes;
        stats(&This) -> pool::PoolStats; trim(&This) -> usize;
    }
    pool::PoolStats { total(&This) -> pool::ClassStats; }
    tls::Certificate { days_left(&This, std::time::SystemTime) -> i64; }
    tls::KeyPair { new(PathBuf, PathBuf) -> This; }
    tls::Protocol {
        new(tls::Version, tls::Version, Vec<String>) -> Result<This, tls::ProtocolError>;
        left_out_suites(&This) -> &[String];
    }
    tls::Settings { requires_client_certificate(&This) -> bool; }
    tls::Tls {
        load(tls::Settings) -> Result<This, tls::TlsError>; refresh(&This) -> tls::Refreshed;
        settings(&This) -> &tls::Settings; certificates(&This) -> Vec<tls::Certificate>;
    }
    tls::Version { parse(&str) -> Result<This, tls::ProtocolError>; }
}

traits! {
    [Clone + Debug + Default + Eq + Send] for consensus::Sender, heap::ArenaReading, heap::Readings, machine::Member,
        machine::quota::Quotas, mvcc::Record, peer::hostile::PeerStream, tls::Allowed, tls::Protocol, tls::Settings;
    [Clone + Debug + Default + Send] for auth::Rules, lease::LeaseView, metrics::Counter, metrics::FloatGauge,
        metrics::Gauge, mvcc::KeptFiles, mvcc::Options, peer::PeerCuts, wal::Options;
    [Clone + Debug + Display + Eq + Send] for disk::Op, mvcc::MissingRecord;
    [Clone + Debug + Display + FromStr + Hash + Ord + Send] for peer::url::ServerUrl;
    [Clone + Debug + Eq + Hash + Send] for KeyRange, RangeEnd;
    [Clone + Debug + Eq + Send] for auth::Permission, auth::Secret, consensus::MemberChange, consensus::Status,
        heap::Merged, mvcc::Change, mvcc::DamageStatus, tls::Certificate, tls::KeyPair;
    [Clone + Debug + Hash + Ord + Send] for peer::url::Address;
    [Clone + Debug + PartialEq + Send] for machine::Reply;
    [Clone + Debug + Send] for auth::Change, auth::User, consensus::Repairs, consensus::TimeToLive, heap::Heap,
        machine::AuthReader, machine::DeferredRead, metrics::Family<metrics::Counter>, metrics::Histogram,
        mvcc::Changes, mvcc::Export, mvcc::StoreReader, mvcc::View;
    [Clone + Default + Send] for disk::FaultyDisk;
    [Clone + Eq + Error + Send] for auth::DecodeError, consensus::RepairError, heap::ChangeError, heap::HeapError,
        heap::ProfileError, heap::SettingsError, heap::UnknownPolicy, machine::CommandError, machine::quota::Excess,
        peer::url::UrlError, tls::ProtocolError;
    [Clone + Error + Send] for consensus::BackupError, consensus::FatalError, consensus::MemberChangeError,
        consensus::ProposeError, mvcc::FileError, mvcc::ReadError, mvcc::StoreError;
    [Clone + Send] for peer::CoreMember, consensus::WallClock, machine::MachineReader, machine::Pin, peer::Traffic,
        pool::BufferPool;
    [Copy + Debug + Default + Display + Eq + FromStr + Send] for heap::Policy;
    [Copy + Debug + Default + Display + Hash + Ord + Send] for LeaseId, Position, Revision;
    [Copy + Debug + Default + Eq + Send] for consensus::ApplyFigures, consensus::BackupFormat, consensus::BackupRules,
        consensus::Leadership, consensus::Milestones, consensus::MinRate, consensus::SnapshotTraffic, disk::OpCounts,
        heap::Change, heap::Profiling, heap::Settings, heap::Startup, machine::Counts, machine::quota::Limits,
        mvcc::CompactionGain, mvcc::DamageCounts, mvcc::Revisions, mvcc::Sizes, pool::ClassStats, pool::PoolStats,
        wal::WalStats, watch::HubFigures;
    [Copy + Debug + Default + Hash + Ord + Send] for Incarnation;
    [Copy + Debug + Default + Ord + Send] for Usage;
    [Copy + Debug + Display + Eq + Send] for machine::quota::Resource;
    [Copy + Debug + Eq + Send] for auth::Access, auth::Claim<'static>, consensus::Decision, consensus::Direction,
        consensus::Observation, consensus::Reconfiguration, disk::OpenMode, heap::Target, lease::Lease,
        machine::BackupBase, machine::NamedBase, machine::RestoredFrom, metrics::Kind, mvcc::DefragmentationStatus,
        mvcc::HashResult, mvcc::TimeMark, mvcc::TxnPoint;
    [Copy + Debug + Hash + Ord + Send] for consensus::Lane, disk::OpKind, peer::url::Scheme;
    [Copy + Debug + Ord + Send] for machine::Alarm, machine::AlarmKind, tls::Version;
    [Copy + Debug + Send] for auth::KeyAccess<'static>, mvcc::KeyUsage<'static>;
    [Copy + Default + Hash + Ord + Send] for ClusterId, MemberId;
    [Copy + Eq + Error + Send] for auth::AuthError, consensus::LeaseError, consensus::ReadBarrierError,
        consensus::TransferError, heap::StartupError, lease::chunk::ChunkError, machine::HeaderError,
        machine::IncrementError, machine::RequestError;
    [Debug + Default + Send] for consensus::MilestoneRecorder, metrics::Registry;
    [Debug + Send] for consensus::RepairWaiter, machine::AppliedReader, machine::DeferredReads, machine::PartialReply,
        mvcc::Defragmentation, mvcc::Follower, pool::Buffer, tls::Refreshed;
    [Default + Send] for peer::PeerTls;
    [Error + Send] for consensus::StartError, disk::LockError, machine::BaseError, machine::CheckpointError,
        machine::FatalError, machine::OpenError, machine::RangeError, machine::RejectedState, machine::StateError,
        mvcc::RestoreError, tls::TlsError, wal::OpenError;
    [Send] for consensus::Backup, mvcc::UnpausedMaintenance, peer::PeerRx, peer::PeerTransport, peer::PeerTx, tls::Tls;
}
