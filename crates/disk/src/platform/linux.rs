//! Calls on files that only Linux has.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, StatVfs};
use rustix::io::{Errno, ReadWriteFlags};

use super::zeroes::write_zeroes;

pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

pub(crate) fn sync_dir(dir: &File) -> io::Result<()> {
    dir.sync_all()
}

pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    loop {
        match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
            Err(Errno::INTR) => {}
            Err(Errno::OPNOTSUPP) => return write_zeroes(file, file.metadata()?.len()..bytes),
            allocated => return Ok(allocated?),
        }
    }
}

pub(crate) fn read_cached_at(file: &File, offset: u64, into: &mut [u8]) -> io::Result<usize> {
    let length = into.len();
    let parts = &mut [IoSliceMut::new(into)];
    match rustix::io::preadv2(file, parts, offset, ReadWriteFlags::NOWAIT) {
        Ok(count) if count == length => Ok(count),
        // Only a read that may wait tells the end of the file, or a failure, from bytes that are not cached.
        Ok(_) | Err(_) => Err(io::ErrorKind::WouldBlock.into()),
    }
}

/// Starts to write the changed pages of a range, and drops those that are not being written.
pub(crate) fn drop_cached(file: &File, offset: u64, bytes: u64) {
    if let Some(bytes) = NonZeroU64::new(bytes) {
        let _ = rustix::fs::fadvise(file, offset, Some(bytes), Advice::DontNeed);
    }
}

pub(crate) fn file_system_stats(dir: &Path) -> io::Result<StatVfs> {
    Ok(rustix::fs::statvfs(dir)?)
}
