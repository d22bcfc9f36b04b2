//! Reads a checkpoint or a backup, and verifies every byte of it.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::Rules;
use kvorum_disk::DiskFile;
use kvorum_lease::Table;
use kvorum_lease::chunk::Decoder;
use kvorum_types::{ByteCursor, UnexpectedEnd};

use super::format::{
    BACKUP_DIGEST_BYTES, CHUNK_BYTES_MAX, CHUNK_CRC_OFFSET, CRC_BYTES, CheckpointError,
    FixedHeader, HEADER_FIXED_BYTES, Header, MAGIC, STATE_BYTES_MAX, padding_bytes,
};
use crate::state::State;

/// Reads a checkpoint from start to end and returns only data whose checksum matched.
///
/// The state is complete only once [`Scanner::next_chunk`] has returned None: the trailer, which covers the whole
/// stream, is checked last.
pub(crate) struct Scanner<'a> {
    file: &'a dyn DiskFile,
    path: &'a Path,
    file_bytes: u64,
    offset: u64,
    /// The offset of the header, chunk or trailer being read.
    part_offset: u64,
    /// The checksum of everything before `offset`.
    crc: u32,
    /// The checksum that the trailer ends with. Zero until it was read.
    stream_crc: u32,
    chunk_count: u32,
    /// True while the next chunk holds users and roles.
    has_auth: bool,
    /// True while the next chunks hold leases.
    has_leases: bool,
    auth: Arc<Rules>,
    ending: Ending,
}

/// The data expected after the checkpoint in its file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Ending {
    /// None: the file ends with the checkpoint.
    Bare,
    /// The padding and digest of a backup. The digest is checked elsewhere.
    Sealed,
    /// Either of the two.
    Any,
}

impl<'a> Scanner<'a> {
    /// Reads the header of a file that holds only a checkpoint.
    pub(crate) fn begin(
        file: &'a dyn DiskFile,
        path: &'a Path,
    ) -> Result<(Scanner<'a>, Header, State), CheckpointError> {
        let begun = Scanner::begin_with(file, path, Ending::Bare)?;
        if begun.1.is_increment {
            return Err(CheckpointError::Increment { path: path.to_owned() });
        }
        Ok(begun)
    }

    /// Reads the header of a file that ends as `ending` says.
    pub(super) fn begin_with(
        file: &'a dyn DiskFile,
        path: &'a Path,
        ending: Ending,
    ) -> Result<(Scanner<'a>, Header, State), CheckpointError> {
        let file_bytes = file.len().map_err(CheckpointError::io(path))?;
        let mut scanner = Scanner {
            file,
            path,
            file_bytes,
            offset: 0,
            part_offset: 0,
            crc: 0,
            stream_crc: 0,
            chunk_count: 0,
            has_auth: false,
            has_leases: false,
            auth: Arc::default(),
            ending,
        };
        let header = scanner.header()?;
        (scanner.has_auth, scanner.has_leases) = (header.has_auth, header.has_leases);
        let state = State::decode(&header.state)
            .map_err(|source| CheckpointError::State { path: path.to_owned(), source })?;
        if state.applied != Some(header.position) {
            return Err(scanner.corrupt("the metadata belongs to another log position"));
        }
        Ok((scanner, header, state))
    }

    fn header(&mut self) -> Result<Header, CheckpointError> {
        let fixed = self.read(HEADER_FIXED_BYTES)?;
        let fixed =
            FixedHeader::parse(&fixed).map_err(|_| self.corrupt("the header is truncated"))?;
        if fixed.magic != MAGIC {
            return Err(self.corrupt("this is not a checkpoint"));
        }
        if fixed.state_bytes > STATE_BYTES_MAX {
            return Err(self.corrupt("the metadata is too long"));
        }
        let state = self.read(fixed.state_bytes)?;
        let crc = self.crc;
        if self.read_u32()? != crc {
            return Err(self.corrupt("the header's checksum does not match"));
        }
        // Checked after the checksum, so that a damaged version number is reported as damage.
        Header::of(&fixed, state).ok_or_else(|| {
            let (path, found) = (self.path.to_owned(), fixed.format_version);
            CheckpointError::UnknownFormatVersion { path, found }
        })
    }

    /// Reads users, roles and leases, without the leases' attached keys. Call it once, before reading the blocks.
    ///
    /// The leases can be trusted before the rest is read: chunks are numbered from the beginning, and the last chunk of
    /// leases is marked as the last.
    pub(crate) fn leases(&mut self) -> Result<Table, CheckpointError> {
        assert_eq!(self.chunk_count, 0, "leases stand before the blocks");
        if std::mem::take(&mut self.has_auth) {
            let chunk = self.next_chunk()?;
            let chunk = chunk.ok_or_else(|| self.corrupt("users and roles are missing"))?;
            self.auth = Rules::decode(&chunk).map(Arc::new).map_err(|source| {
                let path = self.path.to_owned();
                CheckpointError::Auth { path, source }
            })?;
        }
        let mut decoder = Decoder::new();
        while self.has_leases {
            let chunk = self.next_chunk()?.ok_or_else(|| self.corrupt("the leases are missing"))?;
            let is_last = decoder.push(&chunk).map_err(|source| {
                let path = self.path.to_owned();
                CheckpointError::Leases { path, source }
            })?;
            self.has_leases = !is_last;
        }
        Ok(decoder.finish())
    }

    /// The users and roles. Known once the leases were read.
    pub(crate) fn auth(&self) -> Arc<Rules> {
        self.auth.clone()
    }

    /// Reads the next chunk. None at the end, once the whole stream is verified.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Bytes>, CheckpointError> {
        self.part_offset = self.offset;
        let begin = self.read(CHUNK_CRC_OFFSET)?;
        let mut cursor = ByteCursor::new(&begin);
        let cut = |_: UnexpectedEnd| self.corrupt("the file is truncated");
        let (length, number) = (cursor.take_u32().map_err(cut)?, cursor.take_u32().map_err(cut)?);
        if number != self.chunk_count {
            return Err(self.corrupt("a chunk is missing"));
        }
        if length == 0 {
            return self.trailer().map(|()| None);
        }
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > CHUNK_BYTES_MAX {
            return Err(self.corrupt("a chunk is too long"));
        }
        let mut rest = self.read(CRC_BYTES.saturating_add(length))?;
        let crc = rest.split_to(CRC_BYTES);
        let crc =
            ByteCursor::new(&crc).take_u32().map_err(|_| self.corrupt("the file is truncated"))?;
        if crc32c::crc32c_append(crc32c::crc32c(&begin), &rest) != crc {
            return Err(self.corrupt("a chunk's checksum does not match"));
        }
        self.chunk_count = self.chunk_count.saturating_add(1);
        Ok(Some(rest))
    }

    /// Reads and checks the rest of the trailer, after its first two fields.
    fn trailer(&mut self) -> Result<(), CheckpointError> {
        let stream_bytes = self.read(size_of::<u64>())?;
        let stream_bytes = ByteCursor::new(&stream_bytes).take_u64().ok();
        let crc = self.crc;
        if self.read_u32()? != crc {
            return Err(self.corrupt("the checkpoint's checksum does not match"));
        }
        // Not `self.crc`, which covers this checksum too by now: that is the same number for every checkpoint.
        self.stream_crc = crc;
        if stream_bytes != Some(self.part_offset) {
            return Err(self.corrupt("the checkpoint's length does not match"));
        }
        let is_bare = self.offset == self.file_bytes;
        match self.ending {
            Ending::Bare if is_bare => Ok(()),
            Ending::Bare => Err(self.corrupt("unexpected bytes after the trailer")),
            Ending::Any if is_bare => Ok(()),
            Ending::Any | Ending::Sealed => self.seal(),
        }
    }

    /// Reads the padding and digest of a backup. The digest is not compared here.
    fn seal(&mut self) -> Result<(), CheckpointError> {
        let padding = self.read(padding_bytes(self.offset))?;
        if padding.iter().any(|byte| *byte != 0) {
            return Err(self.corrupt("unexpected bytes after the trailer"));
        }
        self.read(BACKUP_DIGEST_BYTES)?;
        if self.offset != self.file_bytes {
            return Err(self.corrupt("unexpected bytes after the digest"));
        }
        Ok(())
    }

    /// The checksum of the checkpoint. Valid once it was read to the end.
    pub(super) fn stream_crc(&self) -> u32 {
        self.stream_crc
    }

    fn read_u32(&mut self) -> Result<u32, CheckpointError> {
        let bytes = self.read(size_of::<u32>())?;
        ByteCursor::new(&bytes).take_u32().map_err(|_| self.corrupt("the file is truncated"))
    }

    /// Reads the next `count` bytes. Memory is allocated only if the file is long enough, so a damaged length costs
    /// nothing.
    fn read(&mut self, count: usize) -> Result<Bytes, CheckpointError> {
        if self.file_bytes - self.offset < count as u64 {
            return Err(self.corrupt("the file is truncated"));
        }
        let mut bytes = vec![0; count];
        let read_count =
            self.file.read_at(self.offset, &mut bytes).map_err(CheckpointError::io(self.path))?;
        if read_count != count {
            return Err(self.corrupt("the file is truncated"));
        }
        self.offset += count as u64;
        self.crc = crc32c::crc32c_append(self.crc, &bytes);
        Ok(bytes.into())
    }

    pub(super) fn corrupt(&self, what: &'static str) -> CheckpointError {
        CheckpointError::Corrupt { path: self.path.to_owned(), offset: self.part_offset, what }
    }
}
