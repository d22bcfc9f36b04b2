//! Items that programs written for versions 0.1.0 and 0.2.0 use, on top of segments. Nothing in this crate needs them.

#![allow(deprecated, reason = "these items refer to each other")]

mod backend;
mod methods;
mod relocation;
mod space;

pub use backend::{Backend, BackendError, BlockKey};
pub use methods::Hurry;
pub use relocation::{RelocateError, Relocated, Relocation};
pub use space::StoreSpace;
