//! Command lines, environments and files, with the settings that they give.

mod files;
mod no_effect;
mod refusals;
mod sources;
pub(super) mod values;
