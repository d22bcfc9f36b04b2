//! Settings of the client port, of slow requests, and of the discovery of initial members.

use std::net::IpAddr;
use std::time::Duration;

use super::error::ConfigError;
use super::flags::{SLOW_APPLY, SLOW_UNARY};
use super::settings::{Settings, parse_switch};
use super::time::parse_time;
use super::traces::{self, TraceOptions};

/// Settings of a member's operation that are newer than [`Config`](super::Config).
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Operations {
    /// Pings on client connections.
    pub keep_alive: KeepAlive,
    /// Shares listening ports with other processes that do so too.
    pub reuse_port: bool,
    /// Warnings about slow requests.
    pub slow_requests: SlowRequests,
    /// The origin of the initial members, if they are not listed.
    pub discovery: Option<SrvDiscovery>,
    /// Traces for OpenTelemetry. `None`: nothing is traced.
    pub traces: Option<TraceOptions>,
    /// Threads poll instead of sleeping while a client sends one write right after the other. `None`: they do in the
    /// program `kvorum` with the standard profile, and nowhere else.
    pub busy_poll: Option<bool>,
    /// The address from which connections to peers are opened. `None`: the system chooses one.
    pub peer_local_address: Option<IpAddr>,
}

/// Pings on client connections.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct KeepAlive {
    /// Shortest interval at which a client without TLS may ping while it has an open request. Zero: no limit.
    pub client_interval_min: Duration,
    /// Time without data after which the member pings, and time for the answer. `None`: it never pings.
    pub pings: Option<(Duration, Duration)>,
}

impl Default for KeepAlive {
    /// etcd's defaults.
    fn default() -> KeepAlive {
        KeepAlive {
            client_interval_min: Duration::from_secs(5),
            pings: Some((Duration::from_secs(2 * 60 * 60), Duration::from_secs(20))),
        }
    }
}

/// Durations from which on a request is logged as slow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct SlowRequests {
    /// The time to apply a command, or to read keys.
    pub apply: Duration,
    /// The time of a call, from its request to its response.
    pub call: Duration,
}

impl Default for SlowRequests {
    /// etcd's defaults.
    fn default() -> SlowRequests {
        SlowRequests { apply: Duration::from_millis(100), call: Duration::from_millis(300) }
    }
}

/// SRV records that name the initial members.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct SrvDiscovery {
    /// The domain.
    pub domain: String,
    /// Suffix of the service: the records are those of `_etcd-server-NAME._tcp`. Empty: `_etcd-server._tcp`.
    pub name: String,
}

impl SrvDiscovery {
    /// The records of `domain`, for the services without a suffix.
    pub fn new(domain: impl Into<String>) -> SrvDiscovery {
        SrvDiscovery { domain: domain.into(), name: String::new() }
    }
}

pub(super) fn read(settings: &Settings) -> Result<Operations, ConfigError> {
    let unset = Operations::default();
    let slow = unset.slow_requests;
    // As in etcd, zero means the default here.
    let call = settings.time(SLOW_UNARY)?.filter(|time| !time.is_zero());
    let slow_requests = SlowRequests {
        apply: settings.time(SLOW_APPLY)?.unwrap_or(slow.apply),
        call: call.unwrap_or(slow.call),
    };
    Ok(Operations {
        keep_alive: keep_alive(settings)?,
        reuse_port: settings.switch("socket-reuse-port")?,
        slow_requests,
        discovery: discovery(settings),
        traces: traces::read(settings)?,
        busy_poll: settings.read("busy-poll", parse_switch)?,
        ..unset
    })
}

fn keep_alive(settings: &Settings) -> Result<KeepAlive, ConfigError> {
    let unset = KeepAlive::default();
    let interval = settings.read("grpc-keepalive-interval", parse_time)?;
    let timeout = settings.read("grpc-keepalive-timeout", parse_time)?;
    let client_interval_min = settings.read("grpc-keepalive-min-time", parse_time)?;
    let pings = unset.pings.map(|(default_interval, default_timeout)| {
        (interval.unwrap_or(default_interval), timeout.unwrap_or(default_timeout))
    });
    Ok(KeepAlive {
        client_interval_min: client_interval_min.unwrap_or(unset.client_interval_min),
        pings: pings.filter(|(interval, timeout)| !interval.is_zero() && !timeout.is_zero()),
    })
}

fn discovery(settings: &Settings) -> Option<SrvDiscovery> {
    let name = settings.text("discovery-srv-name").unwrap_or_default().to_owned();
    settings.text("discovery-srv").map(|domain| SrvDiscovery { domain: domain.to_owned(), name })
}
