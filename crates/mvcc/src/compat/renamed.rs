//! Former names that released programs use.

use crate::store_reader::StoreReader;

impl StoreReader {
    /// The former name of [`StoreReader::lacks_space`].
    #[deprecated(note = "use `lacks_space`")]
    pub fn lacks_room(&self) -> bool {
        self.lacks_space()
    }
}
