//! The last log lines of a member that runs in the test's process.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tracing::Dispatch;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{Layer, fmt, registry};

/// Number of lines kept.
const LINES_MAX: usize = 40;

/// The last lines of a member's log, over all its runs. Clones are the same lines.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogTail(Arc<Mutex<VecDeque<String>>>);

impl LogTail {
    /// A subscriber that writes events into this log, from INFO on. openraft logs every vote at that level,
    /// so it starts at WARN.
    pub(crate) fn subscriber(&self) -> Dispatch {
        let levels = Targets::new()
            .with_default(LevelFilter::INFO)
            .with_target("openraft", LevelFilter::WARN);
        let tail = self.clone();
        let lines = fmt::layer().compact().with_ansi(false).with_writer(move || tail.clone());
        Dispatch::new(registry().with(lines.with_filter(levels)))
    }

    /// The lines, oldest first.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

/// Takes one event with each write.
impl io::Write for LogTail {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(String::from_utf8_lossy(line).trim_end().to_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
