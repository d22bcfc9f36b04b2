//! Waiting for a condition.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Timeout of [`eventually`]: long enough for a loaded machine, short enough for a test that hangs.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Repeats `look` until it succeeds, and returns its result. Panics after a minute with `what` and the last error.
///
/// ```no_run
/// # async fn example() {
/// use kvorum_testkit::{Cluster, eventually};
///
/// let cluster = Cluster::of(1).in_memory().start().await;
/// let client = cluster.client();
/// // ... start a program that writes "done" ...
/// let done = eventually("the program to be done", async || {
///     client.get("done").await.unwrap().ok_or("there is no key")
/// });
/// println!("{:?}", done.await.value);
/// # }
/// ```
pub async fn eventually<T, E: std::fmt::Debug>(
    what: &str,
    mut look: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match look().await {
            Ok(found) => return found,
            Err(seen) if Instant::now() >= deadline => {
                panic!("waited {} s for {what}, last saw {seen:?}", WAIT_MAX.as_secs())
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
