//! The reasons for which this member waits instead of acting on a doubt, for its operator.

use parking_lot::Mutex;

/// The current reasons, each as a sentence with the next step.
#[derive(Default)]
pub(crate) struct Doubts {
    /// The reason why this member does not vote yet (`moved`, `old_copy`).
    at_start: Mutex<Option<String>>,
    /// The reason why it stays although peers refuse it (`membership::removal`).
    about_peers: Mutex<Option<String>>,
    /// The reason why the witness gives it no vote (`membership::witness`).
    about_witness: Mutex<Option<String>>,
}

impl Doubts {
    pub(crate) fn set_at_start(&self, reason: Option<String>) {
        *self.at_start.lock() = reason;
    }

    pub(crate) fn set_about_peers(&self, reason: Option<String>) {
        *self.about_peers.lock() = reason;
    }

    pub(crate) fn set_about_witness(&self, reason: Option<String>) {
        *self.about_witness.lock() = reason;
    }

    pub(crate) fn has_any_at_start(&self) -> bool {
        self.at_start.lock().is_some()
    }

    pub(crate) fn first(&self) -> Option<String> {
        let reasons = [&self.at_start, &self.about_peers, &self.about_witness];
        reasons.into_iter().find_map(|reason| reason.lock().clone())
    }
}
