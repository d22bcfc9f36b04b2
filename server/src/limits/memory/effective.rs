//! The effective memory settings, derived from explicit settings and the machine.

use std::time::Duration;

use kvorum_heap::{Policy, Settings, SettingsError};

use crate::config::{LIMIT_BYTES_MIN, QUIET_PURGE_MAX, QUIET_PURGE_MIN};

/// Default limits, as a percentage of the available memory.
const SOFT_PERCENT: u64 = 60;
const HARD_PERCENT: u64 = 75;

/// Default time without requests after which memory is purged.
pub(crate) const QUIET_PURGE: Duration = Duration::from_secs(30);

/// The effective settings.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct EffectiveSettings {
    pub(crate) policy: Policy,
    /// Time without requests after which memory is purged. `None`: never.
    pub(crate) quiet_purge: Option<Duration>,
    /// `None`: no limit.
    pub(crate) soft_limit_bytes: Option<u64>,
    /// `None`: no limit. At least `soft_limit_bytes`.
    pub(crate) hard_limit_bytes: Option<u64>,
}

/// Error for invalid memory settings.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum MemorySettingsError {
    /// Invalid settings of the allocator.
    #[error(transparent)]
    Heap(#[from] SettingsError),
    /// A quiet time out of range.
    #[error(
        "the quiet time is {0} ms: it must be from {min} to {max} ms, or 0 for no purge in quiet times",
        min = QUIET_PURGE_MIN.as_millis(),
        max = QUIET_PURGE_MAX.as_millis()
    )]
    QuietPurge(u64),
    /// A limit out of range.
    #[error(
        "the {which} limit is {bytes} bytes: it must be from {LIMIT_BYTES_MIN} to {bytes_max}, the memory there is, or 0 \
         for no limit"
    )]
    Limit {
        /// `soft` or `hard`.
        which: &'static str,
        /// The invalid value.
        bytes: u64,
        /// The available memory.
        bytes_max: u64,
    },
    /// The soft limit is above the hard limit.
    #[error("the soft limit is {soft} bytes: it must be at most the hard limit, which is {hard}")]
    Crossed {
        /// Soft limit in bytes.
        soft: u64,
        /// Hard limit in bytes.
        hard: u64,
    },
}

impl EffectiveSettings {
    /// Derives the effective settings. `memory_bytes` is the available memory; `None` if it is unknown.
    pub(crate) fn of(
        settings: &Settings,
        memory_bytes: Option<u64>,
    ) -> Result<EffectiveSettings, MemorySettingsError> {
        settings.check()?;
        let limits = [
            ("soft", settings.soft_limit_bytes, SOFT_PERCENT),
            ("hard", settings.hard_limit_bytes, HARD_PERCENT),
        ];
        let mut found = [None; 2];
        for (found, (which, set, percent)) in found.iter_mut().zip(limits) {
            *found = match set {
                Some(0) => None,
                Some(bytes) => {
                    let bytes_max = memory_bytes.unwrap_or(u64::MAX);
                    if !(LIMIT_BYTES_MIN..=bytes_max).contains(&bytes) {
                        return Err(MemorySettingsError::Limit { which, bytes, bytes_max });
                    }
                    Some(bytes)
                }
                None => memory_bytes.map(|bytes| (bytes / 100 * percent).max(LIMIT_BYTES_MIN)),
            };
        }
        let [mut soft, hard] = found;
        if let (Some(set), Some(hard)) = (soft, hard)
            && set > hard
        {
            if settings.soft_limit_bytes.is_some() {
                return Err(MemorySettingsError::Crossed { soft: set, hard });
            }
            // A derived soft limit is lowered to fit an explicit hard limit.
            soft = Some(hard / HARD_PERCENT * SOFT_PERCENT);
        }
        Ok(EffectiveSettings {
            policy: settings.policy.unwrap_or_default(),
            quiet_purge: quiet_purge(settings.quiet_purge_ms)?,
            soft_limit_bytes: soft,
            hard_limit_bytes: hard,
        })
    }
}

/// Valid settings without the limits that no longer fit into the available memory. Those get their defaults.
pub(super) fn fitted(settings: &Settings, memory_bytes: Option<u64>) -> Settings {
    let bytes_max = memory_bytes.unwrap_or(u64::MAX);
    let hard_limit_bytes = settings.hard_limit_bytes.filter(|bytes| *bytes <= bytes_max);
    let settings = Settings { hard_limit_bytes, ..*settings };
    match EffectiveSettings::of(&settings, memory_bytes) {
        Ok(_) => settings,
        Err(_) => Settings { soft_limit_bytes: None, ..settings },
    }
}

fn quiet_purge(milliseconds: Option<u64>) -> Result<Option<Duration>, MemorySettingsError> {
    let Some(milliseconds) = milliseconds else { return Ok(Some(QUIET_PURGE)) };
    let time = Duration::from_millis(milliseconds);
    match time {
        Duration::ZERO => Ok(None),
        time if (QUIET_PURGE_MIN..=QUIET_PURGE_MAX).contains(&time) => Ok(Some(time)),
        _ => Err(MemorySettingsError::QuietPurge(milliseconds)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn limits(soft: Option<u64>, hard: Option<u64>) -> Settings {
        Settings { soft_limit_bytes: soft, hard_limit_bytes: hard, ..Settings::default() }
    }

    #[test]
    fn default_limits_depend_on_the_available_memory() {
        let of = |soft, hard, memory| {
            let effective = EffectiveSettings::of(&limits(soft, hard), memory).unwrap();
            (effective.soft_limit_bytes, effective.hard_limit_bytes)
        };
        let derived = (Some(GIB / 100 * 60), Some(GIB / 100 * 75));
        assert_eq!(of(None, None, Some(GIB)), derived);
        assert_eq!(of(None, None, None), (None, None));
        assert_eq!(of(Some(0), Some(0), Some(GIB)), (None, None));
        assert_eq!(of(None, Some(GIB / 2), Some(GIB)), (Some(GIB / 2 / 75 * 60), Some(GIB / 2)));
        assert_eq!(of(Some(GIB / 2), None, Some(GIB)), (Some(GIB / 2), derived.1));
        // Limits never go below the minimum, however little memory there is.
        assert_eq!(of(None, None, Some(1)), (Some(LIMIT_BYTES_MIN), Some(LIMIT_BYTES_MIN)));
    }

    #[test]
    fn bad_values_are_refused_with_what_is_allowed() {
        let refused = |settings: Settings| {
            EffectiveSettings::of(&settings, Some(GIB)).unwrap_err().to_string()
        };
        let expected = "it must be from 67108864 to 1073741824";
        assert!(refused(limits(None, Some(1))).contains(expected));
        assert!(refused(limits(Some(GIB + 1), None)).contains(expected));
        assert!(refused(limits(None, Some(u64::MAX))).contains(expected));
        let crossed = refused(limits(Some(GIB / 2), Some(GIB / 4)));
        assert!(crossed.contains("at most the hard limit, which is 268435456"), "{crossed}");
        assert!(refused(limits(Some(GIB), None)).contains("at most the hard limit"));
        let quiet = Settings { quiet_purge_ms: Some(7), ..Settings::default() };
        assert!(refused(quiet).contains("from 1000 to 86400000 ms"));
        let decay = Settings { dirty_decay_ms: Some(-1), ..Settings::default() };
        assert!(refused(decay).contains("from 0 to 86400000 milliseconds"));
    }
}
