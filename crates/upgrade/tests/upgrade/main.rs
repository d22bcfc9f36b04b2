//! Tests on the data directories that the releases have written, on a disk that fails.

mod conversion;
mod reading;
mod released;
