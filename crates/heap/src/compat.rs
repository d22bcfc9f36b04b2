//! Former names that released programs use.

use crate::heap::{Heap, HeapError};
use crate::stats::{ArenaStats, HeapStats};

/// The former name of [`HeapStats`].
#[deprecated(note = "use `HeapStats`")]
pub type Readings = HeapStats;

/// The former name of [`ArenaStats`].
#[deprecated(note = "use `ArenaStats`")]
pub type ArenaReading = ArenaStats;

impl Heap {
    /// The former name of [`Heap::stats`].
    #[deprecated(note = "use `stats`")]
    pub fn readings(&self) -> Result<HeapStats, HeapError> {
        self.stats()
    }
}
