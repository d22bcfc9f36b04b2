//! Flags as text: the table of those that exist, and their values from the command line and the environment.

pub(crate) mod arguments;
pub(super) mod help;
pub(super) mod ignored;
pub(super) mod protection;
pub(super) mod sections;
pub(crate) mod settings;
pub(super) mod spelling;
pub(crate) mod table;
pub(super) mod units;
pub(super) mod unused;
