//! One binary for all integration tests of this crate: each links the whole crate.

mod calm;
mod faults;
mod patches;
mod seeds;
mod shrinking;
