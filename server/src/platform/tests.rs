//! One contract for both twins.

use std::os::unix::net::{UnixListener, UnixStream};

/// Runs the contract on a twin. `$has_details` is true if it must know the start and the threads of the process.
macro_rules! contract {
    ($twin:ident, $has_details:expr) => {
        mod $twin {
            use super::*;
            use crate::platform::$twin as twin;

            #[test]
            fn this_process_has_memory() {
                let machine = twin::Machine::default();
                let resident = machine.resident_bytes().unwrap();
                assert!(resident > 1 << 20 && resident < machine.memory_bytes().unwrap());
            }

            #[test]
            fn the_usage_of_this_process_is_plausible_or_unknown() {
                let usage = twin::process_usage();
                assert!(usage.resident_bytes > Some(0) && usage.open_fds > Some(2), "{usage:?}");
                let details = [
                    usage.threads.map(|count| count > 0),
                    // The start time lies between 2020 and 2100.
                    usage.start_seconds.map(|start| (1.57e9..4.11e9).contains(&start)),
                    twin::threads().map(|threads| !threads.is_empty()),
                ];
                assert_eq!(details, [$has_details.then_some(true); 3], "{usage:?}");
            }

            #[test]
            fn an_alias_reaches_a_socket_whose_path_is_too_long() {
                let parent = tempfile::tempdir().unwrap();
                let dir = parent.path().join("long".repeat(40));
                std::fs::create_dir(&dir).unwrap();
                let aliases = [(); 2].map(|()| twin::DirAlias::of(&dir).unwrap());
                let _listener = UnixListener::bind(aliases[0].path().join("socket")).unwrap();
                UnixStream::connect(aliases[1].path().join("socket")).unwrap();
                drop(aliases);
                assert!(dir.join("socket").exists(), "dropping an alias removes nothing below it");
            }

            #[test]
            fn the_own_executable_exists() {
                assert!(twin::own_executable().unwrap().is_file());
            }
        }
    };
}

#[cfg(target_os = "linux")]
contract!(linux, true);
contract!(portable, cfg!(target_os = "macos"));
