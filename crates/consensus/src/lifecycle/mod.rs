//! The start of a member in all its forms, and the tasks that connect its parts while it runs.

mod admission;
mod assembly;
mod bootstrap;
mod clients;
mod conversion;
mod directory;
mod engine;
mod force_new_cluster;
mod founding;
mod identity;
mod leader_publisher;
mod leadership_log;
mod member_files;
mod newcomer;
mod peer_list;
mod rebuild;
mod replay;
mod salvage;
mod set_aside;
mod start;
mod startup_workers;
pub(crate) mod store_step;
mod tasks;
mod wal_location;
pub(crate) mod worker_steps;

pub use self::conversion::{OldLayoutError, write_old_layout};
pub use self::founding::{FoundError, Founding, found};
pub use self::identity::{Discovery, Identity, IdentityError, identify};
pub use self::member_files::{clear_member_dir, remove_log_files, remove_member_files};
pub use self::newcomer::{
    Arrival, JoinPeers, Lobby, can_rejoin, identify_by_autopilot, is_cured_by_restart,
    prepare_rejoin,
};
pub use self::salvage::salvage;
pub(crate) use self::start::{Started, start};
pub use self::wal_location::{MisplacedLog, last_wal_dir};
