//! The threads on which a start builds the index. This crate starts no thread, so its caller supplies them.

use parking_lot::Mutex;

/// Calls a function on up to this many threads at once, and returns when all calls have returned. It makes at least one call.
pub type RunOnThreads = fn(usize, &(dyn Fn() + Sync));

/// A number of threads, and a way to run on them. The default is the calling thread alone.
#[derive(Clone, Copy, Debug)]
pub struct Threads {
    count: usize,
    run: RunOnThreads,
}

impl Threads {
    /// Uses `count` threads, the calling one included.
    pub fn new(count: usize, run: RunOnThreads) -> Threads {
        Threads { count: count.max(1), run }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Does `work` for each item, on whichever thread is free. The results are in the order of the items.
    pub(crate) fn map<T, R: Send>(
        &self,
        items: impl ExactSizeIterator<Item = T> + Send,
        work: impl Fn(T) -> R + Sync,
    ) -> Vec<R> {
        let thread_count = self.count.min(items.len());
        if thread_count <= 1 {
            return items.map(work).collect();
        }
        let mut results: Vec<Option<R>> = (0..items.len()).map(|_| None).collect();
        let jobs = Mutex::new(items.zip(&mut results));
        let next_job = || jobs.lock().next();
        (self.run)(thread_count, &|| {
            while let Some((item, result)) = next_job() {
                *result = Some(work(item));
            }
        });
        drop(jobs);
        results
            .into_iter()
            .map(|result| result.expect("a call runs until no job is left"))
            .collect()
    }
}

impl Default for Threads {
    fn default() -> Threads {
        Threads::new(1, |_, work| work())
    }
}

impl PartialEq for Threads {
    /// Compares the counts, because the address of a function does not identify it.
    fn eq(&self, other: &Threads) -> bool {
        self.count == other.count
    }
}

impl Eq for Threads {}
