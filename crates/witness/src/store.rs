//! The interface of a witness's location: short texts that change by conditional writes.

use std::fmt::Debug;
use std::pin::Pin;

/// A bucket or a folder that all voters share.
pub trait Store: Debug + Send + Sync {
    /// Makes a call on the object `name`. It never blocks, and may take effect after its future is dropped.
    fn call(&self, name: &str, call: Call) -> PendingAnswer;
}

/// An operation on one object. A text has only lower-case letters, digits and `-`, and is never written twice with success.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Call {
    /// Reads the object.
    Read,
    /// Writes the first text under a name that has never been used, or that has only had this text.
    Create(String),
    /// Writes a text durably, if the object still has this version.
    Replace(Version, String),
    /// Deletes the object, if it exists.
    Delete,
}

/// The object after a call, or None if it is missing.
pub type Answer = Result<Option<Stored>, StoreError>;

/// A call in flight.
pub type PendingAnswer = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// An object's content.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Stored {
    /// The text, which may be damaged.
    pub text: String,
    /// The condition for replacing it.
    pub version: Version,
}

/// A store's name for one content of an object. It may be a hash of that content.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Version {
    /// The entity tag.
    pub tag: Option<String>,
    /// The generation, which some stores compare instead.
    pub generation: Option<String>,
}

/// The failure of a call. A write may have happened after either: its client may have repeated it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum StoreError {
    /// The object does not meet the condition.
    #[error("the location refuses a conditional write")]
    Conflict,
    /// There is no answer, or an error. A write may still happen later.
    #[error("{0}")]
    Failed(String),
}

impl Stored {
    /// An object in a store whose versions are the texts themselves.
    pub(crate) fn of_text(text: String) -> Stored {
        Stored { version: Version { tag: Some(text.clone()), generation: None }, text }
    }
}
