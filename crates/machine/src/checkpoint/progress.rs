//! The progress of a backup that is being written.

/// The result of one step.
#[derive(Debug)]
pub enum Progress<D> {
    /// More steps are needed.
    More {
        /// The number of bytes written so far.
        written_bytes: u64,
    },
    /// The backup is complete. Do not call `step` again.
    Done(D),
}
