//! The data of an etcd while a command converts it.

use std::io::{IsTerminal, stderr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use kvorum_auth::AuthState;
use kvorum_machine::{Alarm, CheckpointError, InitialBlocks, InitialLease, InitialState};
use kvorum_policy::migration::REPLAYING_ALARM;

use crate::migration::etcd_data::Source;
use crate::migration::relay::corrupt_alarm;

/// Interval at which the spinner moves.
const TICK: Duration = Duration::from_millis(100);
const STYLE: &str = "{spinner} {bytes} converted, {bytes_per_sec}";

/// The kind of migration, which decides about the alarms and the leases of the new cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Purpose {
    /// The new cluster is a copy, also of an alarm CORRUPT.
    Copy,
    /// The etcd keeps taking writes, and the new cluster is to replay them.
    Live,
    /// The new cluster replaces the etcd on its hosts. The only alarm is the fence of that replacement.
    Replacement,
}

/// The data of an etcd. It moves a progress bar as its history is read.
pub(crate) struct Conversion<'a> {
    state: &'a Source,
    pub(crate) purpose: Purpose,
    bar: ProgressBar,
}

impl Conversion<'_> {
    /// Shows the progress until this is dropped, if standard error is a terminal.
    pub(crate) fn new(state: &Source) -> Conversion<'_> {
        let mut bar = ProgressBar::hidden();
        if stderr().is_terminal() {
            let style = ProgressStyle::with_template(STYLE).expect("the template is valid");
            bar = ProgressBar::new_spinner().with_style(style);
            bar.enable_steady_tick(TICK);
        }
        Conversion { state, purpose: Purpose::Copy, bar }
    }
}

impl Drop for Conversion<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl InitialState for Conversion<'_> {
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
        let mut leases = self.state.leases();
        if self.purpose != Purpose::Copy {
            // Each gets its whole TTL: clients have been renewing it at the etcd.
            leases.iter_mut().for_each(|lease| lease.remaining = 0);
        }
        leases
    }

    fn auth(&self) -> Arc<AuthState> {
        self.state.auth()
    }

    fn alarms(&self) -> Vec<Alarm> {
        match self.purpose {
            Purpose::Copy => self.state.alarms(),
            Purpose::Live => vec![corrupt_alarm(REPLAYING_ALARM)],
            Purpose::Replacement => Vec::new(),
        }
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        let blocks = self.state.blocks()?;
        Ok(Box::new(blocks.inspect(|block| {
            self.bar.inc(block.as_ref().map_or(0, |block| block.len() as u64));
        })))
    }
}
