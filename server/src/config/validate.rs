//! Builds a [`Config`] from the settings, by etcd's rules.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_peer::url::ServerUrl;

use super::bootstrap::{InitialCluster, pairs};
use super::error::{BadValue, ConfigError};
use super::flags::{
    COMPACT_HASH_CHECK, COMPACT_HASH_CHECK_ENABLED, COMPACTION_BATCH, COMPACTION_SLEEP,
    CORRUPT_CHECK, DEFAULT_CLIENT_URL, DEFAULT_PEER_URL, INITIAL_CORRUPT_CHECK, LEASE_CHECKPOINT,
    MAX_LEARNERS, SNAPSHOT_CATCHUP, WATCH_PROGRESS,
};
use super::gates;
use super::memory::memory_settings;
use super::model::{
    AUTO_COMPACTION_AGE_MIN, AutoCompaction, ClusterState, Config, CorruptionChecks,
    LEASE_CHECKPOINT_INTERVAL, LEASE_CHECKPOINT_INTERVAL_MIN, Limits, LogFormat, LogLevel,
    LogOptions, MembershipRules, QUOTA_BACKEND_BYTES, WATCH_PROGRESS_INTERVAL,
    WATCH_PROGRESS_INTERVAL_MIN,
};
use super::program::Program;
use super::settings::{Settings, join};
use super::time::parse_time;

const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
const HEARTBEATS_PER_ELECTION_MIN: u64 = 5;
/// Default interval between checks for a new compaction, as in etcd.
const COMPACT_HASH_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Half of a log segment, and of a message between members, so that a request always fits into one.
const MAX_REQUEST_BYTES_MAX: u64 = 32 * 1024 * 1024;

pub(super) fn build(settings: &Settings) -> Result<Config, ConfigError> {
    let name = settings.text("name").unwrap_or("default").to_owned();
    let advertised_peers = urls_or(settings, "initial-advertise-peer-urls", DEFAULT_PEER_URL)?;
    let config = Config {
        data_dir: data_dir(settings, &name),
        wal_dir: settings.text("wal-dir").map(PathBuf::from),
        listen_client_urls: urls_or(settings, "listen-client-urls", DEFAULT_CLIENT_URL)?,
        listen_metrics_urls: settings.urls("listen-metrics-urls")?.unwrap_or_default(),
        advertise_client_urls: advertised_clients(settings)?,
        listen_peer_urls: urls_or(settings, "listen-peer-urls", DEFAULT_PEER_URL)?,
        initial_cluster: initial_cluster(settings, &name, &advertised_peers)?,
        initial_advertise_peer_urls: advertised_peers,
        initial_cluster_state: cluster_state(settings)?,
        initial_cluster_token: settings
            .text("initial-cluster-token")
            .unwrap_or("etcd-cluster")
            .to_owned(),
        force_new_cluster: settings.switch("force-new-cluster")?,
        membership: membership_rules(settings)?,
        pre_vote: settings.switch_or("pre-vote", true)?,
        heartbeat_interval: milliseconds(settings, "heartbeat-interval", 100)?,
        election_timeout: milliseconds(settings, "election-timeout", 1000)?,
        snapshot_catchup_entries: settings.number_of(SNAPSHOT_CATCHUP)?.unwrap_or(5000),
        peer_append_compression_bytes: append_compression(settings)?,
        limits: limits(settings)?,
        watch_progress_notify_interval: watch_progress_interval(settings)?
            .max(WATCH_PROGRESS_INTERVAL_MIN),
        lease_checkpoint_interval: lease_checkpoint_interval(settings)?
            .max(LEASE_CHECKPOINT_INTERVAL_MIN),
        quota_backend_bytes: quota(settings)?,
        auto_disarm: settings.switch("auto-disarm")?,
        auto_compaction: auto_compaction(settings)?,
        compaction_batch_limit: compaction_batch_limit(settings)?,
        compaction_sleep_interval: settings.time(COMPACTION_SLEEP)?.unwrap_or_default(),
        corruption_checks: corruption_checks(settings)?,
        memory: memory_settings(settings)?,
        log: log_options(settings, LogOptions { level: LogLevel::Info, format: LogFormat::Json })?,
        unsafe_no_fsync: settings.switch("unsafe-no-fsync")?,
        name,
    };
    check_urls(&config)?;
    check_times(&config)?;
    Ok(config)
}

pub(super) fn log_options(
    settings: &Settings,
    unset: LogOptions,
) -> Result<LogOptions, ConfigError> {
    let level = settings.read("log-level", |text| match text.to_ascii_lowercase().as_str() {
        "debug" => Ok(LogLevel::Debug),
        "info" => Ok(LogLevel::Info),
        "warn" | "warning" => Ok(LogLevel::Warn),
        "error" => Ok(LogLevel::Error),
        "panic" | "dpanic" => Ok(LogLevel::Panic),
        "fatal" => Ok(LogLevel::Fatal),
        _ => Err(BadValue::Choice("debug, info, warn, error, panic, fatal")),
    })?;
    let format = settings.read("log-format", |text| match text {
        "json" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Console),
        _ => Err(BadValue::Choice("json, console")),
    })?;
    let level = level.or(settings.switch("debug")?.then_some(LogLevel::Debug));
    Ok(LogOptions { level: level.unwrap_or(unset.level), format: format.unwrap_or(unset.format) })
}

/// Parses the minimum entry size for compression; 0 disables it.
fn append_compression(settings: &Settings) -> Result<Option<usize>, ConfigError> {
    let bytes = settings.number("peer-append-compression-bytes")?.filter(|bytes| *bytes > 0);
    Ok(bytes.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)))
}

pub(super) fn data_dir(settings: &Settings, name: &str) -> PathBuf {
    let unset = || Program::of_process().data_dir(name, Path::exists);
    settings.text("data-dir").map_or_else(unset, PathBuf::from)
}

fn urls_or(
    settings: &Settings,
    flag: &str,
    default: &'static str,
) -> Result<Vec<ServerUrl>, ConfigError> {
    match settings.urls(flag)? {
        Some(urls) => Ok(urls),
        None => Ok(ServerUrl::parse_list(default).expect("the defaults are URLs")),
    }
}

/// Requires `--advertise-client-urls` with `--listen-client-urls`: the default would be wrong for a member that listens
/// elsewhere.
fn advertised_clients(settings: &Settings) -> Result<Vec<ServerUrl>, ConfigError> {
    // As in etcd, a configuration file may leave it out.
    let is_missing = !settings.is_file
        && settings.is_set("listen-client-urls")
        && !settings.is_set("advertise-client-urls");
    if is_missing {
        return Err(ConfigError::AdvertiseUnset);
    }
    urls_or(settings, "advertise-client-urls", DEFAULT_CLIENT_URL)
}

fn initial_cluster(
    settings: &Settings,
    name: &str,
    advertised_peers: &[ServerUrl],
) -> Result<InitialCluster, ConfigError> {
    let given = settings.read("initial-cluster", |text| text.parse().map_err(BadValue::Url))?;
    Ok(given.unwrap_or_else(|| InitialCluster::of_one(name, advertised_peers.to_vec())))
}

fn cluster_state(settings: &Settings) -> Result<ClusterState, ConfigError> {
    let state = settings.read("initial-cluster-state", |text| match text {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        _ => Err(BadValue::Choice("new, existing")),
    })?;
    Ok(state.unwrap_or(ClusterState::New))
}

fn membership_rules(settings: &Settings) -> Result<MembershipRules, ConfigError> {
    let unset = MembershipRules::default();
    let max_learners = settings.number_of(MAX_LEARNERS)?;
    Ok(MembershipRules {
        strict_reconfig_check: settings
            .switch_or("strict-reconfig-check", unset.strict_reconfig_check)?,
        max_learners: max_learners
            .map_or(unset.max_learners, |most| usize::try_from(most).unwrap_or(usize::MAX)),
        auto_promote: settings.switch_or("auto-promote", unset.auto_promote)?,
    })
}

fn milliseconds(settings: &Settings, flag: &str, default: u64) -> Result<Duration, ConfigError> {
    Ok(Duration::from_millis(settings.number(flag)?.unwrap_or(default)))
}

/// Zero means the default, as in etcd.
fn watch_progress_interval(settings: &Settings) -> Result<Duration, ConfigError> {
    let set = settings.time(WATCH_PROGRESS)?.filter(|interval| !interval.is_zero());
    Ok(set.unwrap_or(WATCH_PROGRESS_INTERVAL))
}

/// Warnings about settings that are adjusted instead of refused.
pub(super) fn warnings(settings: &Settings) -> Result<Vec<String>, ConfigError> {
    let intervals = [
        (WATCH_PROGRESS[0], watch_progress_interval(settings)?, WATCH_PROGRESS_INTERVAL_MIN),
        (LEASE_CHECKPOINT, lease_checkpoint_interval(settings)?, LEASE_CHECKPOINT_INTERVAL_MIN),
    ];
    let raised = intervals.into_iter().filter(|(_, interval, least)| interval < least);
    let warning = |(flag, interval, least): (&str, Duration, Duration)| {
        format!("--{flag}[{interval:?}] is too short, {least:?} is used")
    };
    let too_large =
        settings.number("max-request-bytes")?.filter(|set| *set > MAX_REQUEST_BYTES_MAX);
    let capped = too_large.map(|bytes| {
        format!(
            "--max-request-bytes[{bytes}] is capped at {MAX_REQUEST_BYTES_MAX}: larger requests are refused"
        )
    });
    Ok(raised.map(warning).chain(capped).collect())
}

/// Zero means the default, as in etcd.
fn lease_checkpoint_interval(settings: &Settings) -> Result<Duration, ConfigError> {
    let set = settings.read(LEASE_CHECKPOINT, parse_time)?.filter(|interval| !interval.is_zero());
    Ok(set.unwrap_or(LEASE_CHECKPOINT_INTERVAL))
}

/// As in etcd, zero means the default quota, and a negative value means no limit.
fn quota(settings: &Settings) -> Result<Option<u64>, ConfigError> {
    let set = settings
        .read("quota-backend-bytes", |text| text.parse::<i64>().map_err(|_| BadValue::Number))?;
    match set.unwrap_or(0) {
        0 => Ok(Some(QUOTA_BACKEND_BYTES)),
        bytes => Ok(u64::try_from(bytes).ok()),
    }
}

/// As in etcd, a plain number counts hours or revisions, depending on the mode.
fn auto_compaction(settings: &Settings) -> Result<AutoCompaction, ConfigError> {
    let is_periodic = settings.read("auto-compaction-mode", |text| match text {
        "periodic" => Ok(true),
        "revision" => Ok(false),
        _ => Err(BadValue::Choice("periodic, revision")),
    })?;
    let retention = settings.read("auto-compaction-retention", |text| {
        let count = text.parse::<i64>().ok().filter(|count| *count >= 0);
        if !is_periodic.unwrap_or(true) {
            return count.map(AutoCompaction::Revisions).ok_or(BadValue::Number);
        }
        let hours = count.and_then(|hours| u64::try_from(hours).ok()?.checked_mul(60 * 60));
        let age = hours.map_or_else(|| parse_time(text), |hours| Ok(Duration::from_secs(hours)))?;
        if !age.is_zero() && age < AUTO_COMPACTION_AGE_MIN {
            return Err(BadValue::ShortTime(AUTO_COMPACTION_AGE_MIN));
        }
        Ok(AutoCompaction::Periodic(age))
    })?;
    Ok(match retention {
        None | Some(AutoCompaction::Revisions(0)) => AutoCompaction::Off,
        Some(AutoCompaction::Periodic(age)) if age.is_zero() => AutoCompaction::Off,
        Some(retention) => retention,
    })
}

/// Zero means the default, as in etcd.
fn compaction_batch_limit(settings: &Settings) -> Result<usize, ConfigError> {
    let set = settings.number_of(COMPACTION_BATCH)?.filter(|changes| *changes > 0);
    let changes = set.map(|changes| usize::try_from(changes).unwrap_or(usize::MAX));
    Ok(changes.unwrap_or(kvorum_mvcc::Options::default().compaction_step_changes))
}

fn corruption_checks(settings: &Settings) -> Result<CorruptionChecks, ConfigError> {
    let interval = settings.time(CORRUPT_CHECK)?.filter(|interval| !interval.is_zero());
    let compaction_interval = settings.time(COMPACT_HASH_CHECK)?;
    let gates = gates::read(settings)?;
    let is_enabled = settings.switch_of(COMPACT_HASH_CHECK_ENABLED)? || gates.compaction_check;
    let wanted = compaction_interval.filter(|interval| !interval.is_zero());
    Ok(CorruptionChecks {
        interval,
        compaction_interval: is_enabled.then(|| wanted.unwrap_or(COMPACT_HASH_CHECK_INTERVAL)),
        at_start: settings.switch_of(INITIAL_CORRUPT_CHECK)? || gates.initial_check,
    })
}

fn limits(settings: &Settings) -> Result<Limits, ConfigError> {
    let unset = Limits::default();
    let capped = |flag: &str, most: u64| -> Result<Option<usize>, ConfigError> {
        Ok(settings.number(flag)?.and_then(|value| usize::try_from(value.min(most)).ok()))
    };
    let (flag, most) = ("max-concurrent-streams", u64::from(u32::MAX));
    // Zero means no limit, as in etcd.
    let streams = settings
        .number(flag)?
        .filter(|value| *value > 0)
        .map(|value| u32::try_from(value).map_err(|_| ConfigError::TooLarge { flag, value, most }));
    Ok(Limits {
        max_request_bytes: capped("max-request-bytes", MAX_REQUEST_BYTES_MAX)?
            .unwrap_or(unset.max_request_bytes),
        max_txn_ops: capped("max-txn-ops", most)?.unwrap_or(unset.max_txn_ops),
        max_concurrent_streams: streams.transpose()?.unwrap_or(unset.max_concurrent_streams),
        ..unset
    })
}

impl Config {
    /// Checks settings that only matter to a member without a log: the initial members must include this one at the
    /// URLs it advertises, and no URL twice.
    ///
    /// - A member that joins a running cluster was added with its URLs before, so they are not compared.
    /// - May resolve host names, which blocks.
    pub fn check_bootstrap(&self) -> Result<(), ConfigError> {
        let cluster = &self.initial_cluster;
        let Some(listed) = cluster.urls_of(&self.name) else {
            return Err(ConfigError::NoLocalMember(self.name.clone()));
        };
        if self.initial_cluster_state == ClusterState::New {
            self.check_advertised(listed)?;
        }
        if cluster.has_repeated_url() {
            return Err(ConfigError::DuplicateUrl(cluster.to_string()));
        }
        Ok(())
    }

    fn check_advertised(&self, listed: &[ServerUrl]) -> Result<(), ConfigError> {
        let advertised = &self.initial_advertise_peer_urls;
        if ServerUrl::are_same(listed, advertised) {
            return Ok(());
        }
        let missing_from = |these: &[ServerUrl], those: &[ServerUrl]| -> Vec<ServerUrl> {
            these.iter().filter(|url| !those.contains(url)).cloned().collect()
        };
        let missing = missing_from(listed, advertised);
        if !missing.is_empty() {
            let missing = pairs(&self.name, &missing);
            return Err(ConfigError::NotAdvertised { missing, urls: join(advertised) });
        }
        let missing = join(&missing_from(advertised, listed));
        Err(ConfigError::NotInCluster { missing, cluster: pairs(&self.name, listed) })
    }
}

fn check_urls(config: &Config) -> Result<(), ConfigError> {
    let listened = config.listen_peer_urls.iter().chain(&config.listen_client_urls);
    for url in listened.chain(&config.listen_metrics_urls) {
        if !url.is_bindable() {
            return Err(ConfigError::Unbindable(url.to_string()));
        }
    }
    let advertised = [
        ("initial-advertise-peer-urls", &config.initial_advertise_peer_urls),
        ("advertise-client-urls", &config.advertise_client_urls),
    ];
    for (flag, urls) in advertised {
        if let Some(url) = urls.iter().find(|url| !url.has_host()) {
            return Err(ConfigError::NoHost { flag, urls: join(urls), url: url.to_string() });
        }
    }
    Ok(())
}

fn check_times(config: &Config) -> Result<(), ConfigError> {
    let in_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let heartbeat = in_ms(config.heartbeat_interval);
    let election = in_ms(config.election_timeout);
    if heartbeat == 0 {
        return Err(ConfigError::ZeroTime("heartbeat-interval"));
    }
    if election == 0 {
        return Err(ConfigError::ZeroTime("election-timeout"));
    }
    if heartbeat.saturating_mul(HEARTBEATS_PER_ELECTION_MIN) > election {
        return Err(ConfigError::ElectionTooShort { election, heartbeat });
    }
    if election > ELECTION_TIMEOUT_MS_MAX {
        return Err(ConfigError::ElectionTooLong(election));
    }
    Ok(())
}
