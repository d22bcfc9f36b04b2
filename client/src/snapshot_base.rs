//! The header of a backup file: its format, and the fields that a server needs to save what has changed since.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use kvorum_proto::admin::IncrementRequest;
use kvorum_types::{ByteCursor, UnexpectedEnd};

/// The magic number at the beginning of kvorum's format.
pub(crate) const MAGIC: [u8; 8] = *b"kvorumck";
/// The magic number of a database of etcd, and its offset.
pub(crate) const ETCD_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
pub(crate) const ETCD_MAGIC_OFFSET: usize = 16;
/// Length of the beginning of a backup that shows its format.
pub(crate) const BEGINNING_BYTES: usize = ETCD_MAGIC_OFFSET + ETCD_MAGIC.len();

/// Length of the SHA-256 digest at the end of a backup.
pub(crate) const DIGEST_BYTES: usize = 32;
/// Without the digest, the length of a backup is a multiple of this.
pub(crate) const ALIGN_BYTES: u64 = 512;

/// The part of the header before the metadata, whose length stands after magic and format version.
const FIXED_BYTES: usize = 48;
const STATE_LENGTH_OFFSET: usize = MAGIC.len() + size_of::<u32>();
const CRC_BYTES: usize = size_of::<u32>();
/// The longest metadata that is sent. It grows with the number of members that the cluster ever had.
const STATE_BYTES_MAX: usize = 1024 * 1024;

/// A length of zero, the number of chunks, the length of everything before, and a checksum.
const TRAILER_BYTES: usize = 20;
/// The end of a backup in which its trailer lies, before the digest.
const END_BYTES: usize = ALIGN_BYTES as usize + TRAILER_BYTES;

/// Format of a backup.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum SnapshotFormat {
    /// That of kvorum, which also has quotas and the times of changes, and can be continued by increments.
    #[default]
    Kvorum,
    /// That of etcd, which `etcdutl snapshot restore` takes.
    Etcd,
}

impl SnapshotFormat {
    pub(crate) fn name(self) -> &'static str {
        match self {
            SnapshotFormat::Kvorum => "kvorum",
            SnapshotFormat::Etcd => "etcd",
        }
    }
}

/// The format of a backup that begins with these bytes.
pub(crate) fn format_of(beginning: &[u8]) -> Option<SnapshotFormat> {
    if beginning.starts_with(&MAGIC) {
        return Some(SnapshotFormat::Kvorum);
    }
    let is_etcds = beginning.get(ETCD_MAGIC_OFFSET..BEGINNING_BYTES) == Some(&ETCD_MAGIC);
    is_etcds.then_some(SnapshotFormat::Etcd)
}

/// An earlier backup, full or an increment, for [`Client::snapshot_since`](crate::Client::snapshot_since).
#[derive(Clone, Debug)]
pub struct SnapshotBase {
    header: Bytes,
    digest: Bytes,
}

/// The reason why a file cannot be continued by an increment.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotBaseError {
    /// The file could not be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is in etcd's format.
    #[error(
        "it is in etcd's format, which has no increments: save a full backup without --format etcd first"
    )]
    EtcdFormat,
    /// The file is something else.
    #[error("it is not a backup")]
    NotABackup,
    /// The end is missing.
    #[error("it is incomplete or corrupt")]
    Incomplete,
}

impl From<UnexpectedEnd> for SnapshotBaseError {
    fn from(_: UnexpectedEnd) -> SnapshotBaseError {
        SnapshotBaseError::Incomplete
    }
}

impl SnapshotBase {
    /// Reads the beginning and the end of a backup file. What lies between them is not verified: a restore does that.
    pub fn read(file: &mut (impl Read + Seek)) -> Result<SnapshotBase, SnapshotBaseError> {
        let bytes = file.seek(SeekFrom::End(0))?;
        let fixed = read_at(file, 0, FIXED_BYTES)?;
        if format_of(&fixed) == Some(SnapshotFormat::Etcd) {
            return Err(SnapshotBaseError::EtcdFormat);
        }
        if !fixed.starts_with(&MAGIC) {
            return Err(SnapshotBaseError::NotABackup);
        }
        let mut cursor = ByteCursor::new(&fixed);
        cursor.take(STATE_LENGTH_OFFSET)?;
        let state_bytes = usize::try_from(cursor.take_u32()?).unwrap_or(usize::MAX);
        if state_bytes > STATE_BYTES_MAX {
            return Err(SnapshotBaseError::Incomplete);
        }
        let header = read_at(file, 0, FIXED_BYTES + state_bytes + CRC_BYTES)?;
        let covered = bytes.checked_sub(DIGEST_BYTES as u64);
        let covered = covered.filter(|covered| covered.is_multiple_of(ALIGN_BYTES));
        let covered = covered.ok_or(SnapshotBaseError::Incomplete)?;
        let end_bytes = END_BYTES.min(usize::try_from(covered).unwrap_or(END_BYTES));
        let end = read_at(file, covered - end_bytes as u64, end_bytes)?;
        if !has_trailer(&end, covered) {
            return Err(SnapshotBaseError::Incomplete);
        }
        let digest = read_at(file, covered, DIGEST_BYTES)?;
        Ok(SnapshotBase { header: header.into(), digest: digest.into() })
    }

    pub(crate) fn request(&self) -> IncrementRequest {
        IncrementRequest { header: self.header.clone(), digest: self.digest.clone() }
    }
}

/// Reads exactly `count` bytes.
fn read_at(
    file: &mut (impl Read + Seek),
    offset: u64,
    count: usize,
) -> Result<Vec<u8>, SnapshotBaseError> {
    file.seek(SeekFrom::Start(offset))?;
    let mut bytes = vec![0; count];
    match file.read_exact(&mut bytes) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(SnapshotBaseError::Incomplete)
        }
        read => Ok(read.map(|()| bytes)?),
    }
}

/// True if a checkpoint ends within `end`, with nothing but zeros behind it. `covered` is the offset after `end`.
fn has_trailer(end: &[u8], covered: u64) -> bool {
    // The last bytes of the trailer are a checksum, which may end with zeros too.
    let zeros = end.iter().rev().take_while(|byte| **byte == 0).count();
    (0..=zeros).any(|padding| {
        let trailer_bytes = padding + TRAILER_BYTES;
        let start = end.len().checked_sub(trailer_bytes);
        let length = start.and_then(|start| stream_length(end.get(start..)?));
        length.is_some() && length == covered.checked_sub(trailer_bytes as u64)
    })
}

/// The length of everything before a trailer. None if it does not begin like one.
fn stream_length(trailer: &[u8]) -> Option<u64> {
    let mut trailer = ByteCursor::new(trailer);
    let zero = trailer.take_u32().ok()?;
    let _chunk_count = trailer.take_u32().ok()?;
    let length = trailer.take_u64().ok()?;
    (zero == 0).then_some(length)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// A backup with an empty metadata and `chunk_bytes` bytes in place of the chunks.
    fn backup(chunk_bytes: usize) -> Vec<u8> {
        let mut bytes = vec![0; FIXED_BYTES + CRC_BYTES];
        bytes[..MAGIC.len()].copy_from_slice(&MAGIC);
        bytes.resize(bytes.len() + chunk_bytes, 7);
        let before = bytes.len() as u64;
        bytes.extend([0, 0, 0, 0, 1, 0, 0, 0]);
        bytes.extend(before.to_le_bytes());
        bytes.extend([9, 9, 9, 0]);
        bytes.resize(bytes.len().next_multiple_of(512), 0);
        bytes.extend([5; DIGEST_BYTES]);
        bytes
    }

    fn read(bytes: &[u8]) -> Result<SnapshotBase, SnapshotBaseError> {
        SnapshotBase::read(&mut Cursor::new(bytes))
    }

    #[test]
    fn whole_backups_of_every_length_are_taken() {
        for chunk_bytes in 1..1100 {
            let bytes = backup(chunk_bytes);
            let base = read(&bytes).unwrap_or_else(|error| panic!("{chunk_bytes}: {error}"));
            assert_eq!(base.header, bytes[..FIXED_BYTES + CRC_BYTES]);
            assert_eq!(base.digest, [5; DIGEST_BYTES][..]);
        }
    }

    #[test]
    fn a_torn_backup_is_refused_wherever_it_ends() {
        let bytes = backup(3000);
        for length in 0..bytes.len() {
            assert!(read(&bytes[..length]).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn other_files_are_distinguished() {
        let mut etcds = vec![0; 8192];
        etcds[ETCD_MAGIC_OFFSET..][..4].copy_from_slice(&ETCD_MAGIC);
        assert!(matches!(read(&etcds), Err(SnapshotBaseError::EtcdFormat)));
        assert!(matches!(read(&[1; 1000]), Err(SnapshotBaseError::NotABackup)));
        assert!(matches!(read(b""), Err(SnapshotBaseError::Incomplete)));
    }
}
