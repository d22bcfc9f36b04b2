//! Internal to kvorum: profiles in the format of pprof, with a value for each call stack, as `go tool pprof` and most other
//! profilers read it.
//!
//! This crate must never measure anything. Its callers do, and add what they found to a [`Profile`].

mod messages;
mod names;
mod profile;

pub use profile::{Frame, Kind, Mapping, Profile};
