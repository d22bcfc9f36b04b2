//! CPU time by function: a signal interrupts the running threads a hundred times for each second of CPU time, and the
//! call stack of the interrupted one is counted. Nothing is interrupted while no profile is taken.

use std::time::Duration;

use kvorum_profile::{Frame, Kind, Profile};
use pprof::{Frames, ProfilerGuardBuilder, Report};
use tokio::task::spawn_blocking;

use crate::platform::UNPROFILED_LIBRARIES;

const SAMPLES_PER_SECOND: i32 = 100;
const PERIOD_NANOS: u32 = 1_000_000_000 / SAMPLES_PER_SECOND as u32;

const SAMPLES: Kind = Kind { name: "samples", unit: "count" };
const CPU: Kind = Kind { name: "cpu", unit: "nanoseconds" };

/// The reason why there is no CPU profile.
#[derive(Debug, thiserror::Error)]
pub(super) enum CpuError {
    #[error("a CPU profile of this process is being taken already: try again when it has ended")]
    Busy,
    #[error("the CPU profile could not be taken: {0}")]
    Profiler(#[from] pprof::Error),
    #[error("the CPU profile could not be taken: its thread has panicked")]
    Panic,
}

/// Measures for `duration` and returns a pprof file. Dropping the future ends the measurement.
pub(super) async fn profile(duration: Duration, unix_nanos: i64) -> Result<Vec<u8>, CpuError> {
    let started = ProfilerGuardBuilder::default()
        .frequency(SAMPLES_PER_SECOND)
        .blocklist(UNPROFILED_LIBRARIES)
        .build();
    let profiler = started.map_err(|error| match error {
        pprof::Error::Running => CpuError::Busy,
        error => CpuError::Profiler(error),
    })?;
    tokio::time::sleep(duration).await;
    // Names come from the tables of the binary, which takes a while.
    let encoded = spawn_blocking(move || {
        let report = profiler.report().build()?;
        drop(profiler);
        Ok(converted(&report).into_file(unix_nanos, duration))
    });
    encoded.await.unwrap_or(Err(CpuError::Panic))
}

fn converted(report: &Report) -> Profile {
    let mut profile = Profile::new(&[SAMPLES, CPU], (CPU, u64::from(PERIOD_NANOS)));
    for (stack, count) in &report.data {
        let count = i64::try_from(*count).unwrap_or(i64::MAX);
        profile.add_sample(frames(stack), &[count, count.saturating_mul(PERIOD_NANOS.into())]);
    }
    profile
}

/// The functions of a stack, and outside of them the name of the thread.
fn frames(stack: &Frames) -> impl Iterator<Item = Frame> {
    let functions = stack.frames.iter().flatten().map(|symbol| Frame::Function {
        name: symbol.name(),
        file: symbol.filename().into_owned(),
        line: symbol.lineno(),
    });
    let thread = stack.thread_name_or_id();
    functions.chain([Frame::Function { name: thread, file: String::new(), line: 0 }])
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::io::Read;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    #[inline(never)]
    fn burn_time_for_the_profile(is_done: &AtomicBool) -> u64 {
        let mut sum = 0;
        while !is_done.load(Relaxed) {
            sum = black_box(sum) + 1;
        }
        sum
    }

    #[tokio::test]
    async fn busy_functions_are_named_and_one_profile_is_taken_at_a_time() {
        let is_done = Arc::new(AtomicBool::new(false));
        let burning = is_done.clone();
        let thread = std::thread::spawn(move || burn_time_for_the_profile(&burning));
        let second = Duration::from_secs(1);
        let (first, other) = tokio::join!(profile(second, 7), profile(second, 7));
        is_done.store(true, Relaxed);
        thread.join().unwrap();
        assert!(matches!(other, Err(CpuError::Busy)), "{other:?}");
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(&first.unwrap()[..]).read_to_end(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("burn_time_for_the_profile"));
    }
}
