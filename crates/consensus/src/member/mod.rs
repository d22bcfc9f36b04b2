//! The whole member: its public handle, its start, and the code that connects its components.

pub(crate) mod background;
mod components;
mod deployment;
mod disk_watch;
pub mod fuzz;
mod handle;
pub(crate) mod lifecycle;
mod offers;
pub(crate) mod offline;
mod peer_appends;
mod peer_service;
mod replay;
mod report;
mod start;
mod startup_workers;

pub use self::disk_watch::{DiskCheck, DiskWatch, Disks};
pub use self::handle::Member;
pub use self::report::{PROGRESS_CHECK_TIME_MAX, prefix_limit};
