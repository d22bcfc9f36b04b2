//! Measures for how long a cluster acknowledges no write.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kvorum_tests::Endpoint;
use tokio::task::JoinSet;

/// The time limit for an election: twice the election timeout of members in tests, and a round of votes.
const PAUSE_MAX: Duration = Duration::from_millis(1_250);

/// The request timeout of a writer. After it the responses of the other writers count.
const PATIENCE: Duration = Duration::from_millis(300);

/// A writer for each member.
pub struct Pauses {
    seen: Arc<Mutex<Seen>>,
    writers: JoinSet<()>,
}

struct Seen {
    last: Instant,
    /// The longest pause since the last call of `say`, and the longest one overall.
    longest: Duration,
    longest_of_all: Duration,
}

impl Pauses {
    /// Starts the writers.
    pub fn start(endpoints: Vec<Endpoint>) -> Pauses {
        let (last, longest, longest_of_all) = (Instant::now(), Duration::ZERO, Duration::ZERO);
        let seen = Arc::new(Mutex::new(Seen { last, longest, longest_of_all }));
        let mut writers = JoinSet::new();
        for (number, endpoint) in endpoints.into_iter().enumerate() {
            writers.spawn(write(number, endpoint, seen.clone()));
        }
        Pauses { seen, writers }
    }

    /// Prints the longest pause since the last call.
    pub fn say(&self, what: &str) {
        let mut seen = self.seen.lock().expect("nobody panics with it");
        eprintln!("{what}: no write was acknowledged for {} ms", seen.longest.as_millis());
        seen.longest = Duration::ZERO;
    }

    /// Stops the writers, and checks the longest pause.
    pub async fn finish(mut self) {
        self.writers.shutdown().await;
        let longest = self.seen.lock().expect("nobody panics with it").longest_of_all;
        assert!(longest <= PAUSE_MAX, "no write was acknowledged for {} ms", longest.as_millis());
    }
}

async fn write(number: usize, endpoint: Endpoint, seen: Arc<Mutex<Seen>>) {
    for value in 0_u64.. {
        let putting = endpoint.put(format!("pause/{number}"), value.to_string());
        if !matches!(tokio::time::timeout(PATIENCE, putting).await, Ok(Ok(_))) {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        }
        let mut seen = seen.lock().expect("nobody panics with it");
        let pause = seen.last.elapsed();
        seen.last = Instant::now();
        seen.longest = seen.longest.max(pause);
        seen.longest_of_all = seen.longest_of_all.max(pause);
    }
}
