//! Single calls and paths that only Linux has.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::mm::{MlockAllFlags, mlockall};

/// Libraries in which the profiler takes no call stack: it could need a lock that the interrupted thread holds, or has
/// no tables.
pub(crate) const UNPROFILED_LIBRARIES: &[&str] = &["libgcc", "ld-linux", "vdso"];

/// A short path to a directory, for sockets, whose paths are limited. It is valid until this value is dropped.
pub(crate) struct DirAlias(File);

impl DirAlias {
    pub(crate) fn of(dir: &Path) -> io::Result<DirAlias> {
        File::open(dir).map(DirAlias)
    }

    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// The address of a Unix socket that has no file.
pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// A path that executes this program.
pub(crate) fn own_executable() -> io::Result<PathBuf> {
    match std::env::current_exe() {
        Ok(own) if own.exists() => Ok(own),
        // An executable that was replaced or removed is still available under this name.
        _ => Ok("/proc/self/exe".into()),
    }
}

/// Keeps the memory of this process out of swap.
pub(crate) fn lock_memory() -> io::Result<()> {
    // Pages are locked when they are used first. Locking all of them at once would use memory that nothing needs.
    Ok(mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)?)
}

/// The system's limit on the open files of a process, apart from the hard limit. Linux keeps the hard limit below its own.
pub(crate) fn descriptors_max() -> Option<u64> {
    None
}
