//! Items that programs written for versions 0.1.0 and 0.2.0 use. Nothing in this crate needs them.

#![allow(deprecated, reason = "these items refer to each other")]

mod backend;
mod defragmenter;
mod errors;

pub use backend::{BackendKind, KeptStores};
pub use defragmenter::Defragmenter;
pub use errors::{DefragmentError, Refusal, StoreSetupError};
