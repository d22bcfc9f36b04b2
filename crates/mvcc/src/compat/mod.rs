//! Items that programs written for earlier versions use, on top of segments. Nothing in this crate needs them.

#![allow(deprecated, reason = "these items refer to each other")]

mod backend;
mod methods;
mod options;
mod relocation;
mod renamed;
mod space;

pub use backend::{Backend, BackendError, BlockKey};
pub use methods::Hurry;
pub use options::Options;
pub use relocation::{RelocateError, Relocated, Relocation};
pub use space::StoreSpace;
