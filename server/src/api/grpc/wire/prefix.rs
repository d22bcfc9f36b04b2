//! The prefix of each message: a compression flag, then the length of the message as a big-endian number.

use crate::api::errors::{CallError, MessageError};

/// Length of the prefix.
pub(crate) const PREFIX_BYTES: usize = 1 + size_of::<u32>();

/// Compression flag of a compressed message.
pub(crate) const COMPRESSED: u8 = 1;

/// Maximum length of a message that is sent: the limit of etcd's gRPC clients.
const REPLY_BYTES_MAX: usize = i32::MAX as usize;

/// The prefix of an uncompressed message with this many bytes.
pub(crate) fn prefix(bytes: usize) -> Result<[u8; PREFIX_BYTES], CallError> {
    let length = match u32::try_from(bytes) {
        Ok(length) if bytes <= REPLY_BYTES_MAX => length,
        _ => return Err(MessageError::ReplyTooLarge { bytes, bytes_max: REPLY_BYTES_MAX }.into()),
    };
    let [first, second, third, fourth] = length.to_be_bytes();
    Ok([0, first, second, third, fourth])
}
