//! One binary for all tests that run kvorumctl against no server, or against a fake one.

mod backups;
#[allow(dead_code, reason = "the tests of the library use the rest")]
#[path = "../../../tests/suite/fake/mod.rs"]
mod fake;
mod history;
mod program;
mod tls;
