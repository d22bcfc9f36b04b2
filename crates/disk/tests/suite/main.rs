//! One binary for all integration tests of this crate: each links the whole crate.

mod conformance;
mod faults;
mod silent;
