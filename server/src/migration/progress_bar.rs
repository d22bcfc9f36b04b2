//! Progress of a conversion, shown on a terminal.

use std::io::{IsTerminal, stderr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use kvorum_auth::Rules;
use kvorum_machine::{Alarm, CheckpointError, InitialBlocks, InitialLease, InitialState};

/// Interval at which the spinner moves.
const TICK: Duration = Duration::from_millis(100);
const STYLE: &str = "{spinner} {bytes} converted, {bytes_per_sec}";

/// A state that moves a progress bar as its history is taken.
pub(crate) struct WithProgress<'a> {
    state: &'a dyn InitialState,
    bar: ProgressBar,
}

impl WithProgress<'_> {
    /// Shows the progress until this is dropped, if standard error is a terminal.
    pub(crate) fn new(state: &dyn InitialState) -> WithProgress<'_> {
        if !stderr().is_terminal() {
            return WithProgress { state, bar: ProgressBar::hidden() };
        }
        let style = ProgressStyle::with_template(STYLE).expect("the template is one");
        let bar = ProgressBar::new_spinner().with_style(style);
        bar.enable_steady_tick(TICK);
        WithProgress { state, bar }
    }
}

impl Drop for WithProgress<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl InitialState for WithProgress<'_> {
    fn path(&self) -> &Path {
        self.state.path()
    }

    fn revision(&self) -> i64 {
        self.state.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.state.compact_revision()
    }

    fn leases(&self) -> Vec<InitialLease> {
        self.state.leases()
    }

    fn auth(&self) -> Arc<Rules> {
        self.state.auth()
    }

    fn quotas(&self) -> kvorum_machine::quota::Quotas {
        self.state.quotas()
    }

    fn alarms(&self) -> Vec<Alarm> {
        self.state.alarms()
    }

    fn time_marks(&self) -> Vec<kvorum_mvcc::TimeMark> {
        self.state.time_marks()
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        let blocks = self.state.blocks()?;
        Ok(Box::new(blocks.inspect(|block| {
            self.bar.inc(block.as_ref().map_or(0, |block| block.len() as u64));
        })))
    }
}
