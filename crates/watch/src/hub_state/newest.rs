//! Sends newly published changes to synced watchers.

use kvorum_mvcc::{FileError, Read, ReadError, View};

use crate::hub_state::{HubState, fatal};
use crate::run::Run;
use crate::watcher::{State, Watcher};

impl HubState {
    /// Sends the next run of published changes. Returns true if there is more.
    pub(super) fn send_newest(&mut self) -> Result<bool, FileError> {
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
                fatal(error)?;
                self.skip_unreadable_changes(from);
            }
        }
        Ok(self.revision < self.shared.reader.revision())
    }

    fn read_newest(&self, view: &View, from: i64) -> Result<Run, ReadError> {
        Run::read(view, from, self.options().step_bytes_max)
    }

    fn send_run(&mut self, mut run: Run, view: &View) -> Result<(), FileError> {
        let mut matches = self.match_synced(&mut run, view);
        let delivered = self.deliver(&run, view, &matches, 0);
        for matched in &mut matches {
            let watchers = std::mem::take(&mut matched.watchers);
            self.ranges.entry_mut(matched.range).synced = watchers;
        }
        let refused = delivered?;
        self.revision = self.revision.max(run.last);
        for (number, refusal) in refused {
            self.leave(number);
            self.hold_back(number, refusal);
        }
        Ok(())
    }

    /// Handles changes after `from` that cannot be read, because of too many compactions or because of damage. Every
    /// synced watcher that still needs them catches up, which cancels or parks it if it has to.
    fn skip_unreadable_changes(&mut self, from: i64) {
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
