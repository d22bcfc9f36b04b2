//! The wakers of streams. Waking one queues its slot, and wakes the connection's task if that is waiting.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use parking_lot::Mutex;

/// The slots that were woken. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Woken(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    slots: VecDeque<usize>,
    /// The connection's task, while it waits.
    task: Option<Waker>,
}

impl Woken {
    /// Creates the waker of a slot.
    pub(crate) fn waker(&self, slot: usize) -> SlotWaker {
        let signal = Signal { woken: self.clone(), slot, is_queued: AtomicBool::new(false) };
        let signal = Arc::new(signal);
        SlotWaker { waker: Waker::from(signal.clone()), signal }
    }

    /// Notes that the connection's task runs, so that it is not woken.
    pub(crate) fn begin_turn(&self) {
        self.0.lock().task = None;
    }

    /// Moves the woken slots to `slots`, which must be empty.
    pub(crate) fn take(&self, slots: &mut VecDeque<usize>) {
        debug_assert!(slots.is_empty(), "{} slots would be lost", slots.len());
        std::mem::swap(&mut self.0.lock().slots, slots);
    }

    /// Wakes `task` as soon as a slot is woken, which may be at once.
    pub(crate) fn end_turn(&self, task: &Waker) {
        let mut state = self.0.lock();
        if state.slots.is_empty() {
            state.task = Some(task.clone());
        } else {
            drop(state);
            task.wake_by_ref();
        }
    }
}

/// The waker of one slot. It serves one stream after the other, so a stream may be woken without a cause.
pub(crate) struct SlotWaker {
    signal: Arc<Signal>,
    waker: Waker,
}

impl SlotWaker {
    pub(crate) fn get(&self) -> &Waker {
        &self.waker
    }

    /// Notes that the slot has left the queue, so that the next wake queues it again. Comes before its poll.
    pub(crate) fn rearm(&self) {
        // A swap, so that the poll sees everything that happened before a wake that found the slot queued.
        self.signal.is_queued.swap(false, Ordering::AcqRel);
    }
}

struct Signal {
    woken: Woken,
    slot: usize,
    is_queued: AtomicBool,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut state = self.woken.0.lock();
        state.slots.push_back(self.slot);
        let task = state.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }
}
