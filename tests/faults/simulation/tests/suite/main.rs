//! One binary for all integration tests of this crate: each links the whole crate.

mod backups;
mod calm;
mod faults;
mod lifecycle;
mod migration;
mod patches;
mod scaling;
mod script;
mod seeds;
mod shrinking;
mod signs;
mod starts;
mod witness;
mod zones;
