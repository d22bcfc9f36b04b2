//! Moves of a store. Earlier versions defragmented by moving a store into a new backend.

use std::sync::Arc;
use std::{fmt, io};

use super::backend::{Backend, BackendError};
use crate::store_reader::StoreReader;

/// The reason a store was not moved. It stays in use, and no data is lost.
#[deprecated(note = "use `StoreReader::defragment`")]
#[derive(Clone, Debug, thiserror::Error)]
pub enum RelocateError {
    /// Another move is in progress.
    #[error("the store is already being moved")]
    UnderWay,
    /// The target could not be written.
    #[error("cannot write to the new store: {0}")]
    Target(Arc<dyn std::error::Error + Send + Sync>),
    /// The store was closed before the move was finished.
    #[error("the store was replaced or closed before the move was finished")]
    Overtaken,
}

impl From<BackendError> for RelocateError {
    fn from(error: BackendError) -> RelocateError {
        RelocateError::Target(Arc::new(error))
    }
}

/// The result of a move.
#[deprecated(note = "use `StoreReader::sizes`")]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Relocated {
    /// The size of the store's files before the move, in bytes.
    pub bytes_before: u64,
    /// The size of the store's files after the move, in bytes.
    pub bytes_after: u64,
}

type Ended = Box<dyn FnOnce(Result<Relocated, RelocateError>) + Send>;

/// A request to move a store into a [`Backend`].
#[deprecated(note = "use `StoreReader::defragment`")]
pub struct Relocation {
    /// None once it was called.
    ended: Option<Ended>,
}

impl Relocation {
    /// Creates a request. `ended` is always called with its result.
    pub fn new(
        _to: Arc<dyn Backend>,
        _switch: impl FnOnce(&Arc<dyn Backend>) -> Result<(), RelocateError> + Send + 'static,
        ended: impl FnOnce(Result<Relocated, RelocateError>) + Send + 'static,
    ) -> Relocation {
        Relocation { ended: Some(Box::new(ended)) }
    }

    fn fail(&mut self, error: RelocateError) {
        if let Some(ended) = self.ended.take() {
            ended(Err(error));
        }
    }
}

impl Drop for Relocation {
    fn drop(&mut self) {
        self.fail(RelocateError::Overtaken);
    }
}

impl fmt::Debug for Relocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Relocation").finish_non_exhaustive()
    }
}

impl StoreReader {
    /// Ends the request with [`RelocateError::Target`]. The segments are a member's only copy of its state, and a backend
    /// promises no durability.
    #[deprecated(note = "use `defragment`; a store cannot move into a backend")]
    pub fn relocate(&self, mut relocation: Relocation) {
        let error = io::Error::new(io::ErrorKind::Unsupported, "a store is kept only in segments");
        relocation.fail(RelocateError::Target(Arc::new(error)));
    }
}
