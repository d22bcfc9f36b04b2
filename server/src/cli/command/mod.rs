//! Entry point of the executable `kvorum`: a member with `kvorum [flags]`, or a subcommand such as `kvorum snapshot restore`.
//!
//! | exit code | after |
//! |---|---|
//! | 0 | SIGTERM or SIGINT; a printed text such as `--help`; as in etcd, a member without autopilot that was removed |
//! | 1 | a member that did not start or that stopped because of an error; a subcommand that failed |
//! | 2 | an invalid command line |

mod entry;
mod mistakes;
mod subcommand;

pub use entry::run;
