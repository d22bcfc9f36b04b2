//! Gzip compression of messages, the only compression that Go's gRPC has by default.
//!
//! As in etcd, only a client that compresses its requests gets compressed responses.

use std::io::{Read, Write};

use bytes::{Bytes, BytesMut};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::prefix::{COMPRESSED, PREFIX_BYTES};
use crate::api::errors::MessageError;

/// Header with the name of the compression.
pub(crate) const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Value of `grpc-encoding` for gzip.
pub(crate) const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// Minimum size of a response that is compressed; shorter ones would grow.
const BYTES_MIN: usize = 256;
/// Maximum size of a response that is compressed; longer ones would delay other calls of the connection.
const BYTES_MAX: usize = 1024 * 1024;

/// True if the client compresses its messages with gzip.
pub(crate) fn is_used(headers: &HeaderMap) -> bool {
    headers.get(GRPC_ENCODING) == Some(&GZIP)
}

/// The length that a compressed message claims for its content, in its last four bytes.
pub(crate) fn inflated_bytes(compressed: &[u8]) -> usize {
    compressed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize)
}

/// Decompresses a message of at most `bytes_max` bytes.
pub(crate) fn inflate(compressed: &[u8], bytes_max: usize) -> Result<Bytes, MessageError> {
    let mut inflated = Vec::with_capacity(inflated_bytes(compressed).min(bytes_max));
    let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX).saturating_add(1);
    let read = GzDecoder::new(compressed).take(limit).read_to_end(&mut inflated);
    read.map_err(|error| MessageError::NotDecompressed(error.to_string()))?;
    if inflated.len() > bytes_max {
        return Err(MessageError::DecompressedTooLarge { bytes_max });
    }
    inflated.shrink_to_fit();
    Ok(inflated.into())
}

/// Compresses a framed message. `None` if that does not make it smaller, or if `framed` is not exactly one message.
pub(crate) fn deflate(framed: &Bytes) -> Option<Bytes> {
    let (prefix, message) = framed.split_first_chunk::<PREFIX_BYTES>()?;
    let [mark, length @ ..] = *prefix;
    let is_whole = mark == 0 && u32::from_be_bytes(length) as usize == message.len();
    if !is_whole || !(BYTES_MIN..=BYTES_MAX).contains(&message.len()) {
        return None;
    }
    let into = BytesMut::zeroed(PREFIX_BYTES).to_vec();
    let mut encoder = GzEncoder::new(into, Compression::fast());
    encoder.write_all(message).ok()?;
    let mut compressed = encoder.finish().ok()?;
    let length = u32::try_from(compressed.len() - PREFIX_BYTES).ok()?;
    let (prefix, _) = compressed.split_first_chunk_mut::<PREFIX_BYTES>()?;
    let [mark, length_bytes @ ..] = prefix;
    *mark = COMPRESSED;
    *length_bytes = length.to_be_bytes();
    (compressed.len() < framed.len()).then(|| compressed.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(message: &[u8]) -> Bytes {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        [&[0], length.as_slice(), message].concat().into()
    }

    #[test]
    fn a_message_comes_back_as_it_was() {
        let message = vec![7; 5_000];
        let compressed = deflate(&framed(&message)).unwrap();
        assert_eq!(compressed[0], COMPRESSED);
        let length = u32::from_be_bytes(compressed[1..5].try_into().unwrap()) as usize;
        assert_eq!(compressed.len(), PREFIX_BYTES + length);
        assert_eq!(inflate(&compressed[PREFIX_BYTES..], 5_000).unwrap(), message);
    }

    #[test]
    fn a_message_that_inflates_beyond_the_limit_is_refused() {
        let compressed = deflate(&framed(&vec![0; 100_000])).unwrap();
        let refused = inflate(&compressed[PREFIX_BYTES..], 99_999);
        assert_eq!(refused, Err(MessageError::DecompressedTooLarge { bytes_max: 99_999 }));
        assert!(matches!(inflate(b"no gzip", 10), Err(MessageError::NotDecompressed(_))));
    }

    #[test]
    fn messages_that_do_not_shrink_are_sent_uncompressed() {
        assert_eq!(deflate(&framed(b"short")), None);
        // Part of a message, shorter than its announced length.
        assert_eq!(deflate(&framed(&[7; 5_000]).slice(..4_000)), None);
    }
}
