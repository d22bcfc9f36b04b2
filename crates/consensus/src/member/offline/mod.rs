//! Changes to the directories of a member that does not run: a restore, a conversion of the layout, and a salvage.

mod bootstrap;
pub(crate) mod conversion;
mod salvage;

pub use self::bootstrap::{Bootstrap, BootstrapError, bootstrap_member};
pub use self::conversion::{OldLayoutError, write_old_layout};
pub use self::salvage::salvage;
