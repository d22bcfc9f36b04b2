//! The whole member: its public handle, its start, and the code that connects its components.
//!
//! [`kvorum_policy::lifecycle`] decides whether a member may start and vote, and under which id. These modules gather the facts
//! for that decision, and carry its actions out:
//!
//! | module | does |
//! |---|---|
//! | `files` | reads the state from the directory, and is the only code that reads or writes the files that record it |
//! | `start` | takes a process from its directory to a running member |
//! | `admission` | asks the peers before the member votes, and stops a member that they refuse |
//! | `inspect` | shows and corrects the state of a stopped member, for the operator |

mod admission;
pub(crate) mod background;
mod components;
mod deployment;
mod disk_watch;
pub(crate) mod files;
pub mod fuzz;
mod handle;
mod inspect;
mod offers;
pub(crate) mod offline;
mod peer_appends;
mod peer_service;
mod report;
mod start;

pub use self::disk_watch::{DiskCheck, DiskWatch, Disks};
pub use self::files::{
    Directory, MisplacedLog, clear_member_dir, has_member_data, is_cured_by_restart, last_wal_dir,
    remove_log_files, remove_member_files,
};
pub use self::handle::{Member, Started};
pub use self::inspect::{Fact, ForgetError, Inspection};
pub use self::report::{PROGRESS_CHECK_TIME_MAX, prefix_limit};
pub use self::start::{
    AutoRestore, BackupWait, Discovery, DiscoveryError, Identity, Lobby, MakeSetup, NotStarted,
    StartEvent, StartInputs,
};
