//! One binary for all integration tests of this crate: each links the whole crate.

mod entry;
mod generated;
mod wire_contract;
