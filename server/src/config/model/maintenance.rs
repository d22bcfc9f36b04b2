//! Settings of compaction and of corruption checks.

use std::time::Duration;

use super::feature_gates;
use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::Settings;
use crate::config::flags::units::parse_time;

/// Minimum age at which history may be compacted automatically.
const AUTO_COMPACTION_AGE_MIN: Duration = Duration::from_secs(1);

/// Default interval between checks for a new compaction, as in etcd.
const COMPACT_HASH_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Default interval between two erasures. A deleted key is gone after the second, which is within a week.
const ERASE_INTERVAL: Duration = Duration::from_secs(60 * 60 * 60);

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct MaintenanceConfig {
    pub(crate) auto_compaction: AutoCompaction,
    pub(crate) compact_near_quota: bool,
    /// Above 0.
    pub(crate) compaction_batch_limit: usize,
    pub(crate) compaction_sleep_interval: Duration,
    /// Zero: never.
    pub(crate) erase_interval: Duration,
    pub(crate) corruption_checks: CorruptionChecks,
}

impl Default for MaintenanceConfig {
    fn default() -> MaintenanceConfig {
        MaintenanceConfig {
            auto_compaction: AutoCompaction::Off,
            compact_near_quota: false,
            compaction_batch_limit: kvorum_mvcc::Config::default().compaction_step_changes,
            compaction_sleep_interval: Duration::ZERO,
            erase_interval: ERASE_INTERVAL,
            corruption_checks: CorruptionChecks::default(),
        }
    }
}

/// History that the leader compacts automatically.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum AutoCompaction {
    /// No automatic compaction.
    Off,
    /// Revisions older than this; at least a second.
    Periodic(Duration),
    /// All but this many of the newest revisions; above 0.
    Revisions(i64),
}

/// Schedule of the comparisons that find members with different data.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CorruptionChecks {
    /// Interval at which the leader compares all members. `None`: never.
    pub interval: Option<Duration>,
    /// Interval at which the leader looks for a new compaction, to compare all members at it. `None`: never.
    pub compaction_interval: Option<Duration>,
    /// Makes a member compare its data with the others' before it serves clients.
    pub at_start: bool,
}

pub(crate) fn read(settings: &Settings) -> Result<MaintenanceConfig, ConfigError> {
    Ok(MaintenanceConfig {
        auto_compaction: auto_compaction(settings)?,
        compact_near_quota: settings.switch("compact-near-quota")?,
        compaction_batch_limit: compaction_batch_limit(settings)?,
        compaction_sleep_interval: settings.time("compaction-sleep-interval")?.unwrap_or_default(),
        erase_interval: settings.read("erase-interval", parse_time)?.unwrap_or(ERASE_INTERVAL),
        corruption_checks: corruption_checks(settings)?,
    })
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
    let set = settings.number_of("compaction-batch-limit")?.filter(|changes| *changes > 0);
    let changes = set.map(|changes| usize::try_from(changes).unwrap_or(usize::MAX));
    Ok(changes.unwrap_or(MaintenanceConfig::default().compaction_batch_limit))
}

fn corruption_checks(settings: &Settings) -> Result<CorruptionChecks, ConfigError> {
    let interval = settings.time("corrupt-check-time")?.filter(|interval| !interval.is_zero());
    let compaction_interval = settings.time("compact-hash-check-time")?;
    let gates = feature_gates::read(settings)?;
    let is_enabled = settings.switch_of("compact-hash-check-enabled")? || gates.compaction_check;
    let expected = compaction_interval.filter(|interval| !interval.is_zero());
    Ok(CorruptionChecks {
        interval,
        compaction_interval: is_enabled.then(|| expected.unwrap_or(COMPACT_HASH_CHECK_INTERVAL)),
        at_start: settings.switch_of("initial-corrupt-check")? || gates.initial_check,
    })
}
