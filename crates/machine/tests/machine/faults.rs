//! Crashes and failures at every operation of a disk.

use std::sync::Arc;
use std::{fmt, io};

use kvorum_disk::{FaultyDisk, Op, OpKind};
use parking_lot::Mutex;

/// Runs `work`. Returns a copy of the disk as it was before each of its changes and at its end, with a description.
pub fn kills_during(disk: &FaultyDisk, work: impl FnOnce()) -> Vec<(FaultyDisk, String)> {
    let copies: Arc<Mutex<Vec<_>>> = Arc::default();
    let (taken, original) = (copies.clone(), disk.clone());
    disk.set_hook(move |op| {
        if op.kind.changes() {
            taken.lock().push((original.fork(), format!("killed before {op}")));
        }
    });
    work();
    disk.clear_hook();
    let mut copies = std::mem::take(&mut *copies.lock());
    copies.push((disk.fork(), "killed at the end".to_owned()));
    copies
}

/// Like [`kills_during`], with two more copies of each: a power loss takes all that was not synced, or a part of it.
pub fn crashes_during(disk: &FaultyDisk, work: impl FnOnce()) -> Vec<(FaultyDisk, String)> {
    let mut crashes = Vec::new();
    for ((killed, context), seed) in kills_during(disk, work).into_iter().zip(0..) {
        let emptied = killed.fork();
        let torn = killed.fork();
        emptied.power_loss_taking_all();
        torn.power_loss(seed);
        crashes.push((emptied, format!("{context}, nothing unsynced is left")));
        crashes.push((torn, format!("{context}, power loss {seed}")));
        crashes.push((killed, context));
    }
    crashes
}

/// The failure of one disk operation.
pub struct Fault {
    nth: u64,
    error: io::ErrorKind,
    /// The operation that failed.
    failed: Option<Op>,
}

impl Fault {
    /// Runs `work` with the failure. Later operations succeed.
    pub fn during<T>(&mut self, disk: &FaultyDisk, work: impl FnOnce() -> T) -> T {
        disk.list_ops();
        disk.fail_nth(None, self.nth, self.error);
        let result = work();
        disk.clear_faults();
        self.failed = disk.take_ops().into_iter().find(|op| op.failed);
        result
    }

    /// The path of the file whose removal failed. None if another operation failed.
    pub fn failed_removal(&self) -> Option<String> {
        let removal = self.failed.as_ref().filter(|op| op.kind == OpKind::Remove)?;
        Some(removal.path.display().to_string())
    }

    /// True if the disk was full for anything but a sync. Such a failure loses nothing.
    pub fn is_lack_of_space(&self) -> bool {
        let is_sync = self.failed.as_ref().is_some_and(|op| op.kind == OpKind::Sync);
        self.error == io::ErrorKind::StorageFull && !is_sync
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at operation {}, {:?}", self.error, self.nth, self.failed)
    }
}

/// Calls `run` with an I/O error and with a full disk at the first operation, then at the second, until it has no more.
/// Returns the number of operations.
pub fn for_each_fault(mut run: impl FnMut(&mut Fault)) -> u64 {
    let mut nth = 1;
    loop {
        for error in [io::ErrorKind::Other, io::ErrorKind::StorageFull] {
            let mut fault = Fault { nth, error, failed: None };
            run(&mut fault);
            if fault.failed.is_none() {
                return nth - 1;
            }
        }
        nth += 1;
    }
}
