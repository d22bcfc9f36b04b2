//! Delays the answer to grpc-go's bandwidth ping while the responses are small.
//!
//! grpc-go sends a window update and a ping whenever data arrives and no such ping is open. It enlarges its windows if
//! much data arrives before the answer. An answer at once costs each small response a second round trip: four system
//! calls and two wake-ups. The estimate matters only when much is sent, and then the answer is not delayed.

use std::time::Duration;

use crate::frame::{flag, kind};
use crate::output::Output;

/// The payload of the ping.
pub(crate) const PAYLOAD: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];

/// The ping is answered when so many bytes of responses have followed the last answer. This is a quarter of the client's
/// first window, which it enlarges at two thirds.
const SENT_BYTES_MAX: usize = 16 * 1024;

/// The longest delay of the answer.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(1);

/// The state of one connection's bandwidth ping.
#[derive(Default)]
pub(crate) struct BandwidthPing {
    is_held: bool,
    /// Bytes of responses since the last answer.
    sent_bytes: usize,
}

impl BandwidthPing {
    pub(crate) fn is_held(&self) -> bool {
        self.is_held
    }

    /// Receives a ping. An earlier one must have been answered.
    pub(crate) fn hold(&mut self, output: &mut Output) {
        debug_assert!(!self.is_held, "a ping gets no answer");
        self.is_held = true;
        self.note_sent(0, output);
    }

    /// Counts the bytes of a DATA frame.
    pub(crate) fn note_sent(&mut self, bytes: usize, output: &mut Output) {
        self.sent_bytes = self.sent_bytes.saturating_add(bytes);
        if self.sent_bytes >= SENT_BYTES_MAX {
            self.release(output);
        }
    }

    /// Answers the ping that is held, if there is one.
    pub(crate) fn release(&mut self, output: &mut Output) {
        if std::mem::take(&mut self.is_held) {
            output.frame(kind::PING, flag::ACK, 0, &PAYLOAD);
            self.sent_bytes = 0;
        }
    }
}
