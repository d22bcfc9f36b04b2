//! The calls on files that differ between systems. `linux` and `portable` have the same functions; the feature `portable`
//! selects the latter on Linux too.
//!
//! | function | Linux | portable |
//! |---|---|---|
//! | `sync_data`, `sync_dir` | `fdatasync`, `fsync` | `F_FULLFSYNC` where there is one, else `fsync` |
//! | `allocate` | `fallocate` | preallocates an empty file, and writes the holes and the new end of any other |
//! | `read_cached_at` | `RWF_NOWAIT` | always `WouldBlock`: the system cannot tell what is cached |
//! | `drop_cached` | `fadvise` | nothing |

#[cfg(target_os = "linux")]
#[cfg_attr(feature = "portable", allow(dead_code, reason = "the twin is in use"))]
mod linux;
#[cfg_attr(
    all(target_os = "linux", not(feature = "portable")),
    allow(dead_code, reason = "the twin is in use")
)]
mod portable;
#[cfg(test)]
mod tests;
mod zeroes;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
pub(crate) use self::portable::*;
