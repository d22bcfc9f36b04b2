//! The flags of `bench kubernetes`, checked.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{ArgMatches, Command};

use super::objects::STAMP_BYTES;
use crate::bench::plan::pids;
use crate::failure::{Failure, Result};
use crate::flags::{self, Flags};

/// The name of the subcommand.
pub const NAME: &str = "kubernetes";

/// Limit of nodes: ten times the largest clusters known. It keeps a typing error from taking the machine down.
pub const NODES_MAX: u64 = 1_000_000;

const NODES: u64 = 1_000;
/// Two for each of three API servers, which have a connection for each kind of object.
const CONNECTIONS: u64 = 6;
const CONNECTIONS_MAX: u64 = 10_000;
const LEASE_BYTES: u64 = 400;
const POD_BYTES: u64 = 2_000;
/// Limit of every server for a request, less some space for the rest of it.
const OBJECT_BYTES_MAX: u64 = 1_000_000;
const PREFIX: &str = "/registry/";

const DURATION: Duration = Duration::from_secs(30);
/// As long as all nodes need to renew their leases once.
const SEARCH_DURATION: Duration = Duration::from_secs(10);
/// From then on as many pods end as begin.
const WARM_UP: Duration = Duration::from_secs(5);
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);
const SEARCH_TIME: Duration = Duration::from_secs(300);
const P99_MAX: Duration = Duration::from_secs(1);

/// The plan of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Number of nodes, or the number with which a search begins.
    pub nodes: u64,
    /// Number of connections for transactions. The watchers have their own.
    pub connections: usize,
    pub lease_bytes: usize,
    pub pod_bytes: usize,
    /// Prefix of all keys. It ends with a slash.
    pub prefix: String,
    pub warm_up: Duration,
    /// Duration of a measurement, without the warm-up.
    pub duration: Duration,
    /// The servers carry a number of nodes if every p99 is below this.
    pub p99_max: Duration,
    /// Time limit of the search for the largest number of nodes; `None` to measure one number.
    pub search: Option<Duration>,
    /// Processes whose processor time and memory are measured.
    pub pids: Vec<u32>,
    pub seed: u64,
}

/// The command `bench kubernetes`.
pub fn command() -> Command {
    Command::new(NAME)
        .about("Writes and watches what a Kubernetes cluster does, and finds how many nodes the servers carry")
        .arg(flags::integer("nodes", "nodes of the cluster [default: 1000]"))
        .arg(flags::switch(
            "search",
            "find the largest number of nodes with every p99 below --p99-max, beginning with --nodes",
        ))
        .arg(flags::time("search-time", "time limit of the search [default: 5m]"))
        .arg(flags::time("p99-max", "limit of every p99, of requests and of events [default: 1s]"))
        .arg(flags::time("duration", "duration of a measurement [default: 30s, with --search 10s]"))
        .arg(flags::time("warmup", "duration of the load before each measurement [default: 5s]"))
        .arg(flags::integer("conns", "connections, spread over the endpoints [default: 6]"))
        .arg(flags::size("lease-size", "length of a node's lease object in bytes [default: 400]"))
        .arg(flags::size("pod-size", "length of a pod object in bytes [default: 2000]"))
        .arg(flags::text("prefix", "prefix of the keys [default: /registry/]"))
        .arg(flags::integer("seed", "seed of the random numbers [default: 1]"))
        .arg(flags::text(
            "pids",
            "processes whose processor time and memory to report, separated by commas",
        ))
}

impl Plan {
    /// Reads the flags.
    pub fn read(matches: &ArgMatches) -> Result<Plan> {
        let is_search = matches.is_on("search");
        let search_time = time(matches, "search-time", SEARCH_TIME)?;
        if matches.time("search-time").is_some() && !is_search {
            return Err(Failure::usage("--search-time needs --search"));
        }
        let object_bytes = STAMP_BYTES as u64..=OBJECT_BYTES_MAX;
        let size = |name, default| {
            number(matches, name, default, object_bytes.clone()).map(|bytes| bytes as usize)
        };
        let warm_up = matches.time("warmup").unwrap_or(WARM_UP);
        if warm_up > TIME_MAX {
            return Err(Failure::usage("--warmup must not be above 24h"));
        }
        Ok(Plan {
            nodes: number(matches, "nodes", NODES, 1..=NODES_MAX)?,
            connections: number(matches, "conns", CONNECTIONS, 1..=CONNECTIONS_MAX)? as usize,
            lease_bytes: size("lease-size", LEASE_BYTES)?,
            pod_bytes: size("pod-size", POD_BYTES)?,
            prefix: prefix(matches.text("prefix")),
            warm_up,
            duration: time(
                matches,
                "duration",
                if is_search { SEARCH_DURATION } else { DURATION },
            )?,
            p99_max: time(matches, "p99-max", P99_MAX)?,
            search: is_search.then_some(search_time),
            pids: pids(matches.text("pids"))?,
            seed: number(matches, "seed", 1, 0..=u64::MAX)?,
        })
    }
}

/// The prefix that was given, with a slash at its end, or the API server's.
fn prefix(given: &str) -> String {
    match given.trim_end_matches('/') {
        "" => PREFIX.into(),
        given => format!("{given}/"),
    }
}

fn number(
    matches: &ArgMatches,
    name: &str,
    default: u64,
    allowed: RangeInclusive<u64>,
) -> Result<u64> {
    let Some(number) = matches.integer(name) else { return Ok(default) };
    let number = u64::try_from(number).ok().filter(|number| allowed.contains(number));
    number.ok_or_else(|| match *allowed.end() {
        u64::MAX => Failure::usage(format!("--{name} must not be negative")),
        end => Failure::usage(format!("--{name} must be from {} to {end}", allowed.start())),
    })
}

fn time(matches: &ArgMatches, name: &str, default: Duration) -> Result<Duration> {
    let time = matches.time(name).unwrap_or(default);
    if time.is_zero() || time > TIME_MAX {
        return Err(Failure::usage(format!("--{name} must be above 0s, and 24h at most")));
    }
    Ok(time)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Plan, command};
    use crate::failure::{BAD_ARGUMENTS, Failure};

    fn plan(arguments: &[&str]) -> Result<Plan, Failure> {
        let arguments = [&["kubernetes"], arguments].concat();
        Plan::read(&command().try_get_matches_from(arguments).expect("flags are known"))
    }

    #[test]
    fn defaults_are_those_of_an_api_server() {
        let one = plan(&[]).unwrap();
        assert_eq!((one.nodes, one.connections, &*one.prefix), (1_000, 6, "/registry/"));
        assert_eq!((one.lease_bytes, one.pod_bytes, one.search), (400, 2_000, None));
        assert_eq!((one.duration, one.p99_max), (Duration::from_secs(30), Duration::from_secs(1)));
        let search = plan(&["--search", "--nodes=5", "--search-time=1m", "--prefix=/x"]).unwrap();
        assert_eq!((search.nodes, &*search.prefix), (5, "/x/"));
        assert_eq!(search.search, Some(Duration::from_secs(60)));
        assert_eq!(search.duration, Duration::from_secs(10));
    }

    #[test]
    fn invalid_flags_are_refused() {
        for (argument, text) in [
            ("--nodes=0", "--nodes must be from 1 to 1000000"),
            ("--nodes=1000001", "--nodes must be from 1 to 1000000"),
            ("--conns=-1", "--conns must be from 1 to 10000"),
            ("--lease-size=11", "--lease-size must be from 12 to 1000000"),
            ("--duration=0s", "--duration must be above 0s, and 24h at most"),
            ("--p99-max=25h", "--p99-max must be above 0s, and 24h at most"),
            ("--warmup=25h", "--warmup must not be above 24h"),
            ("--search-time=1m", "--search-time needs --search"),
            ("--seed=-1", "--seed must not be negative"),
            ("--pids=x", r#"--pids: "x" is not a process id"#),
        ] {
            let failure = plan(&[argument]).expect_err("it is nonsense");
            assert_eq!(failure, Failure::new(BAD_ARGUMENTS, text), "{argument}");
        }
    }
}
