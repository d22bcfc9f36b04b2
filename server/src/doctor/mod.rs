//! Finds the faults of a cluster, and says how to mend them.
//!
//! ```text
//!  metrics, store, certificates --every 10 s--> samples --> report --peer port--> the member that is asked --> findings
//!                                                             \--> comparison: each member, after each compaction
//! ```
//!
//! A report holds figures and no verdict, so the member that is asked judges all alike. Nothing here needs a leader or changes
//! the cluster. `docs/doctor.md` lists the findings.
//!
//! It may use `net`, `telemetry`, `tasks`, `limits` and `config`.

mod backups;
mod comparison;
mod examination;
mod findings;
mod report;
mod samples;

pub(crate) use backups::LocationError;
pub(crate) use examination::Doctor;
pub(crate) use report::Sources;
