//! Allocation of blocks by writing them, which every file system supports.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

pub(super) const WRITE_BYTES_MAX: u64 = 64 * 1024;

/// Overwrites a range of the file with zeroes.
pub(super) fn write_zeroes(file: &File, range: Range<u64>) -> io::Result<()> {
    let zeroes = vec![0; WRITE_BYTES_MAX as usize];
    let mut offset = range.start;
    while offset < range.end {
        let count = (range.end - offset).min(WRITE_BYTES_MAX);
        file.write_all_at(&zeroes[..count as usize], offset)?;
        offset += count;
    }
    Ok(())
}
