//! Sends newly published changes to synced watchers.

use kvorum_mvcc::{BackendError, Read, ReadError, View};

use crate::hub_state::{HubState, damage};
use crate::run::Run;
use crate::watcher::{State, Watcher};

impl HubState {
    /// Sends the next run of published changes. Returns true if there is more.
    pub(super) fn send_newest(&mut self) -> Result<bool, BackendError> {
        if self.is_resting {
            return Ok(false);
        }
        if self.synced_count == 0 {
            // There are no synced watchers, and those catching up read the changes themselves.
            self.revision = self.revision.max(self.shared.reader.revision());
            return Ok(false);
        }
        let from = self.revision + 1;
        let mut view = self.follower.view_from(from);
        if view.revision() < from {
            return Ok(false);
        }
        let mut read = self.read_newest(&view, from);
        if let Err(ReadError::Compacted) = read {
            // Only a view that was kept too long is compacted here, and a newer one may work.
            view = self.shared.reader.view();
            read = self.read_newest(&view, from);
        }
        match read {
            Ok(run) => self.send_run(run, &view)?,
            Err(error) => {
                damage(error)?;
                self.skip_compacted_changes(from);
            }
        }
        Ok(self.revision < self.shared.reader.revision())
    }

    fn read_newest(&self, view: &View, from: i64) -> Result<Run, ReadError> {
        Run::read(view, from, self.options().step_bytes_max)
    }

    fn send_run(&mut self, mut run: Run, view: &View) -> Result<(), BackendError> {
        let mut matches = self.match_synced(&mut run, view);
        let delivered = self.deliver(&run, view, &matches, 0);
        for matched in &mut matches {
            let watchers = std::mem::take(&mut matched.watchers);
            self.ranges.entry_mut(matched.range).synced = watchers;
        }
        let refused = delivered?;
        self.revision = self.revision.max(run.last);
        for (number, next_revision) in refused {
            self.leave(number);
            self.block(number, next_revision);
        }
        Ok(())
    }

    /// Handles changes after `from` that can no longer be read because of too many compactions. Every synced watcher
    /// that still needs them catches up with what is left, or is cancelled as compacted.
    fn skip_compacted_changes(&mut self, from: i64) {
        self.revision = self.revision.max(self.shared.reader.revision());
        let numbers: Vec<u32> = self.watchers.numbers().collect();
        for number in numbers {
            let &Watcher { state, next_revision, .. } = self.watcher(number);
            if matches!(state, State::Synced { .. }) && next_revision <= self.revision {
                self.leave(number);
                self.watcher_mut(number).next_revision = next_revision.max(from);
                self.resume_watcher(number);
            }
        }
    }
}
