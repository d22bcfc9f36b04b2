//! The progress of work on a backup: a bar on a terminal, and otherwise a line every few seconds.

use std::io::{self, IsTerminal, stderr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use kvorum_disk::{Disk, DiskFile, DiskLock, LockError, OpenMode, RealDisk};

use crate::storage::restore::{ProgressLines, describe_progress};

/// Interval at which the spinner moves.
const TICK: Duration = Duration::from_millis(100);
const STYLE: &str = "{spinner} {bytes}/{total_bytes} {bar:40} {bytes_per_sec}, {eta} left";

/// A read-only disk that moves a progress bar as files are read.
pub(crate) struct Progress {
    bar: ProgressBar,
    disk: RealDisk,
    /// None on a terminal.
    lines: Option<Arc<ProgressLines>>,
}

impl Progress {
    /// For work that reads all of these files `reading_count` times.
    pub(crate) fn new(paths: &[&Path], reading_count: u64) -> Progress {
        // Errors are reported by the code that reads the file.
        let bytes_of = |path: &&Path| std::fs::metadata(path).map_or(0, |found| found.len());
        let bytes: u64 = paths.iter().map(bytes_of).sum();
        Progress::of_bytes(bytes.saturating_mul(reading_count))
    }

    pub(crate) fn of_bytes(bytes: u64) -> Progress {
        let disk = RealDisk::new();
        if !stderr().is_terminal() {
            let bar = ProgressBar::with_draw_target(Some(bytes), ProgressDrawTarget::hidden());
            return Progress { bar, disk, lines: Some(Arc::new(ProgressLines::start())) };
        }
        let style = ProgressStyle::with_template(STYLE).expect("the template is one");
        let bar = ProgressBar::new(bytes).with_style(style);
        bar.enable_steady_tick(TICK);
        Progress { bar, disk, lines: None }
    }

    /// For work that counts its bytes itself.
    pub(crate) fn show(&self, done_bytes: u64, all_bytes: u64) {
        self.bar.set_length(all_bytes);
        self.bar.set_position(done_bytes);
        print_line(&self.bar, self.lines.as_deref());
    }

    /// Removes the progress bar.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }

    /// Prints a line, above the progress bar if there is one.
    pub(crate) fn say(&self, line: &str) {
        self.bar.suspend(|| errln!("{line}"));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.finish();
    }
}

fn print_line(bar: &ProgressBar, lines: Option<&ProgressLines>) {
    if lines.is_some_and(ProgressLines::take_turn) {
        errln!("read {}", describe_progress(bar.position(), bar.length().unwrap_or(0)));
    }
}

fn refused<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

impl Disk for Progress {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        if mode != OpenMode::Read {
            return refused();
        }
        let file = self.disk.open(path, mode)?;
        Ok(Box::new(Counted { file, bar: self.bar.clone(), lines: self.lines.clone() }))
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn remove_dir_all(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        refused()
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.available_bytes(dir)
    }

    fn total_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.total_bytes(dir)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, LockError> {
        self.disk.lock(path)
    }
}

/// A file that moves the progress bar when it is read.
struct Counted {
    file: Box<dyn DiskFile>,
    bar: ProgressBar,
    lines: Option<Arc<ProgressLines>>,
}

impl DiskFile for Counted {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(offset, into)?;
        self.bar.inc(read as u64);
        print_line(&self.bar, self.lines.as_deref());
        Ok(read)
    }

    fn write_all_at(&self, _: u64, _: &[&[u8]]) -> io::Result<()> {
        refused()
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        refused()
    }

    fn truncate(&self, _: u64) -> io::Result<()> {
        refused()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        refused()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_move_the_progress_bar_and_writes_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        std::fs::write(&path, [7; 1000]).unwrap();
        let progress = Progress::new(&[&path], 2);
        let file = progress.open(&path, OpenMode::Read).unwrap();
        let mut into = [0; 600];
        assert_eq!(file.read_at(0, &mut into).unwrap(), 600);
        assert_eq!(file.read_at(600, &mut into).unwrap(), 400);
        assert_eq!(progress.bar.position(), 1000);
        assert!(file.write_all_at(0, &[b"x"]).is_err());
        assert!(progress.open(&path, OpenMode::Write).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), [7; 1000]);
    }
}
