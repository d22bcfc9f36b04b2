//! The calls for macOS and other Unix systems.
//!
//! POSIX has no call for the memory of a machine or a process. macOS has its own, and with the feature `portable` Linux's
//! files stand in for those, so that the tests of memory limits run as they would on a Mac.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::SocketAddr;
use std::path::{self, Path, PathBuf};

use tempfile::TempDir;

use super::{Mount, ProcessUsage, ServiceProcess, Thread};

/// Libraries in which the profiler takes no call stack: it could need a lock that the interrupted thread holds, or has
/// no tables. macOS's unwinder crashes in some system calls (tikv/tikv#9957).
pub(crate) const UNPROFILED_LIBRARIES: &[&str] =
    &["libgcc", "ld-", "vdso", "libunwind", "dyld", "libsystem_"];

/// The memory of the machine and of this process.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    total_bytes: Option<u64>,
}

impl Default for Machine {
    fn default() -> Machine {
        let total_bytes = cfg_select! {
            target_os = "macos" => super::macos::total_bytes(),
            target_os = "linux" => super::linux::Machine::default().total_bytes(),
            _ => None,
        };
        Machine { total_bytes }
    }
}

impl Machine {
    /// A machine with this much memory.
    #[cfg(test)]
    pub(crate) fn with_memory(_root: &Path, bytes: u64) -> Machine {
        Machine { total_bytes: Some(bytes) }
    }

    /// Memory available to this process in total: that of the machine.
    pub(crate) fn memory_bytes(&self) -> Option<u64> {
        self.total_bytes
    }

    /// Resident memory of this process.
    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        resident_bytes()
    }
}

/// A short path to a directory, for sockets, whose paths are limited. It is valid until this value is dropped.
pub(crate) struct DirAlias(TempDir);

impl DirAlias {
    pub(crate) fn of(dir: &Path) -> io::Result<DirAlias> {
        // Another user must not be able to replace the link.
        let private = Permissions::from_mode(0o700);
        let alias = DirAlias(tempfile::Builder::new().permissions(private).tempdir()?);
        symlink(path::absolute(dir)?, alias.path())?;
        Ok(alias)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("dir")
    }
}

pub(crate) fn process_usage() -> ProcessUsage {
    let usage = cfg_select! {
        target_os = "macos" => super::macos::process_usage().unwrap_or_default(),
        _ => ProcessUsage::default(),
    };
    // The open directory itself is one of the entries.
    let open_fds = fs::read_dir("/dev/fd").ok().map(|fds| fds.count().saturating_sub(1) as u64);
    ProcessUsage { resident_bytes: resident_bytes(), open_fds, ..usage }
}

fn resident_bytes() -> Option<u64> {
    cfg_select! {
        target_os = "macos" => super::macos::resident_bytes(),
        target_os = "linux" => super::linux::Machine::default().resident_bytes(),
        _ => None,
    }
}

pub(crate) fn threads() -> Option<Vec<Thread>> {
    cfg_select! {
        target_os = "macos" => super::macos::threads(),
        _ => None,
    }
}

/// The system's limit on the open files of a process, apart from the hard limit. On macOS that is usually unlimited.
pub(crate) fn descriptors_max() -> Option<u64> {
    cfg_select! {
        target_os = "macos" => super::macos::descriptors_max(),
        _ => None,
    }
}

/// Does nothing: outside Linux, `nice` would slow down the whole process.
pub(crate) fn lower_thread_priority() {}

/// False, because a quota of CPU time cannot be ruled out.
pub(crate) fn process_has_spare_cores() -> bool {
    false
}

/// A path that executes this program, unless its file was removed.
pub(crate) fn own_executable() -> io::Result<PathBuf> {
    std::env::current_exe()
}

pub(crate) fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "abstract sockets need Linux"))
}

pub(crate) fn mounts() -> Vec<Mount> {
    cfg_select! {
        target_os = "linux" => super::linux::mounts(),
        _ => Vec::new(),
    }
}

pub(crate) fn processes_in(_control_group: &str) -> io::Result<Vec<ServiceProcess>> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "services of systemd need Linux"))
}

/// Fails: macOS does not implement `mlockall`.
pub(crate) fn lock_memory() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "it needs Linux"))
}
