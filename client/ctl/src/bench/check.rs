//! `check`: writes a fixed load, and says whether the cluster can bear it. Loads, flags, limits and texts are etcdctl's.
//!
//! | load | `perf`: clients, puts per second for a minute | `datascale`: clients, puts of 1 KiB |
//! |---|---|---|
//! | s | 50, 150 | 50, 10,000 |
//! | m | 200, 1,000 | 200, 100,000 |
//! | l | 500, 8,000 | 500, 1,000,000 |
//! | xl | 1,000, 15,000 | 1,000, 3,000,000 |
//!
//! Each client has its own connection.

use std::io::Write;
use std::time::{Duration, Instant};

use clap::{ArgMatches, Command};
use kvorum_client::api::etcdserverpb::{CompactionRequest, RangeRequest};
use kvorum_client::{Client, prefix_request, txn};
use tokio::task::LocalSet;

use super::keys::{KeySpace, Values};
use super::load::Load;
use super::recorder::Recorder;
use super::throttle::Throttle;
use super::work::Work;
use super::{connect, report, run_phase};
use crate::failure::{BAD_FEATURE, ERROR, Failure, INVALID_INPUT, Result};
use crate::flags::{self, Flags};
use crate::go::quote::quoted;
use crate::output::terminal;
use crate::session::Session;
use kvorum_client::metrics::fetch;

const PERF_PREFIX: &str = "/etcdctl-check-perf/";
const DATASCALE_PREFIX: &str = "/etcdctl-check-datascale/";

/// Duration of `check perf`.
const PERF_TIME: Duration = Duration::from_secs(60);
/// The share of the target puts per second that must be exceeded.
const RATE_MIN: f64 = 0.9;
/// Limits of the slowest put and of the standard deviation, in seconds.
const SLOWEST_MAX: f64 = 0.5;
const DEVIATION_MAX: f64 = 0.1;

/// Time limit for the removal of the keys, for the compaction and for each defragmentation.
const CLEAN_UP_MAX: Duration = Duration::from_secs(3600);

/// The load of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Size {
    clients: usize,
    /// Puts per second, or puts in all.
    puts: u64,
}

const fn size(clients: usize, puts: u64) -> Size {
    Size { clients, puts }
}

const PERF: [Size; 4] = [size(50, 150), size(200, 1_000), size(500, 8_000), size(1_000, 15_000)];
const DATASCALE: [Size; 4] =
    [size(50, 10_000), size(200, 100_000), size(500, 1_000_000), size(1_000, 3_000_000)];

pub fn command() -> Command {
    let check = |name: &'static str, about: &'static str, prefix: &'static str, loads| {
        flags::command(name, about)
            .arg(flags::text("load", loads).default_value("s"))
            .arg(flags::text("prefix", "prefix of the keys to write").default_value(prefix))
            .arg(flags::switch("auto-compact", "compact the history after the check"))
            .arg(flags::switch("auto-defrag", "defragment the endpoints after the check"))
    };
    let perf = check(
        "perf",
        "Checks the performance of the cluster, for a minute",
        PERF_PREFIX,
        "puts per second: s for 150, m for 1000, l for 8000, xl for 15000",
    );
    let datascale = check(
        "datascale",
        "Checks how much memory the first endpoint needs for many keys",
        DATASCALE_PREFIX,
        "keys to put, of 1 KiB: s for 10000, m for 100000, l for 1000000, xl for 3000000",
    );
    flags::group("check", "Checks how much load the cluster bears, or the files of its members")
        // In etcdctl this letter is enough.
        .subcommands([datascale.alias("d"), perf])
}

/// Runs the check of this name.
pub async fn run(name: &str, matches: &ArgMatches) -> Result {
    if name == "perf" {
        let check = Check::open(matches, &PERF).await?;
        return LocalSet::new().run_until(check.perf()).await;
    }
    let check = Check::open(matches, &DATASCALE).await?;
    LocalSet::new().run_until(check.datascale()).await
}

/// Returns the size for a load's name.
fn size_of(load: &str, sizes: &[Size; 4]) -> Result<Size> {
    let [small, medium, large, largest] = *sizes;
    match load {
        "s" | "small" => Ok(small),
        "m" | "medium" => Ok(medium),
        "l" | "large" => Ok(large),
        "xl" | "xLarge" => Ok(largest),
        _ => Err(Failure::new(BAD_FEATURE, format!("unknown load option {load}"))),
    }
}

/// A check that may begin: no key has its prefix.
struct Check {
    session: Session,
    size: Size,
    prefix: String,
    compacts: bool,
    defragments: bool,
}

impl Check {
    async fn open(matches: &ArgMatches, sizes: &[Size; 4]) -> Result<Check> {
        let size = size_of(matches.text("load"), sizes)?;
        let prefix = matches.text("prefix").to_owned();
        if prefix.is_empty() {
            let text = "--prefix must not be empty: the check deletes all keys with the prefix";
            return Err(Failure::usage(text));
        }
        let session = Session::open(matches).await?;
        let request = RangeRequest { limit: 1, ..prefix_request(prefix.clone()) };
        if !session.client.range(request).await?.kvs.is_empty() {
            let formatted = quoted(prefix.as_bytes());
            let text = format!(
                "prefix {formatted} has keys. Delete with 'kvorumctl del --prefix {prefix}' first"
            );
            return Err(Failure::new(INVALID_INPUT, text));
        }
        let compacts = matches.is_on("auto-compact");
        let defragments = matches.is_on("auto-defrag");
        Ok(Check { session, size, prefix, compacts, defragments })
    }

    async fn perf(self) -> Result {
        let throttle = || Throttle::lasting(PERF_TIME, Some(self.size.puts));
        let (recorder, elapsed) = self.put(throttle, 256, 1024).await?;
        self.clean_up().await?;
        let slowest = recorder.latency().max.as_secs_f64();
        let rate = recorder.succeeded() as f64 / elapsed.as_secs_f64();
        let measured = (rate, slowest, recorder.deviation().as_secs_f64());
        let (text, has_passed) = decide(&recorder, measured, self.size.puts);
        end(&text, has_passed)
    }

    async fn datascale(self) -> Result {
        let before = self.memory("before").await?;
        let Size { clients, puts } = self.size;
        writeln!(
            terminal::standard(),
            "Start data scale check for work load [{puts} key-value pairs, 1024 bytes per key-value, {clients} \
             concurrent clients]."
        )?;
        let (recorder, _) = self.put(|| Throttle::counting(puts), 512, 512).await?;
        let after = self.memory("after").await?;
        self.clean_up().await?;
        let errors = errors_of(&recorder);
        if !errors.is_empty() {
            return end(&errors, false);
        }
        let used = (after - before) / f64::from(1 << 20);
        end(&format!("PASS: Approximate system memory used : {used:.2} MB.\n"), true)
    }

    /// Writes new keys until the end of the throttle. A key has `key_bytes` after its prefix.
    async fn put(
        &self,
        throttle: impl FnOnce() -> Throttle,
        key_bytes: usize,
        value_bytes: usize,
    ) -> Result<(Recorder, Duration)> {
        let key_bytes = self.prefix.len() + key_bytes;
        let keys = KeySpace::new(&self.prefix, key_bytes, u64::MAX, false);
        let keys = keys.map_err(Failure::error)?;
        let seed = rand::random();
        let channels = connect(self.size.clients, &self.session).await?;
        let load = Load {
            work: Work::put(keys, Values::new(value_bytes, seed), seed),
            clients: self.size.clients,
            timeout: self.session.client.config().request_timeout,
            channels: &channels,
        };
        let started = Instant::now();
        let recorder = run_phase(load, throttle(), "check", report::Format::Text).await;
        Ok((recorder, started.elapsed()))
    }

    /// Resident memory of the first endpoint's server.
    async fn memory(&self, time: &str) -> Result<f64> {
        const NAME: &str = "process_resident_memory_bytes";
        let Some(endpoint) = self.session.endpoints.first() else { return Ok(0.0) };
        let page = fetch(&self.session.client, endpoint).await;
        let error = match page.map(|page| page.sum(NAME, &[])) {
            Ok(Some(bytes)) => return Ok(bytes),
            Ok(None) => "it is not among the endpoint's metrics".to_owned(),
            Err(error) => error,
        };
        writeln!(terminal::standard(), "FAIL: Could not read {NAME} {time} the put operations.")?;
        Err(Failure::error(format!("{endpoint}: {error}")))
    }

    /// Removes the keys, and then their history and the space they took, if the flags say so.
    async fn clean_up(&self) -> Result {
        let client: Client = self.session.client.with_timeout(CLEAN_UP_MAX);
        let deleted = client.delete_range(txn::delete(self.prefix.clone()).prefix().into()).await?;
        let revision = deleted.header.unwrap_or_default().revision;
        if self.compacts {
            writeln!(terminal::standard(), "Compacting with revision {revision}")?;
            client.compact(CompactionRequest { revision, physical: true }).await?;
            writeln!(terminal::standard(), "Compacted with revision {revision}")?;
        }
        let defragmented = self.session.endpoints.iter().filter(|_| self.defragments);
        for endpoint in defragmented {
            let formatted = quoted(endpoint.as_bytes());
            writeln!(terminal::standard(), "Defragmenting {formatted}")?;
            let member = self.session.client_at(endpoint)?.with_timeout(CLEAN_UP_MAX);
            member.defragment().await?;
            writeln!(terminal::standard(), "Defragmented {formatted}")?;
        }
        Ok(())
    }
}

fn end(text: &str, has_passed: bool) -> Result {
    terminal::standard().write_all(text.as_bytes())?;
    if has_passed { Ok(()) } else { Err(Failure::silent(ERROR)) }
}

/// One line for each kind of error, after a first one that says so. Empty without errors.
fn errors_of(recorder: &Recorder) -> String {
    if recorder.failed() == 0 {
        return String::new();
    }
    let errors = recorder.errors().iter();
    let lines = errors.map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}\n"));
    std::iter::once("FAIL: too many errors\n".to_owned()).chain(lines).collect()
}

/// The result of `check perf` in etcdctl's words, and true if the cluster has passed. `measured` are the puts per second,
/// and the slowest put and the standard deviation in seconds.
fn decide(recorder: &Recorder, measured: (f64, f64, f64), target_rate: u64) -> (String, bool) {
    let (rate, slowest, deviation) = measured;
    let formatted_rate = rate as u64 + 1;
    let errors = errors_of(recorder);
    let lines = [
        (
            rate / target_rate as f64 > RATE_MIN,
            format!("PASS: Throughput is {formatted_rate} writes/s\n"),
            format!("FAIL: Throughput too low: {formatted_rate} writes/s\n"),
        ),
        (
            slowest <= SLOWEST_MAX,
            format!("PASS: Slowest request took {slowest:.6}s\n"),
            format!("Slowest request took too long: {slowest:.6}s\n"),
        ),
        (
            deviation <= DEVIATION_MAX,
            format!("PASS: Stddev is {deviation:.6}s\n"),
            format!("Stddev too high: {deviation:.6}s\n"),
        ),
    ];
    let has_passed = errors.is_empty() && lines.iter().all(|(is_good, ..)| *is_good);
    let lines = lines.into_iter().map(|(is_good, good, bad)| if is_good { good } else { bad });
    let result = if has_passed { "PASS\n" } else { "FAIL\n" };
    (errors + &lines.collect::<String>() + result, has_passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_have_a_short_and_a_long_name() {
        for (names, expected) in
            [(["s", "small"], 150), (["m", "medium"], 1_000), (["xl", "xLarge"], 15_000)]
        {
            assert!(names.iter().all(|name| size_of(name, &PERF).unwrap().puts == expected));
        }
        let refused = size_of("XL", &PERF).unwrap_err();
        assert_eq!(refused, Failure::new(BAD_FEATURE, "unknown load option XL"));
    }

    #[test]
    fn a_cluster_passes_if_it_is_fast_enough_and_makes_no_error() {
        let mut recorder = Recorder::new();
        let expected = "PASS: Throughput is 147 writes/s\nPASS: Slowest request took 0.202467s\n\
                        PASS: Stddev is 0.010024s\nPASS\n";
        let measured = (146.3, 0.202_467, 0.010_024);
        assert_eq!(decide(&recorder, measured, 150), (expected.to_owned(), true));
        let expected = "FAIL: Throughput too low: 136 writes/s\nSlowest request took too long: 0.600000s\n\
                        Stddev too high: 0.200000s\nFAIL\n";
        assert_eq!(decide(&recorder, (135.0, 0.6, 0.2), 150), (expected.to_owned(), false));
        recorder.failure("lost".into());
        let (text, has_passed) = decide(&recorder, measured, 150);
        assert!(text.starts_with("FAIL: too many errors\nFAIL: ERROR(lost) -> 1\n"), "{text}");
        assert!(!has_passed && text.ends_with("\nFAIL\n"), "{text}");
    }
}
