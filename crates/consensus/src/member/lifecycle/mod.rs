//! The life cycle of a member. [`kvorum_policy::lifecycle`] has the states, their diagram, and the one function that decides.
//! This module gathers the facts for that function, and carries its actions out.
//!
//! | module | does |
//! |---|---|
//! | `files` | reads the state from the directory, and is the only code that reads or writes the files that record it |
//! | `starting` | takes a process from its directory to the ids under which it opens its log |
//! | `open`, `force` | open the log under these ids, and append the entries of `--force-new-cluster` |
//! | `running` | asks the peers before the member votes, and stops a member that they refuse |
//! | `inspect` | shows and corrects the state of a stopped member, for the operator |

pub(crate) mod files;
mod starting;

pub(crate) mod force;
pub(crate) mod open;
pub(crate) mod running;

mod inspect;

pub use self::files::{
    Directory, MisplacedLog, clear_member_dir, has_member_data, is_cured_by_restart, last_wal_dir,
    remove_log_files, remove_member_files,
};
pub use self::inspect::{Fact, ForgetError, Inspection};
pub use self::starting::{
    BackupWait, Host, Identity, Lobby, NotStarted, StartSettings, start_member,
};
