//! Tables of command lines and environments with the expected configuration.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::model::logs::{LogLevel, LogOptions};
use crate::config::*;

pub(crate) type Environment<'a> = &'a [(&'a str, &'a str)];

pub(crate) fn run(line: &str, environment: Environment<'_>) -> Result<Request, RequestError> {
    let variables = environment.iter().map(|(name, value)| (name.into(), value.into()));
    read(line.split_whitespace().map(OsString::from), variables)
}

pub(crate) fn serve(line: &str, environment: Environment<'_>) -> MemberConfig {
    match run(line, environment).unwrap().command {
        Command::Serve(options) => options.0,
        other => panic!("{line}: {other:?}"),
    }
}

pub(crate) fn refusal(line: &str, environment: Environment<'_>) -> String {
    run(line, environment).unwrap_err().to_string()
}

fn texts(urls: &[ServerUrl]) -> Vec<&str> {
    urls.iter().map(ServerUrl::as_str).collect()
}

#[test]
fn without_flags_a_member_has_etcds_defaults() {
    let config = serve("", &[]);
    assert_eq!(config.name, "default");
    assert_eq!(config.storage.data_dir, PathBuf::from("default.kvorum"));
    assert_eq!(config.storage.wal_dir, None);
    assert_eq!(texts(&config.network.listen_client_urls), ["http://localhost:2379"]);
    assert_eq!(texts(&config.network.advertise_client_urls), ["http://localhost:2379"]);
    assert_eq!(texts(&config.network.listen_peer_urls), ["http://localhost:2380"]);
    assert_eq!(texts(&config.network.initial_advertise_peer_urls), ["http://localhost:2380"]);
    assert_eq!(config.bootstrap.initial_cluster.to_string(), "default=http://localhost:2380");
    assert_eq!(config.bootstrap.initial_cluster_state, ClusterState::New);
    assert_eq!(config.bootstrap.initial_cluster_token, "etcd-cluster");
    assert_eq!(config.raft.heartbeat_interval, Duration::from_millis(100));
    assert_eq!(config.raft.election_timeout, Duration::from_secs(1));
    assert_eq!(config.raft.snapshot_catchup_entries, 5000);
    assert_eq!(config.raft.membership, MembershipPolicy::default());
    assert!(config.raft.pre_vote);
    assert_eq!(config.clients.limits, Limits::default());
    assert_eq!(config.clients.limits.max_request_bytes, 1_572_864);
    assert_eq!(
        config.telemetry.log.options,
        LogOptions { level: LogLevel::Info, format: LogFormat::Json }
    );
    assert!(!config.storage.unsafe_no_fsync);
    config.check_bootstrap().unwrap();
}

#[test]
fn values_reach_their_fields() {
    let config = serve(
        "--name b --data-dir /d --wal-dir /w --listen-client-urls http://127.0.0.1:1,unix:///s \
         --advertise-client-urls http://h:1 --listen-peer-urls http://[::1]:2 \
         --initial-advertise-peer-urls http://h:3,http://h:2 \
         --initial-cluster a=http://g:2,b=http://h:3,b=http://h:2 --initial-cluster-state existing \
         --initial-cluster-token t --heartbeat-interval 10 --election-timeout 50 \
         --snapshot-catchup-entries 7 --max-request-bytes 8 --max-txn-ops 9 \
         --max-concurrent-streams 10 --log-level DEBUG --log-format console",
        &[],
    );
    assert_eq!(config.storage.data_dir, PathBuf::from("/d"));
    assert_eq!(config.storage.wal_dir, Some(PathBuf::from("/w")));
    assert_eq!(texts(&config.network.listen_client_urls), ["http://127.0.0.1:1", "unix:///s"]);
    assert_eq!(texts(&config.network.initial_advertise_peer_urls), ["http://h:2", "http://h:3"]);
    let cluster = "a=http://g:2,b=http://h:2,b=http://h:3";
    assert_eq!(config.bootstrap.initial_cluster.to_string(), cluster);
    assert_eq!(config.bootstrap.initial_cluster_state, ClusterState::Existing);
    assert_eq!(config.bootstrap.initial_cluster_token, "t");
    assert_eq!(config.raft.heartbeat_interval, Duration::from_millis(10));
    assert_eq!(config.raft.election_timeout, Duration::from_millis(50));
    assert_eq!(config.raft.snapshot_catchup_entries, 7);
    let limits = Limits {
        max_request_bytes: 8,
        max_txn_ops: 9,
        max_concurrent_streams: 10,
        ..Limits::default()
    };
    assert_eq!(config.clients.limits, limits);
    assert_eq!(
        config.telemetry.log.options,
        LogOptions { level: LogLevel::Debug, format: LogFormat::Console }
    );
}

#[test]
fn flags_turn_on_corruption_checks() {
    let checks = |line: &str| serve(line, &[]).maintenance.corruption_checks;
    assert_eq!(checks(""), CorruptionChecks::default());
    assert_eq!(checks("--corrupt-check-time 0s --compact-hash-check-time 5s"), checks(""));
    let all = "--corrupt-check-time 1h --compact-hash-check-enabled --compact-hash-check-time 5s \
               --initial-corrupt-check";
    let expected = CorruptionChecks {
        interval: Some(Duration::from_secs(3600)),
        compaction_interval: Some(Duration::from_secs(5)),
        at_start: true,
    };
    assert_eq!(checks(all), expected);
    assert_eq!(checks(&all.replace("--", "--experimental-")), expected);
    let enabled = checks("--experimental-compact-hash-check-enabled");
    assert_eq!(enabled.compaction_interval, Some(Duration::from_secs(60)));
}

#[test]
fn flags_set_the_compaction_steps() {
    let steps = |line: &str| {
        let config = serve(line, &[]);
        (config.maintenance.compaction_batch_limit, config.maintenance.compaction_sleep_interval)
    };
    assert_eq!(steps(""), (4096, Duration::ZERO));
    assert_eq!(steps("--compaction-batch-limit 0"), (4096, Duration::ZERO));
    let set = "--compaction-batch-limit 100 --compaction-sleep-interval 20ms";
    assert_eq!(steps(set), (100, Duration::from_millis(20)));
    assert_eq!(steps(&set.replace("--", "--experimental-")), (100, Duration::from_millis(20)));
}

#[test]
fn flags_set_the_membership_rules() {
    let line = "--strict-reconfig-check=false --max-learners 3 --auto-promote --pre-vote=false";
    let config = serve(line, &[]);
    let policy =
        MembershipPolicy { strict_reconfig_check: false, max_learners: 3, auto_promote: true };
    assert_eq!((config.raft.membership, config.raft.pre_vote), (policy, false));
    let learners = |line: &str| serve(line, &[]).raft.membership.max_learners;
    assert_eq!(learners("--experimental-max-learners=2"), 2);
    assert_eq!(learners("--max-learners=2 --experimental-max-learners=2"), 2);
    assert_eq!(
        refusal("--max-learners 2 --experimental-max-learners 3", &[]),
        "--max-learners=2 and --experimental-max-learners=3 differ: set only one of them"
    );
}

#[test]
fn flags_set_the_lease_checkpoint_interval() {
    let interval = |line| serve(line, &[]).raft.lease_checkpoint_interval.as_secs();
    assert_eq!(interval(""), 300);
    assert_eq!(interval("--lease-checkpoint-interval 0"), 300);
    assert_eq!(interval("--lease-checkpoint-interval 1m30s"), 90);
    assert_eq!(interval("--lease-checkpoint-interval 10ms"), 1);
    let warnings = run("--lease-checkpoint-interval 10ms", &[]).unwrap().warnings;
    assert_eq!(warnings, ["--lease-checkpoint-interval[10ms] is too short, 1s is used"]);
}

#[test]
fn sizes_and_durations_take_units() {
    for (flag, with_unit, plain) in [
        ("quota-backend-bytes", "8GiB", "8589934592"),
        ("max-request-bytes", "1.5MB", "1_500_000"),
        ("peer-append-compression-bytes", "27B", "0x1B"),
        ("memory-hard-limit", "2Gi", "2147483648"),
        ("heap-thread-cache-bytes", "4Ki", "4096"),
        ("auto-compaction-retention", "7d", "168"),
        ("corrupt-check-time", "1d12h", "36h"),
        ("election-timeout", "2s", "2000"),
        ("auth-token-ttl", "1d", "86400"),
    ] {
        let parsed = |value| format!("{:?}", serve(&format!("--{flag}={value}"), &[]));
        assert_eq!(parsed(with_unit), parsed(plain), "{flag}");
    }
    let same = [("ETCD_QUOTA_BACKEND_BYTES", "1024"), ("ETCD_ELECTION_TIMEOUT", "2000")];
    assert!(run("--quota-backend-bytes=1Ki --election-timeout=2s", &same).is_ok());
    assert!(refusal("--heartbeat-interval=500us", &[]).ends_with("a multiple of 1ms"));
}

#[test]
fn the_quota_is_etcds_unless_it_is_set() {
    let quota = |line: &str| serve(line, &[]).storage.quota_backend_bytes;
    assert_eq!(quota(""), Some(2_147_483_648));
    assert_eq!(quota("--quota-backend-bytes 0"), Some(2_147_483_648));
    assert_eq!(quota("--quota-backend-bytes 5000"), Some(5000));
    assert_eq!(quota("--quota-backend-bytes=-1"), None);
    let refused = refusal("--quota-backend-bytes 1.5", &[]);
    assert!(refused.contains("it must be a size"), "{refused}");
    assert!(serve("--auto-disarm", &[]).storage.auto_disarm);
}

#[test]
fn history_is_retained_by_age_or_by_count() {
    let retention = |line: &str| serve(line, &[]).maintenance.auto_compaction;
    let hours = |count: u64| AutoCompaction::Periodic(Duration::from_secs(count * 60 * 60));
    assert_eq!(retention(""), AutoCompaction::Off);
    assert_eq!(retention("--auto-compaction-retention 0"), AutoCompaction::Off);
    assert_eq!(retention("--auto-compaction-retention 0s"), AutoCompaction::Off);
    assert_eq!(retention("--auto-compaction-retention 8"), hours(8));
    assert_eq!(
        retention("--auto-compaction-retention 30m --auto-compaction-mode periodic"),
        AutoCompaction::Periodic(Duration::from_secs(30 * 60))
    );
    let revisions = "--auto-compaction-mode revision --auto-compaction-retention";
    assert_eq!(retention(&format!("{revisions} 1000")), AutoCompaction::Revisions(1000));
    assert_eq!(retention(&format!("{revisions} 0")), AutoCompaction::Off);
    for (line, reason) in [
        (&*format!("{revisions} many"), "it must be a whole number"),
        (&*format!("{revisions} -5"), "it must be a whole number"),
        ("--auto-compaction-retention -1", "it must be a time such as 10m or 100ms"),
        ("--auto-compaction-retention 10ms", "it must be at least 1s"),
        ("--auto-compaction-retention 99999999999999999", "it must be a time such as 10m or 100ms"),
        ("--auto-compaction-mode never", "it must be one of periodic, revision"),
    ] {
        assert!(refusal(line, &[]).ends_with(reason), "{line}");
    }
}

#[test]
fn the_shortest_ttl_is_one_and_a_half_election_timeouts_as_etcd_counts_them() {
    let ttl = |line| serve(line, &[]).raft.lease_ttl_min();
    assert_eq!(ttl(""), 2);
    assert_eq!(ttl("--heartbeat-interval 50 --election-timeout 500"), 1);
    // Three halves of 5 heartbeats are rounded down to 7 heartbeats.
    assert_eq!(ttl("--heartbeat-interval 300 --election-timeout 1500"), 3);
    assert_eq!(ttl("--heartbeat-interval 10 --election-timeout 50000"), 75);
}

#[test]
fn the_interval_of_progress_notifications_has_two_names_and_a_minimum() {
    let interval =
        |line, environment| serve(line, environment).clients.watch_progress_notify_interval;
    let cases: [(&str, Environment<'_>, u64); 8] = [
        ("", &[], 600_000),
        ("--watch-progress-notify-interval 1m30s", &[], 90_000),
        ("--experimental-watch-progress-notify-interval=2s", &[], 2_000),
        ("", &[("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "3s")], 3_000),
        ("", &[("KVORUM_WATCH_PROGRESS_NOTIFY_INTERVAL", "100ms")], 100),
        (
            "--watch-progress-notify-interval 1m --experimental-watch-progress-notify-interval 60s",
            &[("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "0h1m")],
            60_000,
        ),
        ("--watch-progress-notify-interval 0", &[], 600_000),
        ("--watch-progress-notify-interval 99ms", &[], 100),
    ];
    for (line, environment, expected) in cases {
        assert_eq!(interval(line, environment), Duration::from_millis(expected), "{line}");
    }
    let warnings = run("--experimental-watch-progress-notify-interval 1ms", &[]).unwrap().warnings;
    assert_eq!(warnings, ["--watch-progress-notify-interval[1ms] is too short, 100ms is used"]);
    assert_eq!(
        refusal(
            "--experimental-watch-progress-notify-interval 1s",
            &[("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "2s")]
        ),
        "ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL=2s and \
         --experimental-watch-progress-notify-interval=1s differ: set only one of them"
    );
}

#[test]
fn flags_set_pings_slow_requests_and_ports() {
    let defaults = serve("", &[]);
    assert_eq!(defaults.network.keep_alive, KeepAlive::default());
    assert_eq!(defaults.telemetry.slow_requests, SlowRequests::default());
    assert!(!defaults.network.reuse_port);
    assert_eq!(defaults.resources.busy_poll, None);
    let line = "--grpc-keepalive-min-time 1s --grpc-keepalive-interval 1m --grpc-keepalive-timeout 2s \
                --socket-reuse-port --warning-apply-duration 1ms \
                --experimental-warning-unary-request-duration 2ms";
    let set = serve(line, &[]);
    let seconds = Duration::from_secs;
    assert_eq!(set.network.keep_alive.client_interval_min, seconds(1));
    assert_eq!(set.network.keep_alive.pings, Some((seconds(60), seconds(2))));
    assert_eq!(serve("--grpc-keepalive-interval 0", &[]).network.keep_alive.pings, None);
    assert_eq!(serve("--grpc-keepalive-timeout 0s", &[]).network.keep_alive.pings, None);
    assert!(set.network.reuse_port);
    let slow = set.telemetry.slow_requests;
    assert_eq!((slow.apply, slow.call), (Duration::from_millis(1), Duration::from_millis(2)));
    assert_eq!(serve("--warning-unary-request-duration 0", &[]), defaults);
    assert_eq!(serve("--busy-poll=false", &[]).resources.busy_poll, Some(false));
}

#[test]
fn initial_members_are_listed_or_discovered() {
    let line = "--discovery-srv example.org --discovery-srv-name a";
    let found = serve(line, &[]).bootstrap.discovery.unwrap();
    assert_eq!((found.domain.as_str(), found.name.as_str()), ("example.org", "a"));
    let both = format!("{line} --initial-cluster default=http://localhost:2380");
    assert!(refusal(&both, &[]).starts_with("multiple discovery or bootstrap flags are set"));
}

#[test]
fn flags_set_the_outputs_of_the_log() {
    let unset = serve("--logger=", &[]);
    assert_eq!(unset.telemetry.log, LogConfig::default());
    assert!(!unset.resources.lock_memory);
    let set = serve(
        "--log-outputs default,stdout,/log,stderr,systemd/journal --logger zap --memory-mlock \
         --enable-log-rotation --log-rotation-config-json {\"maxsize\":1,\"MaxAge\":2,\"compress\":true}",
        &[],
    );
    let file = LogOutput::File("/log".into());
    let outputs = [LogOutput::Stderr, LogOutput::Stdout, file, LogOutput::Journal];
    assert_eq!(set.telemetry.log.outputs, outputs);
    assert!(set.telemetry.log.is_as_etcd && set.resources.lock_memory);
    let rotation = Rotation {
        bytes_max: 1 << 20,
        age_max: Some(Duration::from_secs(2 * 24 * 60 * 60)),
        compress: true,
        ..Rotation::default()
    };
    assert_eq!(set.telemetry.log.rotation, Some(rotation));
    for (line, words) in [
        ("--enable-log-rotation", "has 0"),
        ("--enable-log-rotation --log-outputs /a,/b", "has 2"),
        ("--enable-log-rotation --log-output /a --log-rotation-config-json {", "improperly"),
        (
            "--enable-log-rotation --log-output /a --log-rotation-config-json {\"maxage\":true}",
            "maxage=true; it may have maxsize",
        ),
        ("--logger=logrus", "it must be one of zap"),
        ("--log-output a --log-outputs b", "differ"),
    ] {
        let found = refusal(line, &[]);
        assert!(found.contains(words), "{line}: {found}");
    }
    assert_eq!(serve("--debug", &[]).telemetry.log.options.level, LogLevel::Debug);
}
