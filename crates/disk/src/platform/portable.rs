//! Calls on files for macOS and other Unix systems.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, StatVfs};
use rustix::io::{Errno, retry_on_intr};

use super::zeroes::{WRITE_BYTES_MAX, write_zeroes};

/// The errors by which a file system says that it lacks a call, as network file systems do.
const UNSUPPORTED: [Errno; 5] =
    [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY, Errno::INVAL, Errno::NOSYS];

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// On macOS `fsync` leaves the bytes in the drive's cache, and only `F_FULLFSYNC` makes them durable.
pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    let full_sync = || {
        cfg_select! {
            target_vendor = "apple" => rustix::fs::fcntl_fullfsync(file),
            _ => Err(Errno::NOTSUP),
        }
    };
    sync_with_fallback(full_sync, || rustix::fs::fsync(file))
}

pub(crate) fn sync_dir(dir: &File) -> io::Result<()> {
    sync_data(dir)
}

/// Falls back to `plain_sync` only if `full_sync` is unsupported. After any other error the kernel may have dropped the
/// bytes, so a second sync that succeeds would hide their loss.
pub(super) fn sync_with_fallback(
    full_sync: impl FnMut() -> Result<(), Errno>,
    plain_sync: impl FnMut() -> Result<(), Errno>,
) -> io::Result<()> {
    match retry_on_intr(full_sync) {
        Err(error) if UNSUPPORTED.contains(&error) => Ok(retry_on_intr(plain_sync)?),
        synced => Ok(synced?),
    }
}

/// Fills the holes of the file, and allocates the blocks beyond its end. After a failure those are free again.
pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    let length = file.metadata()?.len();
    if !has_blocks(file, length)? {
        fill_holes(file, length.min(bytes))?;
    }
    if length >= bytes {
        return Ok(());
    }
    let extend = || {
        if length == 0 && preallocate(file, bytes)? {
            return Ok(());
        }
        write_zeroes(file, length..bytes)
    };
    extend().inspect_err(|_| drop(file.set_len(length)))
}

/// Allocates blocks without writing them. Returns false if the file system has not taken them.
///
/// The file must be empty: on macOS this is `F_PREALLOCATE`, which adds `bytes` to the blocks that the file has.
fn preallocate(file: &File, bytes: u64) -> io::Result<bool> {
    match retry_on_intr(|| rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)) {
        Ok(()) => has_blocks(file, bytes),
        Err(error) if UNSUPPORTED.contains(&error) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn has_blocks(file: &File, bytes: u64) -> io::Result<bool> {
    Ok(file.metadata()?.blocks().saturating_mul(STAT_BLOCK_BYTES) >= bytes)
}

/// Writes the first `bytes` bytes again, so that a sparse file gets blocks for them.
fn fill_holes(file: &File, bytes: u64) -> io::Result<()> {
    let mut buffer = vec![0; WRITE_BYTES_MAX as usize];
    for offset in (0..bytes).step_by(buffer.len()) {
        let chunk = &mut buffer[..(bytes - offset).min(WRITE_BYTES_MAX) as usize];
        file.read_exact_at(chunk, offset)?;
        file.write_all_at(chunk, offset)?;
    }
    Ok(())
}

pub(crate) fn read_cached_at(_: &File, _offset: u64, _into: &mut [u8]) -> io::Result<usize> {
    Err(io::ErrorKind::WouldBlock.into())
}

pub(crate) fn drop_cached(_: &File, _offset: u64, _bytes: u64) {}

pub(crate) fn file_system_stats(dir: &Path) -> io::Result<StatVfs> {
    let stats = rustix::fs::statvfs(dir)?;
    // On macOS `statvfs` counts blocks in 32 bits, which is too few from 16 TiB on.
    #[cfg(target_vendor = "apple")]
    let stats = {
        let wide = rustix::fs::statfs(dir)?;
        let f_frsize = wide.f_bsize.into();
        StatVfs { f_blocks: wide.f_blocks, f_bavail: wide.f_bavail, f_frsize, ..stats }
    };
    Ok(stats)
}
