//! The faults of a simulation: drawn from the seed and carried out one after the other until the time is over.
//!
//! Operations that change what clients see, such as a compaction, are no faults: clients request them, and checkers see
//! that.
//!
//! An operator's mistakes with copies, mounts and `--force-new-cluster` are in `operator`.
//!
//! A machine is lost for good only if the other members can do without the data on it. The next one may be lost before
//! it is replaced. Every other fault may hit all members at once, one after the other, or the same one again.

mod disks;
mod drawn;
mod happen;
mod links;
mod losses;
mod operator;
mod repair;
mod witness;

pub use self::drawn::{Fault, draw};
pub use self::happen::happen;
pub use crate::fault_kind::Kind;
