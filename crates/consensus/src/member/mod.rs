//! The whole member: its public handle, its start, and the code that connects its components.

pub(crate) mod background;
mod components;
mod deployment;
pub(crate) mod directory;
mod disk_watch;
pub mod fuzz;
mod handle;
mod offers;
mod peer_appends;
mod peer_service;
mod report;
mod start;

pub use self::disk_watch::{DiskCheck, DiskWatch, Disks};
pub use self::handle::Member;
pub use self::report::{PROGRESS_CHECK_TIME_MAX, prefix_limit};
