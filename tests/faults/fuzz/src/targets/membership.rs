//! An encoded membership, as in entries, checkpoints and the headers of snapshots.
//!
//! Input: the bytes.
//!
//! - A decoded membership has members, and encodes to bytes that decode to the same.

use bytes::Bytes;
use kvorum_consensus::fuzz;

use crate::samples;

/// Runs the target.
pub fn membership(bytes: &[u8]) {
    if let Ok(once) = fuzz::membership(Bytes::copy_from_slice(bytes)) {
        assert_eq!(fuzz::membership(once.clone()).ok(), Some(once));
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    vec![samples::membership().to_vec()]
}
