//! The start of a member. `sequence` has all its steps in order, and the other modules have the details of one step each.
//!
//! | step | modules |
//! |---|---|
//! | what the caller supplies | `inputs` |
//! | 1, 2: examine and decide | `flags` |
//! | 3: find the identity | `identity`; with autopilot, `search` and `lobby` |
//! | 4: open the log | `open` |
//! | 5: open the state | `rebuild`, `replay`, `startup_workers` |
//! | 6: force a new cluster | `force` |
//! | 7: build Raft and the components | `raft_setup`, `assembly`, `workers` |

mod assembly;
mod flags;
mod force;
mod identity;
mod inputs;
mod lobby;
mod open;
mod raft_setup;
mod rebuild;
mod replay;
mod search;
mod sequence;
mod startup_workers;
mod workers;

pub use self::inputs::{
    AutoRestore, BackupWait, Discovery, DiscoveryError, Identity, MakeSetup, NotStarted,
    StartEvent, StartInputs,
};
pub use self::lobby::Lobby;
pub(crate) use self::sequence::{Outcome, open_member, start};
