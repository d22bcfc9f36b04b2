//! Items that programs written for earlier versions use. Nothing in this crate needs them.

#![allow(deprecated, reason = "these items refer to each other")]

mod backend;
mod defragmenter;
mod errors;
mod renamed;

pub use backend::{BackendKind, KeptStores};
pub use defragmenter::Defragmenter;
pub use errors::{DefragmentError, Refusal, StoreSetupError};
