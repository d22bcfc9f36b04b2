//! The calls and files that only Linux has: `/proc`, control groups, abstract sockets.

mod calls;
mod cores;
mod machine;
mod mounts;
mod process;
mod services;
mod threads;

pub(crate) use self::calls::{
    DirAlias, UNPROFILED_LIBRARIES, abstract_address, descriptors_max, lock_memory, own_executable,
};
pub(crate) use self::cores::process_has_spare_cores;
pub(crate) use self::machine::Machine;
pub(crate) use self::mounts::mounts;
pub(crate) use self::process::process_usage;
pub(crate) use self::services::processes_in;
pub(crate) use self::threads::{lower_thread_priority, threads};
