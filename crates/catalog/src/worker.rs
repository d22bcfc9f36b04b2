//! The thread that calls sled, and the containment of what sled does with corrupt files: errors, panics and hangs.

use std::convert::Infallible;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::database::{Database, Key};
use crate::error::{Failure, LeftBehind, Unavailable};
use crate::rows;

/// The most jobs that wait for the thread. Further calls are [`Unavailable`] at once.
const JOBS_MAX: usize = 16;

/// The time after which a job counts as hung.
const JOB_TIME_MAX: Duration = Duration::from_secs(30);

/// The number of panics and hangs after which no database is opened any more. Each leaks one.
const LEAKS_MAX: u32 = 3;

type Job = Box<dyn FnOnce(&mut Database) -> Result<(), Failure> + Send>;

/// The settings of a [`Worker`].
pub(crate) struct Options {
    pub(crate) dir: PathBuf,
    pub(crate) thread_name: String,
    /// The time for which a caller waits for its result.
    pub(crate) call_time_max: Duration,
    /// Called for each database that is discarded.
    pub(crate) on_discard: Box<dyn Fn(&Failure) + Send + Sync>,
}

/// Runs jobs on the database, one after the other. The first one starts the thread and opens the database.
///
/// - No caller touches the disk. Only those that ask for it wait longer than `call_time_max`.
/// - After a job has failed, the next one finds an empty database.
pub(crate) struct Worker {
    shared: Arc<Shared>,
    state: Mutex<State>,
}

struct Shared {
    options: Options,
    leak_count: AtomicU32,
}

enum State {
    NotStarted,
    Running(Thread),
    Closed,
}

/// The handle of a thread. It ends once this is dropped.
struct Thread {
    jobs: SyncSender<Job>,
    activity: Arc<Activity>,
    /// Disconnected when the thread has closed the database.
    running: Receiver<Infallible>,
    handle: JoinHandle<()>,
}

#[derive(Default)]
struct Activity {
    /// The time at which the current job counts as hung. `None` between jobs.
    deadline: Mutex<Option<Instant>>,
    /// True once the directory may belong to another thread.
    is_abandoned: AtomicBool,
}

impl Worker {
    pub(crate) fn new(options: Options) -> Worker {
        let shared = Arc::new(Shared { options, leak_count: AtomicU32::new(0) });
        Worker { shared, state: Mutex::new(State::NotStarted) }
    }

    /// Runs a job and waits for its result. An error of the job discards the database.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Database) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Unavailable> {
        self.call_within(self.shared.options.call_time_max, |database| job(database))
    }

    /// Like [`Worker::call`], but waits until the job counts as hung.
    pub(crate) fn call_patiently<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Database) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Unavailable> {
        self.call_within(JOB_TIME_MAX, |database| job(database))
    }

    /// Writes all rows into new files, each with the value that `change` returns. Waits as [`Worker::call_patiently`] does.
    pub(crate) fn rebuild(
        &self,
        change: impl Fn((Key, Vec<u8>)) -> Result<Vec<u8>, Failure> + Send + 'static,
    ) -> Result<(), Unavailable> {
        let dir = self.shared.options.dir.clone();
        self.call_within(JOB_TIME_MAX, move |database| database.rebuild(&dir, change))
    }

    fn call_within<T: Send + 'static>(
        &self,
        time_max: Duration,
        job: impl FnOnce(&mut Database) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Unavailable> {
        let (tx, rx) = sync_channel(1);
        // The caller may have stopped waiting.
        self.submit(Box::new(move |database| job(database).map(|result| drop(tx.send(result)))))?;
        rx.recv_timeout(time_max).map_err(|_| Unavailable)
    }

    /// Closes the database and joins the thread, or leaves the thread behind after `time_max`. Later calls are [`Unavailable`].
    pub(crate) fn close(&self, time_max: Duration) -> Result<(), LeftBehind> {
        let state = std::mem::replace(&mut *self.state.lock(), State::Closed);
        let State::Running(Thread { jobs, activity, running, handle }) = state else {
            return Ok(());
        };
        drop(jobs);
        // A join has no time limit, so it begins only when the thread has returned from its last call into sled.
        if running.recv_timeout(time_max) == Err(RecvTimeoutError::Timeout) {
            activity.is_abandoned.store(true, Ordering::Release);
            return Err(LeftBehind);
        }
        // The join fails only after a panic in `on_discard`, which has been printed.
        let _ = handle.join();
        Ok(())
    }

    fn submit(&self, job: Job) -> Result<(), Unavailable> {
        let mut state = self.state.lock();
        match &*state {
            State::NotStarted => *state = State::Running(self.spawn(None)?),
            State::Running(thread) if thread.activity.is_hung() => {
                thread.activity.is_abandoned.store(true, Ordering::Release);
                self.shared.leak_count.fetch_add(1, Ordering::Relaxed);
                *state = self.spawn(Some(Failure::Hung)).map_or(State::Closed, State::Running);
            }
            State::Running(_) | State::Closed => {}
        }
        match &*state {
            State::Running(thread) => thread.jobs.try_send(job).map_err(|_| Unavailable),
            State::NotStarted | State::Closed => Err(Unavailable),
        }
    }

    /// Starts a thread. After a `failure` of the last one, it first discards the directory.
    fn spawn(&self, failure: Option<Failure>) -> Result<Thread, Unavailable> {
        let (jobs, queue) = sync_channel(JOBS_MAX);
        let (runs, running) = sync_channel(0);
        let shared = self.shared.clone();
        let activity = Arc::<Activity>::default();
        let own_activity = activity.clone();
        let builder = thread::Builder::new().name(shared.options.thread_name.clone());
        let spawned = builder.spawn(move || {
            if let Some(failure) = failure {
                shared.discard(&failure);
            }
            shared.serve(&queue, &own_activity);
            drop(runs);
        });
        let handle = spawned.map_err(|_| Unavailable)?;
        Ok(Thread { jobs, activity, running, handle })
    }
}

impl Activity {
    fn is_hung(&self) -> bool {
        self.deadline.lock().is_some_and(|deadline| Instant::now() >= deadline)
    }
}

impl Shared {
    fn serve(&self, queue: &Receiver<Job>, activity: &Activity) {
        // The destructor of a sled that has panicked waits forever, so unwinding must not run it.
        let mut open = ManuallyDrop::new(None);
        for job in queue {
            if self.leak_count.load(Ordering::Relaxed) >= LEAKS_MAX {
                continue;
            }
            *activity.deadline.lock() = Some(Instant::now() + JOB_TIME_MAX);
            let ran = catch_unwind(AssertUnwindSafe(|| {
                self.run(job, &mut open).inspect_err(|_| drop(open.take()))
            }));
            let ran = ran.unwrap_or_else(|_| {
                open = ManuallyDrop::new(None);
                self.leak_count.fetch_add(1, Ordering::Relaxed);
                Err(Failure::Panicked)
            });
            *activity.deadline.lock() = None;
            if activity.is_abandoned.load(Ordering::Acquire) {
                break;
            }
            if let Err(failure) = ran {
                self.discard(&failure);
            }
        }
        let Some(database) = open.take() else { return };
        let _ = catch_unwind(AssertUnwindSafe(|| {
            if activity.is_abandoned.load(Ordering::Acquire) {
                // Nobody waits for this thread, and the files in the directory may be those of its successor.
                drop(database);
            } else {
                database.close(&self.options.dir);
            }
        }));
    }

    fn run(&self, job: Job, open: &mut Option<Database>) -> Result<(), Failure> {
        let dir = &self.options.dir;
        // After somebody has deleted the directory, sled would continue to write to a file without a name.
        if !Database::exists(dir) {
            *open = None;
        }
        let database = match open {
            Some(database) => database,
            None => {
                let database = open.insert(Database::open(dir)?);
                rows::check_format(database)?;
                database
            }
        };
        job(database)
    }

    fn discard(&self, failure: &Failure) {
        // If the files stay, the next job fails on them, and this is tried again.
        Database::remove(&self.options.dir);
        (self.options.on_discard)(failure);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tempfile::TempDir;

    use super::*;
    use crate::rows::Single;

    const FOREVER: Duration = Duration::from_secs(3600);

    /// A worker whose database has one row, and the failures that it reports.
    fn worker(dir: &TempDir) -> (Worker, Receiver<String>) {
        let (tx, failures) = sync_channel(16);
        let worker = Worker::new(Options {
            dir: dir.path().join("catalog"),
            thread_name: "catalog".to_owned(),
            call_time_max: FOREVER,
            on_discard: Box::new(move |failure| tx.send(failure.to_string()).unwrap()),
        });
        worker.call(|database| Single::Uptime.write(database, &[7])).unwrap();
        (worker, failures)
    }

    fn read(worker: &Worker) -> Result<Option<[u64; 1]>, Unavailable> {
        worker.call(|database| Single::Uptime.read(database))
    }

    #[test]
    fn a_panic_discards_the_database_and_the_third_turns_the_catalog_off() {
        let dir = TempDir::new().unwrap();
        let (worker, failures) = worker(&dir);
        assert_eq!(read(&worker), Ok(Some([7])));
        for after in [Ok(None), Ok(None), Err(Unavailable)] {
            assert_eq!(worker.call::<()>(|_| panic!("on purpose")), Err(Unavailable));
            assert_eq!(failures.recv().unwrap(), "sled panicked");
            assert_eq!(read(&worker), after);
        }
    }

    #[test]
    fn a_discarded_database_leaves_the_files_of_others() {
        let dir = TempDir::new().unwrap();
        let (worker, failures) = worker(&dir);
        let foreign = dir.path().join("catalog/report.generating");
        std::fs::write(&foreign, "").unwrap();
        assert_eq!(worker.call::<()>(|_| Err(Failure::Mismatch)), Err(Unavailable));
        failures.recv().unwrap();
        assert_eq!(read(&worker), Ok(None));
        assert!(foreign.exists());
    }

    #[test]
    fn a_thread_that_hangs_is_replaced() {
        let dir = TempDir::new().unwrap();
        let (worker, failures) = worker(&dir);
        let ((entered, has_entered), (release, released)) = (sync_channel(0), sync_channel(0));
        let hang = move |_: &mut Database| {
            entered.send(()).unwrap();
            released.recv().unwrap();
            Err(Failure::Mismatch)
        };
        worker.submit(Box::new(hang)).unwrap();
        has_entered.recv().unwrap();
        if let State::Running(thread) = &*worker.state.lock() {
            *thread.activity.deadline.lock() = Some(Instant::now());
        }

        assert_eq!(read(&worker), Ok(None));
        assert_eq!(failures.recv().unwrap(), "sled hangs");
        release.send(()).unwrap();
    }

    #[test]
    fn close_returns_after_the_thread_has_exited() {
        /// Stands for sled's thread-local garbage, which is freed after the thread's function has returned.
        struct SlowToFree(SyncSender<()>);
        impl Drop for SlowToFree {
            fn drop(&mut self) {
                thread::sleep(Duration::from_millis(50));
                let _ = self.0.send(());
            }
        }
        thread_local!(static GARBAGE: Cell<Option<SlowToFree>> = const { Cell::new(None) });

        let dir = TempDir::new().unwrap();
        let (worker, _failures) = worker(&dir);
        let (freed, has_freed) = sync_channel(1);
        let leave_garbage = |_: &Database| {
            GARBAGE.set(Some(SlowToFree(freed)));
            Ok(())
        };
        worker.call(leave_garbage).unwrap();
        worker.close(FOREVER).unwrap();
        assert_eq!(has_freed.try_recv(), Ok(()));
    }

    #[test]
    fn another_format_version_is_discarded() {
        let dir = TempDir::new().unwrap();
        let (first, _failures) = worker(&dir);
        first.call(|database| Single::Format.write(database, &[2])).unwrap();
        first.close(FOREVER).unwrap();
        assert_eq!(read(&first), Err(Unavailable));

        let second = Worker { shared: first.shared.clone(), state: Mutex::new(State::NotStarted) };
        assert_eq!(read(&second), Err(Unavailable));
        assert_eq!(read(&second), Ok(None));
    }
}
