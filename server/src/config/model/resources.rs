//! Settings for the use of the machine: memory, caches and cores.

use std::time::Duration;

use kvorum_heap::{
    ARENAS_MAX, DECAY_MS_MAX, Policy, Settings as MemorySettings, THREAD_CACHE_BYTES_MAX,
};

use super::profile::{self, Profile};
use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::{Settings, parse_switch};
use crate::config::flags::units::{parse_bytes, parse_time};

/// Minimum value of a limit: a member without data needs a third of it.
pub(crate) const LIMIT_BYTES_MIN: u64 = 64 << 20;
/// Range of the time without requests after which memory is purged.
pub(crate) const QUIET_PURGE_MIN: Duration = Duration::from_secs(1);
pub(crate) const QUIET_PURGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct ResourceConfig {
    pub(crate) profile: Profile,
    /// Used if the member manages the allocator. Fields that are `None` are derived from the machine.
    pub(crate) memory: MemorySettings,
    /// Keeps the memory of the process out of swap.
    pub(crate) lock_memory: bool,
    /// `None`: off.
    pub(crate) busy_poll: Option<bool>,
}

pub(crate) fn read(settings: &Settings) -> Result<ResourceConfig, ConfigError> {
    let profile = profile::read(settings)?;
    Ok(ResourceConfig {
        profile,
        memory: profile.memory().overlaid(&memory_settings(settings)?),
        lock_memory: settings.switch_of("memory-mlock")?,
        busy_poll: settings.read("busy-poll", parse_switch)?,
    })
}

/// The memory settings of the flags. They are checked against the machine's memory when the member starts.
pub(crate) fn memory_settings(settings: &Settings) -> Result<MemorySettings, ConfigError> {
    let switch = |name: &str| settings.is_set(name).then(|| settings.switch(name)).transpose();
    let limit = |name: &str| settings.read(name, limit_bytes);
    let decay = |name: &str| settings.read(name, decay_ms);
    Ok(MemorySettings {
        policy: settings.read("heap-policy", |text| {
            text.parse::<Policy>().map_err(|_| BadValue::Choice("balanced, latency, compact"))
        })?,
        background_threads: switch("heap-background-threads")?,
        dirty_decay_ms: decay("heap-dirty-decay")?,
        muzzy_decay_ms: decay("heap-muzzy-decay")?,
        profiling: switch("heap-profiling")?,
        arenas: settings
            .read("heap-arenas", |text| ranged(text.parse().ok(), 1, u64::from(ARENAS_MAX)))?
            .and_then(|arenas| u32::try_from(arenas).ok()),
        thread_cache_bytes: settings.read("heap-thread-cache-bytes", |text| {
            ranged(parse_bytes(text).ok(), 0, THREAD_CACHE_BYTES_MAX)
        })?,
        quiet_purge_ms: settings.read("heap-quiet-purge", quiet_purge_ms)?,
        soft_limit_bytes: limit("memory-soft-limit")?,
        hard_limit_bytes: limit("memory-hard-limit")?,
    })
}

fn ranged(number: Option<u64>, least: u64, most: u64) -> Result<u64, BadValue> {
    let number = number.filter(|number| (least..=most).contains(number));
    number.ok_or(BadValue::NumberRange(least, most))
}

fn decay_ms(text: &str) -> Result<i64, BadValue> {
    let most = Duration::from_millis(DECAY_MS_MAX.unsigned_abs());
    let time = parse_time(text).ok().filter(|time| *time <= most);
    let time = time.ok_or(BadValue::TimeRange(Duration::ZERO, most, ""))?;
    Ok(i64::try_from(time.as_millis()).unwrap_or(DECAY_MS_MAX))
}

fn quiet_purge_ms(text: &str) -> Result<u64, BadValue> {
    let range = QUIET_PURGE_MIN..=QUIET_PURGE_MAX;
    let time = parse_time(text).ok().filter(|time| time.is_zero() || range.contains(time));
    let bad = BadValue::TimeRange(QUIET_PURGE_MIN, QUIET_PURGE_MAX, ", or 0 for never");
    Ok(u64::try_from(time.ok_or(bad)?.as_millis()).unwrap_or(u64::MAX))
}

fn limit_bytes(text: &str) -> Result<u64, BadValue> {
    let bytes = parse_bytes(text).ok();
    bytes.filter(|bytes| *bytes == 0 || *bytes >= LIMIT_BYTES_MIN).ok_or(BadValue::Bytes)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::config::{Command, RequestError, read};

    fn settings(flags: &[&str]) -> Result<MemorySettings, RequestError> {
        match read(flags.iter().map(OsString::from), [])?.command {
            Command::Serve(options) => Ok(options.0.resources.memory),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn unset_flags_leave_the_defaults() {
        assert_eq!(settings(&[]).unwrap(), MemorySettings::default());
        let all = [
            "--memory-soft-limit=512MiB",
            "--memory-hard-limit=1073741824",
            "--heap-policy=latency",
            "--heap-background-threads=false",
            "--heap-dirty-decay=1m",
            "--heap-muzzy-decay=0",
            "--heap-quiet-purge=5s",
            "--heap-profiling",
            "--heap-arenas=2",
            "--heap-thread-cache-bytes=4096",
        ];
        let expected = MemorySettings {
            policy: Some(Policy::Latency),
            background_threads: Some(false),
            dirty_decay_ms: Some(60_000),
            muzzy_decay_ms: Some(0),
            profiling: Some(true),
            arenas: Some(2),
            thread_cache_bytes: Some(4096),
            quiet_purge_ms: Some(5000),
            soft_limit_bytes: Some(512 << 20),
            hard_limit_bytes: Some(1 << 30),
        };
        assert_eq!(settings(&all).unwrap(), expected);
    }

    #[test]
    fn bad_values_are_refused_with_what_is_allowed() {
        let cases = [
            ("--heap-dirty-decay=-1s", "a time from 0ns to 86400s"),
            ("--heap-muzzy-decay=25h", "a time from 0ns to 86400s"),
            (
                "--heap-quiet-purge=10ms",
                "a time from 1s to 86400s, such as 10s or 5m, or 0 for never",
            ),
            ("--heap-policy=fast", "one of balanced, latency, compact"),
            ("--heap-arenas=0", "from 1 to 1024"),
            ("--heap-thread-cache-bytes=99999", "from 0 to 32768"),
            ("--memory-hard-limit=1MiB", "at least 64MiB, or 0 for no limit"),
            ("--memory-soft-limit=99999999TiB", "such as 1073741824, 512MiB"),
            ("--memory-soft-limit=-1", "such as 1073741824, 512MiB"),
        ];
        for (flag, expected) in cases {
            let error = settings(&[flag]).unwrap_err().to_string();
            assert!(error.contains(expected), "{flag}: {error}");
        }
    }
}
