//! The text format of settings that survive a restart. See `docs/formats/heap.md`.

use std::fmt::Write;
use std::str::FromStr;

use crate::change::{Change, ChangeError};
use crate::policy::{Policy, UnknownPolicy};
use crate::startup::{Startup, StartupError};

const MAGIC: &str = "kvorum-heap";
const FORMAT_VERSION: u32 = 1;
const CHECKSUM: &str = "crc32c";

/// Maximum length of the text.
pub(crate) const SETTINGS_BYTES_MAX: usize = 4096;

/// The settings to keep over a restart. `None` means that a setting was never saved.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Settings {
    /// The policy.
    pub policy: Option<Policy>,
    /// See [`Change::background_threads`].
    pub background_threads: Option<bool>,
    /// See [`Change::dirty_decay_ms`].
    pub dirty_decay_ms: Option<i64>,
    /// See [`Change::muzzy_decay_ms`].
    pub muzzy_decay_ms: Option<i64>,
    /// See [`Change::profiling`].
    pub profiling: Option<bool>,
    /// See [`Startup::arenas`].
    pub arenas: Option<u32>,
    /// See [`Startup::thread_cache_bytes`].
    pub thread_cache_bytes: Option<u64>,
    /// Milliseconds without traffic after which memory is purged; 0 means never.
    pub quiet_purge_ms: Option<u64>,
    /// Resident bytes beyond which memory is purged; 0 means no limit.
    pub soft_limit_bytes: Option<u64>,
    /// Resident bytes at which requests that need much memory are refused; 0 means no limit.
    pub hard_limit_bytes: Option<u64>,
}

/// The error for a text that does not hold valid settings.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SettingsError {
    /// The text does not begin with the magic word and a version.
    #[error("it does not begin with {MAGIC:?} and a version")]
    Foreign,
    /// The text has an unsupported format version.
    #[error("it has format version {0}, but only {FORMAT_VERSION} is supported")]
    Version(u32),
    /// The text is truncated or changed.
    #[error("it is corrupt: its checksum does not match")]
    Corrupt,
    /// A line with an unknown setting or a malformed value.
    #[error("line {line} is not a setting: {text:?}")]
    Line {
        /// The line number, from 1.
        line: usize,
        /// The content of the line.
        text: String,
    },
    /// A value outside its range, for the running allocator.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// A value outside its range, for the next start.
    #[error(transparent)]
    Startup(#[from] StartupError),
    /// An unknown policy.
    #[error(transparent)]
    Policy(#[from] UnknownPolicy),
}

impl Settings {
    /// The settings for the running allocator: those of the policy, overridden by those set individually.
    pub fn change(&self) -> Change {
        let policy = self.policy.map(Policy::change).unwrap_or_default();
        Change {
            background_threads: self.background_threads.or(policy.background_threads),
            dirty_decay_ms: self.dirty_decay_ms.or(policy.dirty_decay_ms),
            muzzy_decay_ms: self.muzzy_decay_ms.or(policy.muzzy_decay_ms),
            arena: None,
            profiling: self.profiling,
        }
    }

    /// The settings for the next start of the process.
    pub fn startup(&self) -> Startup {
        Startup { arenas: self.arenas, thread_cache_bytes: self.thread_cache_bytes }
    }

    /// Returns these settings, with those of `over` replacing them where it has a value.
    pub fn overlaid(&self, over: &Settings) -> Settings {
        // A new policy also replaces individual settings made on top of the old one.
        let below = match over.policy {
            None => *self,
            Some(_) => Settings {
                background_threads: None,
                dirty_decay_ms: None,
                muzzy_decay_ms: None,
                ..*self
            },
        };
        Settings {
            policy: over.policy.or(below.policy),
            background_threads: over.background_threads.or(below.background_threads),
            dirty_decay_ms: over.dirty_decay_ms.or(below.dirty_decay_ms),
            muzzy_decay_ms: over.muzzy_decay_ms.or(below.muzzy_decay_ms),
            profiling: over.profiling.or(below.profiling),
            arenas: over.arenas.or(below.arenas),
            thread_cache_bytes: over.thread_cache_bytes.or(below.thread_cache_bytes),
            quiet_purge_ms: over.quiet_purge_ms.or(below.quiet_purge_ms),
            soft_limit_bytes: over.soft_limit_bytes.or(below.soft_limit_bytes),
            hard_limit_bytes: over.hard_limit_bytes.or(below.hard_limit_bytes),
        }
    }

    /// Checks that every value is in its range.
    pub fn check(&self) -> Result<(), SettingsError> {
        self.change().check()?;
        Ok(self.startup().check()?)
    }

    /// Encodes the settings as text.
    pub fn encode(&self) -> String {
        let mut text = format!("{MAGIC} {FORMAT_VERSION}\n");
        let mut line = |name: &str, value: Option<String>| {
            if let Some(value) = value {
                // Writing to a string cannot fail.
                let _ = writeln!(text, "{name} {value}");
            }
        };
        line("policy", self.policy.map(|policy| policy.to_string()));
        line("background-threads", self.background_threads.map(|on| on.to_string()));
        line("dirty-decay-ms", self.dirty_decay_ms.map(|time| time.to_string()));
        line("muzzy-decay-ms", self.muzzy_decay_ms.map(|time| time.to_string()));
        line("profiling", self.profiling.map(|on| on.to_string()));
        line("arenas", self.arenas.map(|arenas| arenas.to_string()));
        line("thread-cache-bytes", self.thread_cache_bytes.map(|bytes| bytes.to_string()));
        line("quiet-purge-ms", self.quiet_purge_ms.map(|time| time.to_string()));
        line("soft-limit-bytes", self.soft_limit_bytes.map(|bytes| bytes.to_string()));
        line("hard-limit-bytes", self.hard_limit_bytes.map(|bytes| bytes.to_string()));
        let checksum = crc32c::crc32c(text.as_bytes());
        let _ = writeln!(text, "{CHECKSUM} {checksum:08x}");
        text
    }

    /// Decodes text written by [`Settings::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Settings, SettingsError> {
        let first = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let first = str::from_utf8(first).map_err(|_| SettingsError::Foreign)?;
        let version = first.strip_prefix(MAGIC).and_then(|rest| rest.strip_prefix(' '));
        let version =
            version.and_then(|version| version.parse().ok()).ok_or(SettingsError::Foreign)?;
        if version != FORMAT_VERSION {
            return Err(SettingsError::Version(version));
        }
        if bytes.len() > SETTINGS_BYTES_MAX {
            return Err(SettingsError::Corrupt);
        }
        let text = str::from_utf8(bytes).map_err(|_| SettingsError::Corrupt)?;
        let sealed = text.strip_suffix('\n').and_then(|text| text.rfind('\n'));
        let (body, seal) =
            sealed.and_then(|end| text.split_at_checked(end + 1)).ok_or(SettingsError::Corrupt)?;
        if seal != format!("{CHECKSUM} {:08x}\n", crc32c::crc32c(body.as_bytes())) {
            return Err(SettingsError::Corrupt);
        }
        let mut settings = Settings::default();
        for (number, line) in body.lines().enumerate().skip(1) {
            let unknown = || SettingsError::Line { line: number + 1, text: line.to_owned() };
            let (name, value) = line.split_once(' ').ok_or_else(unknown)?;
            settings.set(name, value, unknown)?;
        }
        settings.check()?;
        Ok(settings)
    }

    fn set(
        &mut self,
        name: &str,
        value: &str,
        unknown: impl Fn() -> SettingsError,
    ) -> Result<(), SettingsError> {
        fn read<T: FromStr>(
            value: &str,
            unknown: impl Fn() -> SettingsError,
        ) -> Result<Option<T>, SettingsError> {
            value.parse().map(Some).map_err(|_| unknown())
        }
        match name {
            "policy" => self.policy = Some(value.parse()?),
            "background-threads" => self.background_threads = read(value, unknown)?,
            "dirty-decay-ms" => self.dirty_decay_ms = read(value, unknown)?,
            "muzzy-decay-ms" => self.muzzy_decay_ms = read(value, unknown)?,
            "profiling" => self.profiling = read(value, unknown)?,
            "arenas" => self.arenas = read(value, unknown)?,
            "thread-cache-bytes" => self.thread_cache_bytes = read(value, unknown)?,
            "quiet-purge-ms" => self.quiet_purge_ms = read(value, unknown)?,
            "soft-limit-bytes" => self.soft_limit_bytes = read(value, unknown)?,
            "hard-limit-bytes" => self.hard_limit_bytes = read(value, unknown)?,
            _ => return Err(unknown()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Settings {
        Settings {
            policy: Some(Policy::Latency),
            background_threads: Some(false),
            dirty_decay_ms: Some(1500),
            muzzy_decay_ms: Some(0),
            profiling: Some(true),
            arenas: Some(3),
            thread_cache_bytes: Some(4096),
            quiet_purge_ms: Some(30000),
            soft_limit_bytes: Some(1 << 30),
            hard_limit_bytes: Some(0),
        }
    }

    /// The example in `docs/formats/heap.md`.
    const PINNED: &str = "\
kvorum-heap 1
policy latency
background-threads false
dirty-decay-ms 1500
muzzy-decay-ms 0
profiling true
arenas 3
thread-cache-bytes 4096
quiet-purge-ms 30000
soft-limit-bytes 1073741824
hard-limit-bytes 0
crc32c cbf5a206
";

    #[test]
    fn the_text_matches_the_documented_example_and_decodes_again() {
        assert_eq!(all().encode(), PINNED);
        assert_eq!(Settings::decode(PINNED.as_bytes()), Ok(all()));
        let nothing = Settings::default();
        assert_eq!(Settings::decode(nothing.encode().as_bytes()), Ok(nothing));
    }

    #[test]
    fn a_text_that_is_cut_or_changed_anywhere_is_refused() {
        let whole = all().encode();
        for cut in 0..whole.len() {
            assert!(Settings::decode(&whole.as_bytes()[..cut]).is_err(), "cut at {cut}");
            let mut changed = whole.clone().into_bytes();
            changed[cut] ^= 1;
            assert!(Settings::decode(&changed).is_err(), "changed at {cut}");
        }
        assert!(Settings::decode(&[whole.as_bytes(), b"x"].concat()).is_err());
    }

    #[test]
    fn invalid_settings_with_a_valid_checksum_are_explained() {
        let sealed = |body: &str| {
            let checksum = crc32c::crc32c(body.as_bytes());
            let text = format!("{body}crc32c {checksum:08x}\n");
            Settings::decode(text.as_bytes()).unwrap_err().to_string()
        };
        assert!(sealed("kvorum-heap 2\n").contains("format version 2"));
        assert!(sealed("another 1\n").contains("does not begin with"));
        assert!(
            sealed("kvorum-heap 1\nspeed 7\n").contains("line 2 is not a setting: \"speed 7\"")
        );
        assert!(sealed("kvorum-heap 1\narenas many\n").contains("line 2"));
        assert!(sealed("kvorum-heap 1\npolicy fast\n").contains("one of balanced"));
        assert!(sealed("kvorum-heap 1\ndirty-decay-ms -1\n").contains("from 0 to 86400000"));
        assert!(sealed("kvorum-heap 1\narenas 0\n").contains("from 1 to 1024"));
        assert!(Settings::decode(b"").unwrap_err().to_string().contains("does not begin with"));
    }

    #[test]
    fn a_new_policy_replaces_what_was_set_beside_the_old_one() {
        let over = Settings { policy: Some(Policy::Compact), ..Settings::default() };
        let both = all().overlaid(&over);
        assert_eq!(both.change().dirty_decay_ms, Policy::Compact.change().dirty_decay_ms);
        assert_eq!((both.arenas, both.quiet_purge_ms), (Some(3), Some(30000)));
        let over = Settings { muzzy_decay_ms: Some(7), ..Settings::default() };
        assert_eq!(all().overlaid(&over), Settings { muzzy_decay_ms: Some(7), ..all() });
    }
}
