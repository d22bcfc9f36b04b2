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

mod cpu;
mod threads;

use std::time::{Duration, SystemTime};

use http::header::{HeaderName, HeaderValue};
use http::{Method, Response, StatusCode};
use kvorum_peer::clock::unix_nanos;
use tokio::task::spawn_blocking;

use super::query::Query;
use super::respond;
use crate::api::grpc::{Context, ReplyBody};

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
            respond::text(threads::text())
        }
        "goroutine" | "threadcreate" => file(threads::profile(unix_nanos(SystemTime::now()))),
        "cmdline" => respond::text(command_line()),
        "symbol" => respond::text("num_symbols: 0\n".to_owned()),
        "block" | "mutex" | "trace" => refused(StatusCode::NOT_FOUND, GO_ONLY.to_owned()),
        _ => respond::not_found(),
    }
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
    match cpu::profile(Duration::from_secs(seconds), unix_nanos(SystemTime::now())).await {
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
            context.note_panic();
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
    super::command_line::words().join("\0")
}
