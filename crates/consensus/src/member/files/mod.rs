//! The files that record the state of a member. No other module reads or writes them.
//!
//! | module | holds |
//! |---|---|
//! | `formats` | the name and the format of each file, and what it means if it is corrupt |
//! | `directory` | reads and writes a file, durably |
//! | `state` | derives the one [`State`](kvorum_policy::lifecycle::State) from the files and the log |
//! | `wal_location` | notices a log that is not where the flags say |
//! | `set_aside` | moves old data out of the directory |
//! | `owned` | lists the files that belong to a member, so that no other file is moved or deleted |
//!
//! Version 0.5.0 must be able to start on these files, because operators roll back. So the files keep their formats,
//! and new facts go into the one checksummed file `lifecycle`. All functions here block.

mod directory;
pub(crate) mod formats;
mod owned;
mod set_aside;
mod state;
mod wal_location;

pub use self::directory::Directory;
pub use self::owned::{clear_member_dir, remove_log_files, remove_member_files};
pub use self::state::is_cured_by_restart;
pub(crate) use self::state::{Found, state_after_failed_start};
pub use self::wal_location::{MisplacedLog, has_member_data, last_wal_dir};
