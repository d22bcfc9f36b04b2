//! The memory that a connection holds for its client, which the [`Service`] grants.

use crate::service::Service;
use crate::session::Session;

/// Estimated memory of a stream and its handler, without the fields of its head.
pub(crate) const STREAM_BYTES: usize = 4096;

/// Memory for each byte of a header block: its buffer grows by doubling, and its fields are decoded.
pub(crate) const BLOCK_COPIES: usize = 4;

/// Memory is requested in multiples of this, rounded down. So a client that makes one call at a time never asks.
const STEP_BYTES: usize = 8192;

impl<S: Service> Session<S> {
    /// Asks for `bytes` more. Returns false if the service refuses them.
    pub(crate) fn reserve(&mut self, bytes: usize) -> bool {
        let wanted = in_steps(self.held_bytes().saturating_add(bytes));
        if wanted > self.granted_bytes {
            if !self.service.try_hold(wanted) {
                return false;
            }
            self.granted_bytes = wanted;
        }
        true
    }

    /// Reports what is held at the end of a turn, with the output that the socket has not taken.
    pub(crate) fn report_memory(&mut self) {
        let bytes = in_steps(self.held_bytes() + self.output.bytes());
        if std::mem::replace(&mut self.granted_bytes, bytes) != bytes {
            self.service.hold(bytes);
        }
    }

    fn held_bytes(&self) -> usize {
        let block_bytes = self.open_block.as_ref().map_or(0, |block| block.bytes.len());
        self.streams.bytes() + self.receive_window.held_bytes() + block_bytes * BLOCK_COPIES
    }
}

fn in_steps(bytes: usize) -> usize {
    bytes - bytes % STEP_BYTES
}
