//! Output of answers in etcdctl's five formats.
//!
//! | format | for | shows |
//! |---|---|---|
//! | simple | people, and scripts that want a value | the most important fields, one per line |
//! | fields | `grep` | every field, one per line |
//! | table | people | members and endpoints only |
//! | json | programs | every field that is not zero; keys and values in base64 |
//! | protobuf | programs | the encoded answer |

mod admin;
pub mod auth;
mod backup;
pub mod doctor;
mod endpoints;
mod fields;
pub mod grid;
pub mod heap;
mod history;
mod json;
mod kv;
mod lease;
mod printer;
mod simple;
mod space;
pub mod terminal;

pub use endpoints::{At, Health};
pub use printer::Printer;

#[cfg(test)]
#[path = "admin_tests.rs"]
mod admin_tests;
#[cfg(test)]
#[path = "auth_tests.rs"]
mod auth_tests;
#[cfg(test)]
#[path = "lease_tests.rs"]
mod lease_tests;
#[cfg(test)]
#[path = "tests.rs"]
mod tests;
