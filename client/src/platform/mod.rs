//! The calls that differ between systems: the clock of leases, the arguments in the process list, and for `kvorumctl` syncs
//! and the usage of processes. This is not part of the API.
//!
//! `linux` and `portable` have the same items; the feature `portable` selects the latter on Linux too.

#[cfg(any(target_os = "linux", target_os = "android"))]
#[cfg_attr(feature = "portable", allow(dead_code, reason = "the twin is in use"))]
mod linux;
#[cfg_attr(
    all(any(target_os = "linux", target_os = "android"), not(feature = "portable")),
    allow(dead_code, reason = "the twin is in use")
)]
mod portable;

use std::time::Duration;

#[cfg(all(any(target_os = "linux", target_os = "android"), not(feature = "portable")))]
pub use self::linux::*;
#[cfg(not(all(any(target_os = "linux", target_os = "android"), not(feature = "portable"))))]
pub use self::portable::*;

/// The resource usage of a process since its start.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ProcessUsage {
    /// User and system time of all its threads, including those that have ended.
    pub cpu: Duration,
    /// Resident memory now.
    pub resident_bytes: u64,
    /// Highest resident memory; `None` if the system does not report it.
    pub resident_bytes_max: Option<u64>,
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use rustix::time::clock_gettime;

    use super::*;

    macro_rules! contract {
        ($twin:ident) => {
            mod $twin {
                use super::*;
                use crate::platform::$twin as twin;

                #[test]
                fn the_clock_advances() {
                    let before = clock_gettime(twin::LEASE_CLOCK);
                    std::thread::sleep(Duration::from_millis(2));
                    assert!(clock_gettime(twin::LEASE_CLOCK) > before);
                }

                #[test]
                fn a_running_process_has_a_usage_and_a_missing_one_has_none() {
                    assert_eq!(twin::process_usage(u32::MAX), None);
                    assert!(twin::own_cpu().is_some());
                    if stringify!($twin) == "portable" && !has_ps() {
                        return eprintln!("not tested, this machine has no ps");
                    }
                    let usage = twin::process_usage(std::process::id()).unwrap();
                    assert!(usage.resident_bytes > 1 << 20, "{usage:?}");
                }

                #[test]
                fn a_directory_is_synced() {
                    twin::sync_all(&File::open(std::env::temp_dir()).unwrap()).unwrap();
                }
            }
        };
    }

    #[cfg(target_os = "linux")]
    contract!(linux);
    contract!(portable);

    fn has_ps() -> bool {
        std::process::Command::new("ps").output().is_ok()
    }
}
