//! Internal to kvorum: checkers of histories, which test the requests and responses of a store's clients against the rules
//! of the API.
//!
//! This crate must never know a server, a clock, a network or how a history came about.

pub mod answers;
pub mod cluster;
pub mod custody;
pub mod doctor;
pub mod fault;
pub mod history;
pub mod keep_alive;
mod key_range;
pub mod lease;
pub mod linear;
pub mod local;
pub mod lock;
pub mod model;
pub mod monotonic;
pub mod quorum;
pub mod recovery;
pub mod report;
#[cfg(test)]
mod sample;
pub mod watch;
pub mod words;
