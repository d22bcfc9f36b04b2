//! A gate at which a test can hold threads back.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// A gate for threads. They pass unless it is closed.
#[derive(Debug, Default)]
pub struct Gate {
    state: Mutex<State>,
    opened: Condvar,
}

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    held: usize,
}

/// Keeps a gate closed. The gate opens when this is dropped, even if the test fails. Declare it after the objects whose
/// threads it holds back: dropping those waits for their threads, so the gate must open first.
#[must_use = "the gate opens when this is dropped"]
#[derive(Debug)]
pub struct Closed(Arc<Gate>);

impl Gate {
    /// Passes the gate. Waits while it is closed.
    pub fn pass(&self) {
        let mut state = self.state();
        while state.is_closed {
            state.held += 1;
            state = self.opened.wait(state).unwrap_or_else(PoisonError::into_inner);
            state.held -= 1;
        }
    }

    /// Closes the gate.
    pub fn close(self: &Arc<Gate>) -> Closed {
        let was_closed = std::mem::replace(&mut self.state().is_closed, true);
        assert!(!was_closed, "the gate is closed already");
        Closed(self.clone())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    /// Number of threads that the gate holds back.
    pub fn held(&self) -> usize {
        self.state().held
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        self.0.state().is_closed = false;
        self.0.opened.notify_all();
    }
}
