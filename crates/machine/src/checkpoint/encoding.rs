//! The encoded sections of a snapshot, a backup or a manifest, in their order.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_auth::AuthState;
use kvorum_lease::LeaseView;
use kvorum_lease::chunk::Encoder;
use kvorum_mvcc::{Export, PinnedFiles, Revisions};
use kvorum_types::Position;

use super::backup::Seal;
use super::format::{
    self, BACKUP_DIGEST_BYTES, CheckpointError, ChunkHead, Header, TRAILER_BYTES, padding_bytes,
};
use super::metadata::{BackupMetadata, with_lease_owners};
use crate::pin::Pin;

/// The least that a part has unless it is the last; a part may exceed it by one block. Encoding one takes less than
/// a millisecond, for which requests may have to wait if all cores are busy.
const PART_BYTES: usize = 256 * 1024;

/// Everything in a checkpoint but the keys.
pub(crate) struct Contents {
    pub(crate) position: Position,
    /// The metadata, encoded.
    pub(crate) state: Bytes,
    pub(crate) leases: LeaseView,
    pub(crate) auth: Arc<AuthState>,
}

/// A header with chunks, encoded part by part.
#[derive(Clone)]
pub(super) struct Encoding {
    header: Header,
    chunks: Chunks,
    /// The digest for the end of a backup. None for anything else.
    seal: Option<Seal>,
    encoded_bytes: u64,
    /// The checksum of everything encoded so far.
    crc: u32,
    chunk_count: u32,
    is_done: bool,
}

impl Encoding {
    pub(super) fn new(header: Header, chunks: Chunks, seal: Option<Seal>) -> Encoding {
        let encoded_bytes = 0;
        let crc = 0;
        let chunk_count = 0;
        let is_done = false;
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

    /// Returns the next part. None after the last one. After an error the call can be repeated.
    pub(super) fn next_part(&mut self) -> Result<Option<Bytes>, CheckpointError> {
        if self.is_done {
            return Ok(None);
        }
        let mut part = BytesMut::with_capacity(PART_BYTES + PART_BYTES / 2);
        if self.encoded_bytes == 0 {
            part.extend_from_slice(&self.header.encode());
        }
        while part.len() < PART_BYTES && !self.is_done {
            let chunk = match self.chunks.next() {
                // The next call meets the error again.
                Err(_) if !part.is_empty() => break,
                next => next?,
            };
            let Some(chunk) = chunk else {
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

/// The chunks of a state: users and roles, if there are any, then leases, then the blocks of the store.
#[derive(Clone)]
pub(super) struct Chunks {
    /// Users and roles, until they are taken.
    auth: Option<Bytes>,
    leases: Encoder,
    /// None in a manifest.
    export: Option<Export>,
}

impl Chunks {
    pub(super) fn new(
        header: &Header,
        auth: &AuthState,
        leases: LeaseView,
        export: Option<Export>,
    ) -> Chunks {
        Chunks { auth: header.auth_chunk(auth), leases: Encoder::new(leases), export }
    }

    fn next(&mut self) -> Result<Option<Bytes>, CheckpointError> {
        match (self.auth.take().or_else(|| self.leases.next_chunk()), &mut self.export) {
            (None, Some(export)) => Ok(export.next_block()?),
            (small, _) => Ok(small),
        }
    }

    /// The number of all chunks, and their total length. No record is read for it.
    fn size(&self) -> (u64, u64) {
        let (mut count, mut bytes) = self.export.as_ref().map_or((0, 0), Export::size);
        let Chunks { auth, mut leases, .. } = self.clone();
        for chunk in auth.into_iter().chain(std::iter::from_fn(|| leases.next_chunk())) {
            count += 1;
            bytes += chunk.len() as u64;
        }
        (count, bytes)
    }
}

impl Encoding {
    /// A full backup, or an increment if the metadata names a base.
    pub(super) fn of_backup(pin: Pin, metadata: BackupMetadata) -> Encoding {
        let Pin { view, position, state, leases, auth } = pin;
        let contents = Contents { position, state, leases, auth: auth.without_token_key().into() };
        let export = view.export_after(metadata.base.map_or(0, |base| base.revision));
        Encoding::of_state(contents, (view.revisions(), export), metadata, Some(Seal::new()))
    }

    /// A whole state, or an increment if the metadata names a base.
    pub(super) fn of_state(
        contents: Contents,
        (revisions, export): (Revisions, Export),
        metadata: BackupMetadata,
        seal: Option<Seal>,
    ) -> Encoding {
        let Contents { position, state, leases, auth } = contents;
        let Revisions { compact_revision, deletions_after, .. } = revisions;
        let metadata = BackupMetadata {
            deletions_after: (deletions_after != compact_revision).then_some(deletions_after),
            time_marks: export.time_marks(),
            ..metadata
        };
        let state = metadata.after(&with_lease_owners(&state, &leases));
        let header = Header::new(position, revisions, state, &auth);
        let header = if metadata.base.is_some() { header.into_increment() } else { header };
        let chunks = Chunks::new(&header, &auth, leases, Some(export));
        Encoding::new(header, chunks, seal)
    }

    /// The segment files that the encoding keeps.
    pub(super) fn files(&self) -> Option<&PinnedFiles> {
        self.chunks.export.as_ref().map(Export::files)
    }

    /// The length up to the end of the trailer. Call it before the first part. No record is read for it.
    pub(super) fn stream_bytes(&self) -> u64 {
        let (chunk_count, chunk_bytes) = self.chunks.size();
        let heads_bytes = chunk_count * size_of::<ChunkHead>() as u64;
        chunk_bytes + heads_bytes + (self.header.encode().len() + TRAILER_BYTES) as u64
    }

    /// That length with the padding and the digest of a backup.
    pub(super) fn backup_bytes(&self) -> u64 {
        let bytes = self.stream_bytes();
        bytes + (padding_bytes(bytes) + BACKUP_DIGEST_BYTES) as u64
    }
}
