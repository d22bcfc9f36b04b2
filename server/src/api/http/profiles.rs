//! Profiles of this process below `/debug/pprof/`, with `--enable-pprof`: under the paths and in the format of Go
//! programs, so that tools made for those work.
//!
//! | path | answer |
//! |---|---|
//! | `/debug/pprof` | a list of the others |
//! | `profile?seconds=30` | CPU time by function, measured for that long |
//! | `heap`, `allocs` | memory in use by function, while `kvorumctl heap set --profiling` is on |
//! | `goroutine`, `threadcreate` | the threads and their states; as text with `?debug=1` |
//! | `cmdline` | the command line |
//! | `symbol` | for older tools: profiles hold the names of functions already |
//!
//! As in etcd, no user is asked for: whoever reaches the port may take profiles. They hold no keys and no values.
//!
//! For a CPU profile, a signal interrupts the running threads a hundred times for each second of CPU time, and the
//! call stack of the interrupted one is counted. Nothing is interrupted while no profile is taken.

use std::fmt::Write;
use std::time::{Duration, SystemTime};

use http::header::{HeaderName, HeaderValue};
use http::{Method, Response, StatusCode};
use kvorum_peer::clock::unix_nanos;
use kvorum_profile::{Frame, Kind, Profile};
use pprof::{Frames, ProfilerGuardBuilder, Report};
use tokio::task::spawn_blocking;

use super::query::Query;
use super::respond;
use crate::api::grpc::{Context, ReplyBody};
use crate::platform::{self, Thread, UNPROFILED_LIBRARIES};

const SAMPLES_PER_SECOND: i32 = 100;
const PERIOD_NANOS: u32 = 1_000_000_000 / SAMPLES_PER_SECOND as u32;
const SAMPLES: Kind = Kind { name: "samples", unit: "count" };
const CPU: Kind = Kind { name: "cpu", unit: "nanoseconds" };
const THREADS: Kind = Kind { name: "threads", unit: "count" };

/// Content type of profiles, as Go programs send it.
const FILE: &str = "application/octet-stream";

const INDEX: &str = "\
profiles of this process, for `go tool pprof http://HOST:PORT/debug/pprof/NAME`:

profile      CPU time by function; ?seconds=30
heap         memory in use by function; first run `kvorumctl heap set --profiling`
goroutine    threads and their states; ?debug=1 for text
cmdline      the command line
";

/// Marks the text of an error, which `go tool pprof` then shows. Without it, only the status is shown.
const PPROF_ERROR: HeaderName = HeaderName::from_static("x-go-pprof");

const GO_ONLY: &str = "this profile exists only in programs written in Go";

/// Time of a CPU profile: by default, and at most.
const SECONDS: u64 = 30;

const SECONDS_MAX: u64 = 300;

/// Answers a request for a profile. The list has the empty name.
pub(super) async fn answer(
    context: &Context,
    method: &Method,
    name: &str,
    query: &Query<'_>,
) -> Response<ReplyBody> {
    let is_symbol = name == "symbol" && *method == Method::POST;
    if !matches!(*method, Method::GET | Method::HEAD) && !is_symbol {
        return respond::method_not_allowed();
    }
    match name {
        "" => respond::text(INDEX.to_owned()),
        "profile" => cpu_profile(query).await,
        "heap" | "allocs" => heap_profile(context).await,
        "goroutine" | "threadcreate" if query.first("debug").is_some_and(|level| level != "0") => {
            respond::text(threads_text())
        }
        "goroutine" | "threadcreate" => file(threads_profile(unix_nanos(SystemTime::now()))),
        "cmdline" => respond::text(command_line()),
        "symbol" => respond::text("num_symbols: 0\n".to_owned()),
        "block" | "mutex" | "trace" => refused(StatusCode::NOT_FOUND, GO_ONLY.to_owned()),
        _ => respond::not_found(),
    }
}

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

async fn cpu_profile(query: &Query<'_>) -> Response<ReplyBody> {
    let seconds = match query.first("seconds") {
        None => Some(SECONDS),
        Some(text) => text.parse().ok().filter(|seconds| (1..=SECONDS_MAX).contains(seconds)),
    };
    let Some(seconds) = seconds else {
        let text = format!("seconds must be a whole number from 1 to {SECONDS_MAX}");
        return refused(StatusCode::BAD_REQUEST, text);
    };
    match sample_cpu(Duration::from_secs(seconds), unix_nanos(SystemTime::now())).await {
        Ok(bytes) => file(bytes),
        Err(error) => refused(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

async fn heap_profile(context: &Context) -> Response<ReplyBody> {
    let unavailable = |text: String| refused(StatusCode::SERVICE_UNAVAILABLE, text);
    let Some(memory) = context.resources.memory.clone() else {
        return unavailable("the program that embeds this member owns the allocator".to_owned());
    };
    let taken = spawn_blocking(move || {
        let is_sampled = memory.state()?.heap.profiling.active;
        is_sampled.then(|| memory.profile()).transpose()
    });
    match taken.await {
        Ok(Ok(Some(bytes))) => file(bytes),
        Ok(Ok(None)) => unavailable(
            "allocations are not sampled: run `kvorumctl heap set --profiling` first".to_owned(),
        ),
        Ok(Err(error)) => unavailable(error.to_string()),
        Err(_) => {
            context.record_panic();
            unavailable("the profile could not be taken; the log says why".to_owned())
        }
    }
}

fn refused(status: StatusCode, text: String) -> Response<ReplyBody> {
    let mut response = respond::error(status, text);
    response.headers_mut().insert(PPROF_ERROR, HeaderValue::from_static("1"));
    response
}

fn file(bytes: Vec<u8>) -> Response<ReplyBody> {
    respond::page(FILE, bytes.into())
}

/// The words of the command line with a NUL between them, as Go programs send it.
fn command_line() -> String {
    kvorum_client::secrets::redacted_arguments().join("\0")
}

/// Measures for `duration` and returns a pprof file. Dropping the future ends the measurement.
async fn sample_cpu(duration: Duration, unix_nanos: i64) -> Result<Vec<u8>, CpuError> {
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

/// A pprof file with one sample for each thread.
fn threads_profile(unix_nanos: i64) -> Vec<u8> {
    let mut profile = Profile::new(&[THREADS], (THREADS, 1));
    for Thread { name, state, .. } in platform::threads().unwrap_or_default() {
        let frame = |name| Frame::Function { name, file: String::new(), line: 0 };
        profile.add_sample([frame(state.to_owned()), frame(name)], &[1]);
    }
    profile.into_file(unix_nanos, Duration::ZERO)
}

/// The threads as text, a line each.
fn threads_text() -> String {
    let Some(threads) = platform::threads() else {
        return "unknown: this system does not list the threads of a process\n".to_owned();
    };
    let mut text = format!("{:>8}  {:<16}{:<10}{:>10}\n", "ID", "THREAD", "STATE", "CPU");
    for Thread { id, name, state, cpu_seconds } in threads {
        // Writing to a string does not fail.
        _ = writeln!(text, "{id:>8}  {name:<16}{state:<10}{cpu_seconds:>8.2} s");
    }
    text
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::io::Read;
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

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
        let (first, other) = tokio::join!(sample_cpu(second, 7), sample_cpu(second, 7));
        is_done.store(true, Relaxed);
        thread.join().unwrap();
        assert!(matches!(other, Err(CpuError::Busy)), "{other:?}");
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(&first.unwrap()[..]).read_to_end(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("burn_time_for_the_profile"));
    }

    #[test]
    #[cfg_attr(feature = "portable", ignore = "needs a system that lists threads")]
    fn this_thread_runs() {
        let worker = std::thread::Builder::new().name("busy-bee".to_owned());
        let listed = worker.spawn(threads_text).unwrap().join().unwrap();
        let line = listed.lines().find(|line| line.contains("busy-bee")).unwrap();
        assert!(line.contains("running"), "{line}");
    }
}
