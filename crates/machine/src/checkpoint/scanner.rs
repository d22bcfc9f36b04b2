//! Reads a checkpoint, a backup or a manifest from a file, and verifies every byte of it.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_disk::DiskFile;
use kvorum_lease::Table;

use super::format::{BACKUP_DIGEST_BYTES, CheckpointError, Header, Kind, padding_bytes};
use super::parser::{Parser, Part};
use crate::state::State;

/// Reads a file from start to end. The state is complete only once [`Scanner::next_block`] has returned None.
pub(super) struct Scanner<'a> {
    file: &'a dyn DiskFile,
    file_bytes: u64,
    parser: Parser,
    /// The checksum that the trailer ends with. Zero until it was read.
    stream_crc: u32,
    ending: Ending,
}

/// The data expected after the checkpoint in its file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Ending {
    /// None: the file ends with the checkpoint.
    Bare,
    /// The padding and digest of a backup. The digest is checked elsewhere.
    Sealed,
    /// Either of the two.
    Any,
}

impl<'a> Scanner<'a> {
    /// Reads the header of a file.
    pub(super) fn begin(
        file: &'a dyn DiskFile,
        path: &Path,
        kind: Kind,
        ending: Ending,
    ) -> Result<(Scanner<'a>, Header, State), CheckpointError> {
        let file_bytes = file.len().map_err(CheckpointError::io(path))?;
        let parser = Parser::new(path, kind);
        let mut scanner = Scanner { file, file_bytes, parser, stream_crc: 0, ending };
        loop {
            if let Some(Part::Header(begun)) = scanner.step()? {
                return Ok((scanner, begun.0, begun.1));
            }
        }
    }

    /// Reads users and roles, and the leases without their attached keys. Call it once, before reading the blocks.
    pub(super) fn leases(&mut self) -> Result<(Arc<AuthState>, Table), CheckpointError> {
        while self.parser.is_before_blocks() {
            self.step()?;
        }
        Ok(self.parser.take_leases())
    }

    /// Reads the next block. None at the end, once the whole file is verified.
    pub(super) fn next_block(&mut self) -> Result<Option<Bytes>, CheckpointError> {
        while self.parser.next_bytes().is_some() {
            match self.step()? {
                Some(Part::Block(block)) => return Ok(Some(block)),
                Some(Part::End(crc)) => self.stream_crc = crc,
                Some(Part::Header(_)) | None => {}
            }
        }
        self.check_ending().map(|()| None)
    }

    /// Reads the rest of the file.
    pub(super) fn finish(mut self) -> Result<(), CheckpointError> {
        while self.next_block()?.is_some() {}
        Ok(())
    }

    /// The checksum of the checkpoint. Valid once it was read to the end.
    pub(super) fn stream_crc(&self) -> u32 {
        self.stream_crc
    }

    pub(super) fn corrupt(&self, what: &'static str) -> CheckpointError {
        self.parser.corrupt(what)
    }

    fn step(&mut self) -> Result<Option<Part>, CheckpointError> {
        let count = self.parser.next_bytes().ok_or_else(|| self.parser.truncated())?;
        let bytes = self.read(self.parser.offset(), count)?;
        self.parser.feed(bytes)
    }

    /// Checks what follows the trailer. The digest of a backup is not compared here.
    fn check_ending(&self) -> Result<(), CheckpointError> {
        let end = self.parser.offset();
        match self.ending {
            Ending::Bare | Ending::Any if end == self.file_bytes => return Ok(()),
            Ending::Bare => return Err(self.corrupt("unexpected bytes after the trailer")),
            Ending::Any | Ending::Sealed => {}
        }
        let padding = self.read(end, padding_bytes(end))?;
        if padding.iter().any(|byte| *byte != 0) {
            return Err(self.corrupt("unexpected bytes after the trailer"));
        }
        let digest = end + padding.len() as u64;
        self.read(digest, BACKUP_DIGEST_BYTES)?;
        if digest + BACKUP_DIGEST_BYTES as u64 != self.file_bytes {
            return Err(self.corrupt("unexpected bytes after the digest"));
        }
        Ok(())
    }

    /// Reads `count` bytes. Memory is allocated only if the file is long enough, so a corrupt length costs nothing.
    fn read(&self, offset: u64, count: usize) -> Result<Bytes, CheckpointError> {
        if self.file_bytes.saturating_sub(offset) < count as u64 {
            return Err(self.parser.truncated());
        }
        let mut bytes = vec![0; count];
        let read = self.file.read_at(offset, &mut bytes);
        if read.map_err(CheckpointError::io(self.parser.path()))? != count {
            return Err(self.parser.truncated());
        }
        Ok(bytes.into())
    }
}
