//! A history that is a list of seconds, and a catalog in a temporary directory.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kvorum_catalog::{Catalog, MarkSource, TimeError, Unavailable};
use kvorum_mvcc::TimeMark;
use tempfile::TempDir;

/// Longer than it takes to replace a thread that hangs.
const RETRY_TIME_MAX: Duration = Duration::from_secs(120);

/// The present second. Marks from 5,000 on lie in the future.
pub const NOW: u64 = 4_000;

#[derive(Default)]
pub struct History {
    /// The second of each revision, from revision 2 on.
    pub seconds: Vec<u64>,
    pub compact_revision: i64,
    /// The number of marks that were handed out.
    pub read_count: Cell<usize>,
}

impl History {
    pub fn of(seconds: impl IntoIterator<Item = u64>) -> History {
        History { seconds: seconds.into_iter().collect(), ..History::default() }
    }

    fn second_of(&self, revision: i64) -> u64 {
        self.seconds[revision as usize - 2]
    }

    pub fn expected(&self, second: u64) -> Result<i64, TimeError> {
        let (oldest, newest) = (self.oldest_revision(), self.newest_revision());
        let first = oldest.max(2);
        let is_unmarked = |revision| revision <= newest && self.second_of(revision) == 0;
        match (first..=newest).rfind(|at| (1..=second).contains(&self.second_of(*at))) {
            Some(at) if is_unmarked(at + 1) && self.second_of(at) < second => {
                Err(TimeError::Unmarked { revision: at + 1 })
            }
            Some(at) => Ok(at),
            None if is_unmarked(first) => Err(TimeError::Unmarked { revision: first }),
            None if oldest == 1 => Ok(1),
            None => Err(TimeError::Compacted),
        }
    }
}

impl MarkSource for History {
    fn newest_revision(&self) -> i64 {
        self.seconds.len() as i64 + 1
    }

    fn oldest_revision(&self) -> i64 {
        self.compact_revision.max(1)
    }

    fn marks_after(&self, after: i64, limit: usize) -> Vec<TimeMark> {
        let first = (after + 1).max(2);
        let marks: Vec<TimeMark> = (first..=self.newest_revision())
            .filter(|at| *at == first || self.second_of(*at) != self.second_of(at - 1))
            .map(|revision| TimeMark { revision, seconds: self.second_of(revision) })
            .take(limit)
            .collect();
        self.read_count.set(self.read_count.get() + marks.len());
        marks
    }
}

pub struct Fixture {
    pub catalog: Catalog,
    /// The reasons for which catalogs were discarded.
    pub discards: Arc<Mutex<Vec<String>>>,
    pub dir: PathBuf,
    _parent: TempDir,
}

impl Fixture {
    pub fn new() -> Fixture {
        let parent = TempDir::new().unwrap();
        let (dir, discards) = (parent.path().join("catalog"), Arc::default());
        Fixture {
            catalog: open(dir.clone(), Arc::clone(&discards)),
            discards,
            dir,
            _parent: parent,
        }
    }

    pub fn close(&self) {
        self.catalog.close(RETRY_TIME_MAX).unwrap();
    }

    pub fn reopen(&mut self) {
        self.close();
        self.catalog = open(self.dir.clone(), self.discards.clone());
    }

    /// Indexes all marks.
    pub fn update(&self, history: &History) {
        while !retry(|| self.catalog.update(history)).is_complete {}
    }
}

fn open(dir: PathBuf, discards: Arc<Mutex<Vec<String>>>) -> Catalog {
    Catalog::new(dir, "catalog".to_owned(), move |failure| {
        discards.lock().unwrap().push(failure.to_string());
    })
}

/// Repeats a call until it is answered, which on a busy machine may take more than one.
pub fn retry<T>(mut call: impl FnMut() -> Result<T, Unavailable>) -> T {
    let deadline = Instant::now() + RETRY_TIME_MAX;
    loop {
        match call() {
            Ok(answer) => return answer,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        std::thread::yield_now();
    }
}
