//! Settings for the use of the machine: memory, caches and cores.

use kvorum_heap::Settings as MemorySettings;

use super::memory::memory_settings;
use super::profile::{self, Profile};
use crate::config::error::ConfigError;
use crate::config::flags::settings::{Settings, parse_switch};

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
