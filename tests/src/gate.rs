//! A gate at which a test can hold threads back, and a disk whose reads pass one.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use kvorum_disk::{Disk, DiskFile, wrap_files};

/// A gate for threads. They pass unless it is closed.
#[derive(Debug, Default)]
pub struct Gate {
    state: Mutex<State>,
    opened: Condvar,
}

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    held: usize,
}

/// Keeps a gate closed. The gate opens when this is dropped, even if the test fails. Declare it after the objects whose
/// threads it holds back: dropping those waits for their threads, so the gate must open first.
#[must_use = "the gate opens when this is dropped"]
#[derive(Debug)]
pub struct Closed(Arc<Gate>);

impl Gate {
    /// Passes the gate. Waits while it is closed.
    pub fn pass(&self) {
        let mut state = self.state();
        while state.is_closed {
            state.held += 1;
            state = self.opened.wait(state).unwrap_or_else(PoisonError::into_inner);
            state.held -= 1;
        }
    }

    /// Closes the gate.
    pub fn close(self: &Arc<Gate>) -> Closed {
        let was_closed = std::mem::replace(&mut self.state().is_closed, true);
        assert!(!was_closed, "the gate is closed already");
        Closed(self.clone())
    }

    fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    /// Number of threads that the gate holds back.
    pub fn held(&self) -> usize {
        self.state().held
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        self.0.state().is_closed = false;
        self.0.opened.notify_all();
    }
}

/// Makes all reads from `disk` pass `gate`. While the gate is closed, nothing is in the kernel's cache, and reads wait.
pub(crate) fn gate_reads(disk: Arc<dyn Disk>, gate: Arc<Gate>) -> Arc<dyn Disk> {
    wrap_files(disk, move |_, file| Box::new(GatedFile { file, gate: gate.clone() }))
}

struct GatedFile {
    file: Box<dyn DiskFile>,
    gate: Arc<Gate>,
}

#[warn(clippy::missing_trait_methods, reason = "a default method would not reach the file")]
impl DiskFile for GatedFile {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.gate.pass();
        self.file.read_at(offset, into)
    }

    fn read_cached_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        if self.gate.is_closed() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.file.read_cached_at(offset, into)
    }

    fn drop_cached(&self, offset: u64, bytes: u64) {
        self.file.drop_cached(offset, bytes);
    }

    fn write_all_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.file.write_all_at(offset, parts)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.file.allocate(bytes)
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.file.truncate(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn start_writing(&self, offset: u64, bytes: u64) {
        self.file.start_writing(offset, bytes);
    }
}
