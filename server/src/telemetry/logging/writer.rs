//! Writes lines on a thread of its own, so that nobody waits for a slow disk.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use kvorum_metrics::Counter;
use parking_lot::{Condvar, Mutex};

/// Maximum number of bytes that wait to be written, with [`LINE_BYTES`] for each line.
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// Memory that a waiting line needs besides its text.
const LINE_BYTES: usize = 64;

/// Shortest time between two reports of a destination that cannot be written.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The destination of the lines. It is used by one thread only, and may block.
pub(crate) trait LineSink: Send + 'static {
    /// Writes one line, which ends with a line break.
    fn write_line(&mut self, line: &[u8]) -> io::Result<()>;

    /// Notes that `count` lines are missing in front of the next one. Called again, with a higher count, if it fails.
    fn note_dropped(&mut self, _count: u64) -> io::Result<()> {
        Ok(())
    }
}

/// A queue of lines, and the thread that writes them. Clones share it.
///
/// - [`LineWriter::write`] never waits for the destination.
/// - At most [`QUEUE_BYTES_MAX`] wait. A line that finds the queue full, or that cannot be written, is dropped and counted.
/// - Lines are written in the order in which they came.
#[derive(Clone)]
pub(crate) struct LineWriter(Arc<Shared>);

struct Shared {
    /// The destination, for messages.
    name: String,
    /// Number of lines that were dropped since the start.
    dropped: Counter,
    queue: Mutex<Queue>,
    has_lines: Condvar,
    is_idle: Condvar,
}

/// A line that waits.
struct Line {
    text: Box<[u8]>,
    /// Number of lines before it that found the queue full.
    refused: u64,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Line>,
    /// Size of `lines`, with [`LINE_BYTES`] for each.
    bytes: usize,
    /// True while the thread writes lines that it has taken from the queue.
    is_writing: bool,
    /// Number of lines that found the queue full since the start.
    refused: u64,
    /// True if the thread ends when all lines are written.
    is_closed: bool,
}

impl LineWriter {
    /// Starts the thread, which runs until [`LineWriter::close`] or the end of the process.
    pub(crate) fn start(name: &str, sink: impl LineSink) -> io::Result<LineWriter> {
        LineWriter::counting(name, sink, Counter::default())
    }

    /// Starts the thread. `dropped` counts the lines that are dropped.
    pub(crate) fn counting(
        name: &str,
        sink: impl LineSink,
        dropped: Counter,
    ) -> io::Result<LineWriter> {
        let shared = Arc::new(Shared {
            name: name.to_owned(),
            dropped,
            queue: Mutex::default(),
            has_lines: Condvar::new(),
            is_idle: Condvar::new(),
        });
        let writer = shared.clone();
        thread::Builder::new().name("kvorum-log".to_owned()).spawn(move || writer.run(sink))?;
        Ok(LineWriter(shared))
    }

    /// Queues a line, or drops it if the queue is full.
    pub(crate) fn write(&self, line: &[u8]) {
        let mut queue = self.0.queue.lock();
        let bytes = line.len() + LINE_BYTES;
        if queue.bytes + bytes > QUEUE_BYTES_MAX {
            queue.refused += 1;
            self.0.dropped.increment();
            return;
        }
        queue.bytes += bytes;
        let refused = queue.refused;
        queue.lines.push_back(Line { text: line.into(), refused });
        drop(queue);
        self.0.has_lines.notify_one();
    }

    /// Number of lines that were dropped since the start.
    pub(crate) fn dropped(&self) -> u64 {
        self.0.dropped.total()
    }

    /// Writes the lines that still wait, at most until `deadline`, and ends the thread.
    pub(crate) fn close(&self, deadline: Instant) {
        self.0.queue.lock().is_closed = true;
        self.0.has_lines.notify_one();
        self.flush(deadline);
    }

    /// Waits until all lines are written, at most until `deadline`.
    pub(crate) fn flush(&self, deadline: Instant) {
        let mut queue = self.0.queue.lock();
        while queue.is_writing || !queue.lines.is_empty() {
            if self.0.is_idle.wait_until(&mut queue, deadline).timed_out() {
                return;
            }
        }
    }
}

impl Shared {
    fn run(&self, mut sink: impl LineSink) {
        let mut loss_report = LossReport::default();
        // Lines that could not be written, and dropped lines that the destination has a note of.
        let mut failed = 0;
        let mut noted = 0;
        while let Some(lines) = self.next_lines() {
            for Line { text, refused } in lines {
                let missing = refused + failed - noted;
                if missing > 0 && sink.note_dropped(missing).is_ok() {
                    noted += missing;
                }
                let written = sink.write_line(&text);
                if written.is_err() {
                    failed += 1;
                    self.dropped.increment();
                }
                self.queue.lock().bytes -= text.len() + LINE_BYTES;
                loss_report.report(&self.name, written, self.dropped.total());
            }
        }
    }

    /// Waits for lines and takes them. They count towards the limit until they are written. `None`: there are no more.
    fn next_lines(&self) -> Option<VecDeque<Line>> {
        let mut queue = self.queue.lock();
        queue.is_writing = false;
        while queue.lines.is_empty() {
            self.is_idle.notify_all();
            if queue.is_closed {
                return None;
            }
            self.has_lines.wait(&mut queue);
        }
        queue.is_writing = true;
        Some(std::mem::take(&mut queue.lines))
    }
}

/// Tells the operator of lines that are lost. The destination may be the only output of the log, so standard error gets
/// the error itself.
#[derive(Default)]
struct LossReport {
    last_report: Option<Instant>,
    /// Number of dropped lines that the log has reported.
    reported: u64,
}

impl LossReport {
    fn report(&mut self, name: &str, written: io::Result<()>, dropped: u64) {
        if dropped == self.reported
            || self.last_report.is_some_and(|at| at.elapsed() < REPORT_INTERVAL)
        {
            return;
        }
        self.last_report = Some(Instant::now());
        match written {
            Err(error) => errln!(
                "kvorum: cannot write the log to {name}, dropping lines until it can be written again: {error}"
            ),
            Ok(()) => {
                let count = dropped - self.reported;
                self.reported = dropped;
                tracing::warn!(
                    output = name,
                    count,
                    "log lines were dropped: their output was too slow or could not be written; check its disk"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// A sink that waits for permission before each line, and fails on lines that say so.
    struct Slow {
        may_write: Receiver<()>,
        written: Arc<Mutex<Vec<u8>>>,
    }

    /// A sink that writes notes of dropped lines too.
    struct Noting(Slow);

    impl LineSink for Noting {
        fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
            self.0.write_line(line)
        }

        fn note_dropped(&mut self, count: u64) -> io::Result<()> {
            self.0.written.lock().extend(format!("{count} dropped\n").as_bytes());
            Ok(())
        }
    }

    impl LineSink for Slow {
        fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
            let _ = self.may_write.recv();
            if line.starts_with(b"fail") {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.written.lock().extend(line);
            Ok(())
        }
    }

    fn slow() -> (LineWriter, SyncSender<()>, Arc<Mutex<Vec<u8>>>) {
        start(|sink| sink)
    }

    fn start<S: LineSink>(
        sink_of: fn(Slow) -> S,
    ) -> (LineWriter, SyncSender<()>, Arc<Mutex<Vec<u8>>>) {
        let (let_write, may_write) = sync_channel(1000);
        let written = Arc::<Mutex<Vec<u8>>>::default();
        let sink = sink_of(Slow { may_write, written: written.clone() });
        (LineWriter::start("a test", sink).unwrap(), let_write, written)
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[test]
    fn lines_are_written_in_order_and_failures_are_counted() {
        let (writer, let_write, written) = slow();
        for line in ["a\n", "fail\n", "b\n"] {
            writer.write(line.as_bytes());
            let_write.send(()).unwrap();
        }
        writer.flush(soon());
        assert_eq!(*written.lock(), b"a\nb\n");
        assert_eq!(writer.dropped(), 1);
    }

    #[test]
    fn a_note_of_dropped_lines_stands_where_they_are_missing() {
        let (writer, let_write, written) = start(Noting);
        let long = vec![b'x'; QUEUE_BYTES_MAX - 4 * LINE_BYTES];
        writer.write(&long);
        writer.write(b"a\n");
        // These find the queue full.
        writer.write(&long);
        writer.write(&long);
        writer.write(b"b\n");
        for _ in 0..3 {
            let_write.send(()).unwrap();
        }
        writer.flush(soon());
        assert!(written.lock().ends_with(b"xa\n2 dropped\nb\n"));
        for line in ["fail\n", "fail\n", "c\n", "d\n"] {
            writer.write(line.as_bytes());
            let_write.send(()).unwrap();
        }
        writer.close(soon());
        assert!(written.lock().ends_with(b"b\n1 dropped\n1 dropped\nc\nd\n"));
        assert_eq!(writer.dropped(), 4);
        // The thread has ended, and with it the other end of the channel.
        while let_write.send(()).is_ok() {}
    }

    #[test]
    fn a_destination_that_hangs_holds_nobody_up_and_costs_a_bounded_queue() {
        let (writer, let_write, written) = slow();
        let line = vec![b'x'; (1 << 20) - LINE_BYTES];
        for _ in 0..20 {
            writer.write(&line);
        }
        assert_eq!(writer.dropped(), 12);
        writer.flush(Instant::now());
        for _ in 0..8 {
            let_write.send(()).unwrap();
        }
        writer.flush(soon());
        assert_eq!(written.lock().len(), 8 * line.len());
        // The queue has capacity again.
        writer.write(b"y\n");
        let_write.send(()).unwrap();
        writer.flush(soon());
        assert!(written.lock().ends_with(b"xy\n"));
        assert_eq!(writer.dropped(), 12);
    }
}
