//! Names that programs written for earlier versions use.

/// The former name of the module `fuzz`.
#[deprecated(note = "use `fuzz`")]
pub mod hostile {
    pub use crate::fuzz::*;
}
