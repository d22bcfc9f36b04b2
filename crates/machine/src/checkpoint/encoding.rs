//! The encoded parts of a checkpoint or backup, in their order.

use bytes::{Bytes, BytesMut};
use kvorum_lease::chunk::Encoder;
use kvorum_mvcc::{Export, Read};

use super::backup::Seal;
use super::format::{
    self, BACKUP_DIGEST_BYTES, CheckpointError, ChunkHead, Header, TRAILER_BYTES, padding_bytes,
};
use super::metadata::BackupMetadata;
use crate::pin::Pin;

/// The least that a part has unless it is the last; a part may exceed it by one block. Encoding one takes less than
/// a millisecond, for which requests may have to wait if all cores are busy.
const PART_BYTES: usize = 256 * 1024;

/// A header with chunks, encoded part by part.
pub(super) struct Encoding<C> {
    header: Header,
    chunks: C,
    /// The digest for the end of a backup. None for one of the member's own checkpoints.
    seal: Option<Seal>,
    encoded_bytes: u64,
    /// The checksum of everything encoded so far.
    crc: u32,
    chunk_count: u32,
    is_done: bool,
}

impl<C: Iterator<Item = Result<Bytes, CheckpointError>>> Encoding<C> {
    /// The chunks are users and roles, if there are any, then leases, then the blocks of the store.
    pub(super) fn new(header: Header, chunks: C, seal: Option<Seal>) -> Encoding<C> {
        let (encoded_bytes, crc, chunk_count, is_done) = (0, 0, 0, false);
        Encoding { header, chunks, seal, encoded_bytes, crc, chunk_count, is_done }
    }

    pub(super) fn header(&self) -> &Header {
        &self.header
    }

    /// The length of everything encoded so far.
    pub(super) fn encoded_bytes(&self) -> u64 {
        self.encoded_bytes
    }

    /// True after the last part.
    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the next part. None after the last one.
    pub(super) fn next_part(&mut self) -> Result<Option<Bytes>, CheckpointError> {
        if self.is_done {
            return Ok(None);
        }
        let mut part = BytesMut::with_capacity(PART_BYTES + PART_BYTES / 2);
        if self.encoded_bytes == 0 {
            part.extend_from_slice(&self.header.encode());
        }
        while part.len() < PART_BYTES && !self.is_done {
            let Some(chunk) = self.chunks.next().transpose()? else {
                self.is_done = true;
                break;
            };
            part.extend_from_slice(format::chunk_head(self.chunk_count, &chunk).as_flattened());
            part.extend_from_slice(&chunk);
            let count = self.chunk_count.checked_add(1);
            self.chunk_count = count.expect("a chunk has 64 KiB, a disk less than 256 TiB");
        }
        self.count(&part);
        if self.is_done {
            self.end(&mut part);
        }
        Ok(Some(part.freeze()))
    }

    /// Adds the trailer and, for a backup, the padding and the digest.
    fn end(&mut self, part: &mut BytesMut) {
        let trailer = format::trailer(self.chunk_count, self.encoded_bytes, self.crc);
        self.count(&trailer);
        part.extend_from_slice(&trailer);
        if let Some(mut seal) = self.seal.take() {
            let sealed = seal.close(self.encoded_bytes);
            self.encoded_bytes += sealed.len() as u64;
            part.extend_from_slice(&sealed);
        }
    }

    fn count(&mut self, bytes: &[u8]) {
        self.encoded_bytes += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        if let Some(seal) = &mut self.seal {
            seal.cover(bytes);
        }
    }
}

/// The chunks of a pinned state.
#[derive(Clone)]
pub(super) struct PinnedChunks {
    /// Users and roles, until they are taken.
    auth: Option<Bytes>,
    leases: Encoder,
    export: Export,
}

impl Iterator for PinnedChunks {
    type Item = Result<Bytes, CheckpointError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.auth.take().or_else(|| self.leases.next_chunk()) {
            Some(small) => Some(Ok(small)),
            None => self.export.next_block().map_err(Into::into).transpose(),
        }
    }
}

impl PinnedChunks {
    /// The number of all chunks, and their total length. Blocks in the store are not read for it.
    fn size(&self) -> Result<(u64, u64), CheckpointError> {
        let (mut count, mut bytes) = self.export.size()?;
        let PinnedChunks { auth, mut leases, .. } = self.clone();
        for chunk in auth.into_iter().chain(std::iter::from_fn(|| leases.next_chunk())) {
            (count, bytes) = (count + 1, bytes + chunk.len() as u64);
        }
        Ok((count, bytes))
    }
}

impl Encoding<PinnedChunks> {
    /// One of the member's own checkpoints.
    pub(super) fn of_checkpoint(pin: Pin) -> Encoding<PinnedChunks> {
        Encoding::of_pinned(pin, BackupMetadata::default(), None)
    }

    /// A full backup, or an increment if the metadata names a base.
    pub(super) fn of_backup(pin: Pin, metadata: BackupMetadata) -> Encoding<PinnedChunks> {
        let pin = Pin { auth: pin.auth.without_token_key().into(), ..pin };
        Encoding::of_pinned(pin, metadata, Some(Seal::new()))
    }

    fn of_pinned(pin: Pin, metadata: BackupMetadata, seal: Option<Seal>) -> Encoding<PinnedChunks> {
        let Pin { view, position, state, leases, auth } = pin;
        let (revision, compact_revision) = (view.revision(), view.compact_revision());
        let deletions_after = view.deletions_after();
        let metadata = BackupMetadata {
            deletions_after: (deletions_after != compact_revision).then_some(deletions_after),
            ..metadata
        };
        let header =
            Header::new(position, revision, compact_revision, metadata.after(&state), &auth);
        let (header, export) = match metadata.base {
            None => (header, view.export()),
            Some(base) => (header.into_increment(), view.export_after(base.revision)),
        };
        let auth = header.auth_chunk(&auth);
        Encoding::new(header, PinnedChunks { auth, leases: Encoder::new(leases), export }, seal)
    }

    /// The length of the whole backup. Blocks in the store are not read for it.
    pub(super) fn backup_bytes(&self) -> Result<u64, CheckpointError> {
        let (chunk_count, chunk_bytes) = self.chunks.size()?;
        let heads_bytes = chunk_count * size_of::<ChunkHead>() as u64;
        let around_bytes = self.header.encode().len() + TRAILER_BYTES;
        let bytes = chunk_bytes + heads_bytes + around_bytes as u64;
        Ok(bytes + (padding_bytes(bytes) + BACKUP_DIGEST_BYTES) as u64)
    }
}
