//! The admin API for operators: the allocator, history, usage and quotas, findings, and the data of members.

pub use generated::*;

#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
mod generated {
    include!("generated/kvorum.admin.v1.rs");
}
