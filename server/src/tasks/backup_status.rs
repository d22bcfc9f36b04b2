//! The state of a member's backup location, and the requests for a full backup.
//!
//! The threads of the backups write it. Reports and the calls of clients read it.

use std::collections::VecDeque;
use std::time::Duration;

use kvorum_proto::peer::{BackupAnswer, LocationState};
use parking_lot::Mutex;

/// The most requests that wait for a full backup, and the most results that are remembered. Others are asked again.
const REQUESTS_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct BackupStatus(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// None without any location.
    state: Option<LocationState>,
    failed_at: Duration,
    /// The age of the backups, and the time at which they had it. None without `--backup-url`.
    age: Option<(Duration, Duration)>,
    /// The requests without an answer, and those of them that the uploader has not taken yet.
    open: Vec<u64>,
    new: Vec<u64>,
    answers: VecDeque<BackupAnswer>,
}

impl BackupStatus {
    /// None for a member without a location.
    pub(crate) fn state(&self, now: Duration) -> Option<LocationState> {
        let inner = self.0.lock();
        Some(LocationState {
            last_error_age_seconds: now.saturating_sub(inner.failed_at).as_secs(),
            answers: inner.answers.iter().cloned().collect(),
            ..inner.state.clone()?
        })
    }

    /// The age of the backups. Unlike the gauge, it is right at once after a pause of the process.
    pub(crate) fn age(&self, now: Duration) -> Duration {
        self.0.lock().age.map_or(Duration::ZERO, |(age, at)| age + now.saturating_sub(at))
    }

    pub(crate) fn set_age(&self, age: Duration, now: Duration) {
        self.0.lock().age = Some((age, now));
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut LocationState)) {
        change(self.0.lock().state.get_or_insert_default());
    }

    pub(crate) fn note_error(&self, error: String, now: Duration) {
        let mut inner = self.0.lock();
        inner.failed_at = now;
        inner.state.get_or_insert_default().last_error = error;
    }

    /// Asks this member's uploader for a full backup, unless it knows the request.
    pub(crate) fn request(&self, request: u64) {
        let mut inner = self.0.lock();
        let is_known =
            inner.open.contains(&request) || inner.answers.iter().any(|it| it.request == request);
        if !is_known && inner.open.len() < REQUESTS_MAX {
            inner.open.push(request);
            inner.new.push(request);
        }
    }

    pub(crate) fn take_requests(&self) -> Vec<u64> {
        std::mem::take(&mut self.0.lock().new)
    }

    /// Forgets the open requests at a change of leader. Those who wait repeat them.
    pub(crate) fn forget_requests(&self) {
        let mut inner = self.0.lock();
        inner.open.clear();
        inner.new.clear();
    }

    pub(crate) fn answer(&self, answer: BackupAnswer) {
        let mut inner = self.0.lock();
        inner.open.retain(|request| *request != answer.request);
        if inner.answers.len() == REQUESTS_MAX {
            inner.answers.pop_front();
        }
        inner.answers.push_back(answer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_request_makes_one_backup_in_each_leadership() {
        let status = BackupStatus::default();
        let ask = || {
            status.request(7);
            status.take_requests()
        };
        assert_eq!([ask(), ask()], [vec![7], vec![]]);
        status.forget_requests();
        assert_eq!(ask(), [7]);
        status.answer(BackupAnswer { request: 7, ..BackupAnswer::default() });
        assert_eq!(ask(), [0; 0]);
    }
}
