//! A queue of streams that wait for something, by their slots.

use std::collections::VecDeque;

/// Slots in the order in which they began to wait. Each is in the queue at most once, so it is never longer than the
/// table of streams.
#[derive(Default)]
pub(crate) struct SlotQueue {
    order: VecDeque<usize>,
    is_queued: Vec<bool>,
}

impl SlotQueue {
    pub(crate) fn push(&mut self, slot: usize) {
        if self.is_queued.len() <= slot {
            self.is_queued.resize(slot + 1, false);
        }
        if !std::mem::replace(&mut self.is_queued[slot], true) {
            self.order.push_back(slot);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<usize> {
        let slot = self.order.pop_front()?;
        let was_queued = std::mem::take(&mut self.is_queued[slot]);
        debug_assert!(was_queued, "slot {slot} was in the queue twice");
        Some(slot)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}
