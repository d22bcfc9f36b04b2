//! The methods and traits of other crates' types that a program reaches through the client, the server and the test kit of 0.3.0.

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
use kvorum_tls as tls;
use kvorum_types::{
    ClusterId, Incarnation, KeyRange, LeaseId, MemberId, Position, RangeEnd, Revision, Usage,
};
use kvorum_wal as wal;
use kvorum_watch as watch;

use super::macros::any;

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
