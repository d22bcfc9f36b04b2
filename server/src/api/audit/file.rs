//! The file of the audit log, and the thread that writes it.

use std::io;
use std::time::{Duration, Instant};

use kvorum_metrics::Counter;

use super::line::Line;
use crate::config::AuditOptions;
use crate::telemetry::logging::{LineFile, LineSink, LineWriter};

/// Time limit for writing the last lines when the member stops.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(500);

/// The open file of an audit log. Its thread ends with it.
pub(crate) struct AuditFile {
    writer: LineWriter,
    pub(super) options: AuditOptions,
}

impl AuditFile {
    /// Opens the file. `dropped` counts the lines that it misses.
    pub(crate) fn open(options: AuditOptions, dropped: Counter) -> io::Result<AuditFile> {
        let name = options.file.display().to_string();
        let file = LineFile::open_private(&options.file, options.rotation.clone())?;
        Ok(AuditFile { writer: LineWriter::counting(&name, Sink(file), dropped)?, options })
    }

    /// Queues a line, or drops it if the queue is full.
    pub(super) fn write(&self, line: Line) {
        self.writer.write(line.finish().as_bytes());
    }
}

impl Drop for AuditFile {
    fn drop(&mut self) {
        self.writer.close(Instant::now() + CLOSE_TIME_MAX);
    }
}

/// Writes lines, and one in the place of those that are missing.
struct Sink(LineFile);

impl LineSink for Sink {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        self.0.write_line(line)
    }

    fn note_dropped(&mut self, count: u64) -> io::Result<()> {
        let mut line = Line::new();
        line.add("dropped", count);
        self.0.write_line(line.finish().as_bytes())
    }
}
