//! The variants and fields of other crates' types that a program reaches through the client, the server and the test kit of 0.3.0.

use std::error::Error;
use std::io;
use std::path::PathBuf;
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
        Checkpoint(machine::CheckpointError),
    }
    machine::RangeError { Compacted, FutureRevision, Invalid(machine::RequestError), Store(mvcc::ReadError) }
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
