//! The layout of frames (RFC 9113, sections 4.1 and 6).
//!
//! ```text
//!   length (3) | kind (1) | flags (1) | stream (4) | payload          numbers are big-endian
//! ```

use crate::error::{ErrorCode, Violation};

/// Length of a frame without its payload.
pub(crate) const HEADER_BYTES: usize = 9;
/// The longest payload that this server accepts, and that every client accepts.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 16 * 1024;
/// The size of flow-control windows before any setting or update.
pub(crate) const INITIAL_WINDOW_BYTES: u32 = 65_535;
/// The largest stream id, and the largest window.
pub(crate) const U31_MAX: u32 = (1 << 31) - 1;
/// Length of a stream's priority: the stream that it depends on, and a weight.
pub(crate) const PRIORITY_BYTES: usize = 5;

/// The kinds of frames.
pub(crate) mod kind {
    pub(crate) const DATA: u8 = 0;
    pub(crate) const HEADERS: u8 = 1;
    pub(crate) const PRIORITY: u8 = 2;
    pub(crate) const RST_STREAM: u8 = 3;
    pub(crate) const SETTINGS: u8 = 4;
    pub(crate) const PUSH_PROMISE: u8 = 5;
    pub(crate) const PING: u8 = 6;
    pub(crate) const GOAWAY: u8 = 7;
    pub(crate) const WINDOW_UPDATE: u8 = 8;
    pub(crate) const CONTINUATION: u8 = 9;
}

/// The flags of frames.
pub(crate) mod flag {
    pub(crate) const END_STREAM: u8 = 1;
    pub(crate) const ACK: u8 = 1;
    pub(crate) const END_HEADERS: u8 = 4;
    pub(crate) const PADDED: u8 = 8;
    pub(crate) const PRIORITY: u8 = 0x20;
}

/// The ids of settings.
pub(crate) mod setting {
    pub(crate) const HEADER_TABLE_SIZE: u16 = 1;
    pub(crate) const ENABLE_PUSH: u16 = 2;
    pub(crate) const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub(crate) const INITIAL_WINDOW_SIZE: u16 = 4;
    pub(crate) const MAX_FRAME_SIZE: u16 = 5;
    pub(crate) const MAX_HEADER_LIST_SIZE: u16 = 6;
}

/// A complete frame from the client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame<'a> {
    pub(crate) kind: u8,
    flags: u8,
    /// The stream's id; 0 for a frame about the whole connection.
    pub(crate) stream: u32,
    pub(crate) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Removes the first frame from `bytes`. `None` while it is incomplete.
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Result<Option<Frame<'a>>, Violation> {
        let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let [high, middle, low, kind, flags, stream @ ..] = *header;
        let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        if length > PAYLOAD_BYTES_MAX {
            return Err(ErrorCode::FrameSize.because("a frame is longer than 16384 bytes"));
        }
        let Some((payload, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        *bytes = rest;
        Ok(Some(Frame { kind, flags, stream: u31(stream), payload }))
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of a DATA or HEADERS frame without its padding.
    pub(crate) fn unpadded(&self) -> Result<&'a [u8], Violation> {
        if !self.has(flag::PADDED) {
            return Ok(self.payload);
        }
        let unpadded = self
            .payload
            .split_first()
            .and_then(|(padding, rest)| rest.get(..rest.len().checked_sub(usize::from(*padding))?));
        unpadded.ok_or(ErrorCode::Protocol.because("the padding is longer than its frame"))
    }

    /// The payload of a kind of frame that has exactly `N` bytes.
    pub(crate) fn fixed<const N: usize>(&self) -> Result<[u8; N], Violation> {
        let wrong = ErrorCode::FrameSize.because("a frame has the wrong length for its kind");
        self.payload.try_into().map_err(|_| wrong)
    }
}

/// Reads a number whose highest bit is reserved.
pub(crate) fn u31(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & U31_MAX
}

/// The header of a frame whose payload has `length` bytes.
pub(crate) fn header(kind: u8, flags: u8, stream: u32, length: usize) -> [u8; HEADER_BYTES] {
    debug_assert!(length < 1 << 24, "a frame of {length} bytes");
    let [.., high, middle, low] = length.to_be_bytes();
    let [first, second, third, fourth] = stream.to_be_bytes();
    [high, middle, low, kind, flags, first, second, third, fourth]
}
