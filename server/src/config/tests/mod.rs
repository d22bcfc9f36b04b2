//! Command lines, environments and files, with the settings that they give.

mod files;
mod installers;
mod no_effect;
mod protection;
mod refusals;
mod sources;
pub(super) mod values;
