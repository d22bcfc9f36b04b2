//! The calls and files that differ between systems. `linux` and `portable` have the same items; the feature `portable`
//! selects the latter on Linux too. A value that a system does not report is `None`.
//!
//! | item | Linux | portable |
//! |---|---|---|
//! | `Machine`, `process_usage`, `threads` | `/proc`, control groups | `sysctl` and libproc on macOS; no network counters |
//! | `DirAlias` | `/proc/self/fd` | a symbolic link in a temporary directory |
//! | `process_has_spare_cores` | affinity and CPU quota | false |
//! | `lower_thread_priority` | `nice` | nothing |
//! | `mounts` | `/proc` | none on macOS |
//! | `lock_memory`, `abstract_address`, `processes_in` | `mlockall`, abstract sockets, `/proc` | `Unsupported` |
//!
//! It uses no other folder, and all may use it.

#[cfg(target_os = "linux")]
#[cfg_attr(feature = "portable", allow(dead_code, unused_imports, reason = "the twin is in use"))]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg_attr(
    all(target_os = "linux", not(feature = "portable")),
    allow(dead_code, reason = "the twin is in use")
)]
mod portable;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::path::PathBuf;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
pub(crate) use self::portable::*;

/// The resources that this process uses.
#[derive(Debug, Default)]
pub(crate) struct ProcessUsage {
    /// Start of the process, in seconds since 1970.
    pub(crate) start_seconds: Option<f64>,
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) virtual_bytes: Option<u64>,
    /// Traffic of the process's network namespace.
    pub(crate) received_bytes: Option<u64>,
    pub(crate) sent_bytes: Option<u64>,
    pub(crate) open_fds: Option<u64>,
    pub(crate) threads: Option<u64>,
}

/// A mounted file system, or a mounted directory of one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mount {
    pub(crate) point: PathBuf,
    /// The directory of the file system that appears at `point`.
    pub(crate) root: PathBuf,
    /// The type, such as `ext4`.
    pub(crate) file_system: String,
    pub(crate) is_read_only: bool,
    /// False if other mounts of the file system may write.
    pub(crate) is_file_system_read_only: bool,
}

/// A running process of a service.
#[derive(Debug)]
pub(crate) struct ServiceProcess {
    pub(crate) program: PathBuf,
    /// Without the program's name.
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) working_dir: PathBuf,
    /// Each with the path that the process sees, which differs from the machine's in a container.
    pub(crate) open_files: Vec<(PathBuf, Metadata)>,
}

/// A thread of this process.
#[derive(Debug, PartialEq)]
pub(crate) struct Thread {
    pub(crate) id: u32,
    pub(crate) name: String,
    pub(crate) state: &'static str,
    pub(crate) cpu_seconds: f64,
}
