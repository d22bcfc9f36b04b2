//! Settings of a member's addresses and connections.

use std::net::IpAddr;
use std::time::Duration;

use kvorum_peer::url::ServerUrl;

use crate::config::error::ConfigError;
use crate::config::flags::settings::{Settings, join};
use crate::config::flags::table::{DEFAULT_CLIENT_URL, DEFAULT_PEER_URL};
use crate::config::flags::units::parse_time;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct NetworkConfig {
    pub(crate) listen_client_urls: Vec<ServerUrl>,
    pub(crate) listen_metrics_urls: Vec<ServerUrl>,
    /// Empty: the URLs that the member listens on.
    pub(crate) advertise_client_urls: Vec<ServerUrl>,
    pub(crate) listen_peer_urls: Vec<ServerUrl>,
    /// Empty: the URLs that the member listens on.
    pub(crate) initial_advertise_peer_urls: Vec<ServerUrl>,
    /// The source address of connections to peers. `None`: the system chooses one.
    pub(crate) peer_local_address: Option<IpAddr>,
    pub(crate) reuse_port: bool,
    pub(crate) keep_alive: KeepAlive,
}

impl Default for NetworkConfig {
    fn default() -> NetworkConfig {
        NetworkConfig {
            listen_client_urls: vec![ServerUrl::http("127.0.0.1", 0)],
            listen_metrics_urls: Vec::new(),
            advertise_client_urls: Vec::new(),
            listen_peer_urls: vec![ServerUrl::http("127.0.0.1", 0)],
            initial_advertise_peer_urls: Vec::new(),
            peer_local_address: None,
            reuse_port: false,
            keep_alive: KeepAlive::default(),
        }
    }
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

/// Reads all but `peer_local_address`, which a feature gate sets.
pub(crate) fn read(settings: &Settings) -> Result<NetworkConfig, ConfigError> {
    let config = NetworkConfig {
        initial_advertise_peer_urls: urls_or(
            settings,
            "initial-advertise-peer-urls",
            DEFAULT_PEER_URL,
        )?,
        listen_client_urls: urls_or(settings, "listen-client-urls", DEFAULT_CLIENT_URL)?,
        listen_metrics_urls: settings.urls("listen-metrics-urls")?.unwrap_or_default(),
        advertise_client_urls: advertised_clients(settings)?,
        listen_peer_urls: urls_or(settings, "listen-peer-urls", DEFAULT_PEER_URL)?,
        peer_local_address: None,
        reuse_port: settings.switch("socket-reuse-port")?,
        keep_alive: keep_alive(settings)?,
    };
    check_urls(&config)?;
    Ok(config)
}

fn urls_or(
    settings: &Settings,
    flag: &str,
    default: &'static str,
) -> Result<Vec<ServerUrl>, ConfigError> {
    match settings.urls(flag)? {
        Some(urls) => Ok(urls),
        None => Ok(ServerUrl::parse_list(default).expect("the defaults are URLs")),
    }
}

/// Requires `--advertise-client-urls` with `--listen-client-urls`: the default would be wrong for a member that listens
/// elsewhere.
fn advertised_clients(settings: &Settings) -> Result<Vec<ServerUrl>, ConfigError> {
    // As in etcd, a configuration file may leave it out.
    let is_missing = !settings.is_file
        && settings.is_set("listen-client-urls")
        && !settings.is_set("advertise-client-urls");
    if is_missing {
        return Err(ConfigError::AdvertiseUnset);
    }
    urls_or(settings, "advertise-client-urls", DEFAULT_CLIENT_URL)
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

fn check_urls(config: &NetworkConfig) -> Result<(), ConfigError> {
    let listened = config.listen_peer_urls.iter().chain(&config.listen_client_urls);
    for url in listened.chain(&config.listen_metrics_urls) {
        if !url.is_bindable() {
            return Err(ConfigError::Unbindable(url.to_string()));
        }
    }
    let advertised = [
        ("initial-advertise-peer-urls", &config.initial_advertise_peer_urls),
        ("advertise-client-urls", &config.advertise_client_urls),
    ];
    for (flag, urls) in advertised {
        if let Some(url) = urls.iter().find(|url| !url.has_host()) {
            return Err(ConfigError::NoHost { flag, urls: join(urls), url: url.to_string() });
        }
    }
    Ok(())
}
