//! Corrects the checksums in foreign bytes, as a writer of these bytes would have set them. The layouts are in
//! `docs/formats/`.
//!
//! This code shares nothing with the code under test. Input that is too short for a checksum stays as it is.

use crc32c::{crc32c, crc32c_append};
use sha2::{Digest, Sha256};

const WAL_HEADER_BYTES: usize = 64;
const RECORD_HEADER_BYTES: usize = 28;
const RECORD_ALIGN_BYTES: usize = 8;
const CHECKPOINT_FIXED_BYTES: usize = 48;
const CHUNK_HEAD_BYTES: usize = 12;
const TRAILER_BYTES: usize = 20;
const BLOCK_MAGIC: &[u8] = b"kvbl";
const SEGMENT_HEADER_BYTES: usize = 16;

/// The length of a listing without its segments.
pub const LISTING_HEAD_BYTES: usize = 32;
/// The length of the description of one segment in a listing.
pub const SEAL_BYTES: usize = 36;

/// Sets the checksum at `place`, which covers everything before it.
fn seal_before(bytes: &mut [u8], place: usize) {
    if let Some((before, rest)) = bytes.split_at_mut_checked(place) {
        put(rest, 0, crc32c(before));
    }
}

/// Sets the checksum at `place`, which covers everything behind it.
fn seal_behind(bytes: &mut [u8], place: usize) {
    let behind = crc32c(bytes.get(place + size_of::<u32>()..).unwrap_or_default());
    put(bytes, place, behind);
}

fn put(bytes: &mut [u8], place: usize, checksum: u32) {
    if let Some(into) = bytes.get_mut(place..place + size_of::<u32>()) {
        into.copy_from_slice(&checksum.to_le_bytes());
    }
}

fn u32_at(bytes: &[u8], place: usize) -> Option<usize> {
    let bytes = bytes.get(place..)?.first_chunk::<4>()?;
    usize::try_from(u32::from_le_bytes(*bytes)).ok()
}

/// Corrects the identity file of a log.
pub fn identity(bytes: &mut [u8]) {
    seal_before(bytes, 40);
}

/// Corrects the header of a log segment and its records, up to the first place where no record can be.
pub fn segment(bytes: &mut [u8], number: u64) {
    seal_before(bytes, WAL_HEADER_BYTES - size_of::<u32>());
    let mut offset = WAL_HEADER_BYTES;
    while let Some(length) = record_bytes(bytes, offset) {
        let record = &mut bytes[offset..offset + RECORD_HEADER_BYTES + length];
        let (header, payload) = record_checksums(record, number, offset as u64);
        put(record, 20, header);
        put(record, 24, payload);
        offset += (RECORD_HEADER_BYTES + length).next_multiple_of(RECORD_ALIGN_BYTES);
    }
}

/// The payload length of the record at `offset`; None if there is no record.
fn record_bytes(bytes: &[u8], offset: usize) -> Option<usize> {
    let header = bytes.get(offset..offset + RECORD_HEADER_BYTES)?;
    let length = u32_at(header, 0).filter(|_| header.iter().any(|byte| *byte != 0))?;
    bytes.get(offset..)?.get(..RECORD_HEADER_BYTES.checked_add(length)?).map(|_| length)
}

/// The header and payload checksums of a record at this place.
pub fn record_checksums(record: &[u8], segment: u64, offset: u64) -> (u32, u32) {
    let place = crc32c_append(crc32c(&segment.to_le_bytes()), &offset.to_le_bytes());
    let header = crc32c_append(place, &record[..20]);
    (header, crc32c_append(header, &record[RECORD_HEADER_BYTES..]))
}

/// Corrects a block of an export.
pub fn block(bytes: &mut [u8]) {
    seal_behind(bytes, 8);
}

/// Corrects the frames of a store's segment, up to the first one that is cut off.
pub fn frames(bytes: &mut [u8], serial: u64) {
    let mut offset = SEGMENT_HEADER_BYTES;
    while let Some((field_bytes, payload_bytes)) = bytes.get(offset..).and_then(frame_lengths) {
        let frame = &mut bytes[offset..][..field_bytes + size_of::<u32>() + payload_bytes];
        let payload = crc32c(&frame[field_bytes + size_of::<u32>()..]);
        let address = [serial.to_le_bytes(), (offset as u64).to_le_bytes()];
        let fields = crc32c_append(payload, &frame[..field_bytes]);
        put(frame, field_bytes, crc32c_append(fields, address.as_flattened()));
        offset += frame.len();
    }
}

/// The lengths of the fields and of the payload of the frame at the front of `bytes`. None if it is cut off.
fn frame_lengths(bytes: &[u8]) -> Option<(usize, usize)> {
    let (flags, mut rest) = bytes.split_first()?;
    // A record has change, revision and sub revision; two flags add its second and its length without compression.
    let number_count = if flags & 8 == 0 { 3 + (flags & 6).count_ones() } else { 0 };
    let mut payload_bytes = 0;
    for _ in 0..=number_count {
        payload_bytes = usize::try_from(prost::encoding::decode_varint(&mut rest).ok()?).ok()?;
    }
    rest.get(size_of::<u32>()..)?.get(..payload_bytes)?;
    Some((bytes.len() - rest.len(), payload_bytes))
}

/// Compresses a key table, and corrects the lengths and the checksum in its segment's part of a listing.
pub fn key_table(seal: &mut [u8], frame_bytes: usize, table: &[u8]) -> Vec<u8> {
    let stored = zstd::bulk::compress(table, 1).expect("any bytes can be compressed");
    let ends = [frame_bytes, frame_bytes + stored.len()].map(|end| (end as u64).to_le_bytes());
    seal[8..24].copy_from_slice(ends.as_flattened());
    put(seal, 28, u32::try_from(table.len()).expect("an input is short"));
    put(seal, 32, crc32c(table));
    stored
}

/// Corrects all checksums of a checkpoint or manifest. Returns the end of its trailer, if it has one.
pub fn checkpoint(bytes: &mut [u8]) -> Option<usize> {
    let header = u32_at(bytes, 12)?.checked_add(CHECKPOINT_FIXED_BYTES)?;
    if header >= bytes.len() {
        return None;
    }
    seal_before(bytes, header);
    let mut offset = header + size_of::<u32>();
    loop {
        let length = u32_at(bytes, offset)?;
        if length == 0 {
            let stream_bytes = (offset as u64).to_le_bytes();
            bytes.get_mut(offset + 8..offset + 16)?.copy_from_slice(&stream_bytes);
            seal_before(bytes, offset + 16);
            return (offset + TRAILER_BYTES <= bytes.len()).then_some(offset + TRAILER_BYTES);
        }
        let end = offset.checked_add(CHUNK_HEAD_BYTES)?.checked_add(length)?;
        let chunk = bytes.get_mut(offset..end)?;
        let (head, payload) = chunk.split_at_mut(CHUNK_HEAD_BYTES);
        if payload.starts_with(BLOCK_MAGIC) {
            block(payload);
        }
        put(head, 8, crc32c_append(crc32c(&head[..8]), payload));
        offset = end;
    }
}

/// Corrects a backup: the checkpoint in it, and the digest of the whole.
pub fn backup(bytes: &mut [u8]) {
    checkpoint(bytes);
    let Some(covered) = bytes.len().checked_sub(32) else { return };
    let (covered, digest) = bytes.split_at_mut(covered);
    digest.copy_from_slice(&Sha256::digest(covered));
}

/// Corrects the last line of the allocator's settings, which is the checksum of the lines before it.
pub fn heap_settings(text: &mut [u8]) {
    let seal_bytes = "crc32c 00000000\n".len();
    let Some(covered) = text.len().checked_sub(seal_bytes) else { return };
    let (covered, seal) = text.split_at_mut(covered);
    seal.copy_from_slice(format!("crc32c {:08x}\n", crc32c(covered)).as_bytes());
}

/// Corrects the frames of a peer connection, which follow its first eight bytes.
pub fn peer_stream(bytes: &mut [u8]) {
    let mut offset = 8;
    while let Some(length) = u32_at(bytes, offset) {
        let Some(end) = offset.checked_add(8).and_then(|start| start.checked_add(length)) else {
            return;
        };
        let Some(frame) = bytes.get_mut(offset..end) else { return };
        let (head, payload) = frame.split_at_mut(8);
        put(head, 4, crc32c_append(crc32c(&head[..4]), payload));
        offset = end;
    }
}
