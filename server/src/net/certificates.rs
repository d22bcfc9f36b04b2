//! The member's certificates: loading, automatic ones, changes of their files, and when they expire.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kvorum_metrics::{Family, Gauge};
use kvorum_tls::{
    AllowedUris, Certificate, KeyPair, Refreshed, Settings, Tls, TlsError, is_fips, self_signed,
};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use super::error::ListenError;
use crate::config::{Address, MemberConfig, PortSecurity, ServerUrl};

/// Interval at which the files are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate with fewer days left causes a warning, once for each of these.
const WARNING_DAYS: [i64; 3] = [30, 7, 1];

/// Maximum number of log lines for one file. One with all CAs of a system has more than a hundred certificates.
const LOGGED_MAX: usize = 10;

/// The protocols offered to HTTP clients, the preferred one first.
const HTTP_PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// The TLS of a member's ports; `None` where no file is set.
#[derive(Clone, Default)]
pub(crate) struct MemberTls {
    /// The client port and the metrics port.
    pub(crate) clients: Option<Arc<Tls>>,
    /// The peer port, and connections to other members.
    pub(crate) peers: Option<Arc<Tls>>,
}

impl MemberTls {
    /// Reads the certificates, and makes those that are to be made automatically.
    /// `has_given_sockets` is true if the embedding program has bound sockets for clients, which use TLS if it is set up.
    pub(crate) fn load(
        config: &MemberConfig,
        has_given_sockets: bool,
    ) -> Result<MemberTls, ListenError> {
        let security = &config.security;
        let validity = security.self_signed_validity;
        let load = |port, name, urls: [&[ServerUrl]; 2], protocols: &[&str], uris| {
            let dir = config.storage.data_dir.join("fixtures").join(name);
            load_port(port, &dir, hosts(urls), validity, protocols, uris).map_err(|error| {
                let url = urls.into_iter().flatten().find(|url| url.is_tls());
                ListenError {
                    url: url.map_or_else(|| format!("the {name} port"), ToString::to_string),
                    source: io::Error::other(error),
                }
            })
        };
        let client_urls =
            [&*config.network.listen_client_urls, &*config.network.advertise_client_urls];
        let peer_urls =
            [&*config.network.listen_peer_urls, &*config.network.initial_advertise_peer_urls];
        let clients = match load(&security.clients, "client", client_urls, &HTTP_PROTOCOLS, None) {
            Err(error) if !has_given_sockets && !serves_clients_with_tls(config) => {
                warn!(%error, "the certificates for clients are ignored: they cannot be read, and no URL uses TLS");
                None
            }
            loaded => loaded?,
        };
        let uris = config.external.allowed_peer_uris().expect("the settings were checked");
        let peers = load(&security.peers, "peer", peer_urls, &[], uris)?;
        if let Some(reason) = peers.as_ref().and_then(|tls| tls.own_uri_error()) {
            warn!(
                %reason,
                "peers with the same --peer-cert-allowed-uri will refuse this member; correct its certificate, or end a prefix with a slash"
            );
        }
        Ok(MemberTls { clients, peers })
    }

    /// Each file, with the days until its first certificate expires that the operator has to renew.
    pub(crate) fn days_left(&self) -> Vec<(String, i64)> {
        let ports: Vec<Arc<Tls>> = self.clients.iter().chain(&self.peers).cloned().collect();
        let mut firsts = in_order(&ports, |tls| tls.certificates_to_renew(SystemTime::now()));
        firsts.dedup_by(|one, before| one.file == before.file);
        firsts
            .iter()
            .map(|it| (it.file.display().to_string(), it.days_left(SystemTime::now())))
            .collect()
    }

    /// Reads the files again and again, and reports how long the certificates are valid.
    pub(crate) async fn watch(self, days_left: Family<Gauge>) {
        let ports: Vec<Arc<Tls>> = [self.clients, self.peers].into_iter().flatten().collect();
        if ports.is_empty() {
            return;
        }
        let mut expiry = Expiry { days_left, warned: BTreeMap::new() };
        let mut ticks = interval(REFRESH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        if is_fips() {
            info!("TLS uses the FIPS 140-3 module of AWS-LC");
        }
        log_certificates("certificate in use", &in_order(&ports, Tls::certificates));
        loop {
            ticks.tick().await;
            for tls in &ports {
                refresh(tls);
            }
            let now = SystemTime::now();
            expiry.measure(&in_order(&ports, Tls::certificates_in_use), now);
            expiry.warn(&in_order(&ports, |tls| tls.certificates_to_renew(now)), now);
        }
    }
}

fn serves_clients_with_tls(config: &MemberConfig) -> bool {
    let urls = [
        &config.network.listen_client_urls,
        &config.network.listen_metrics_urls,
        &config.gateway.listen_http_urls,
    ];
    urls.into_iter().flatten().any(ServerUrl::is_tls)
}

/// Reads the files of one port. `None`: none is set.
fn load_port(
    port: &PortSecurity,
    dir: &Path,
    hosts: Vec<String>,
    validity: Duration,
    protocols: &[&str],
    uris: Option<AllowedUris>,
) -> Result<Option<Arc<Tls>>, TlsError> {
    let Some(mut settings) = port.tls.clone().or(port.auto.then(Settings::default)) else {
        return Ok(None);
    };
    if port.auto && settings.certificate.is_none() {
        settings.certificate = Some(automatic(dir, hosts, validity)?);
        // Every member has a CA of its own then.
        settings.skip_verification = true;
    }
    settings.application_protocols = protocols.iter().map(|name| (*name).to_owned()).collect();
    Tls::load_with_uris(settings, uris).map(Arc::new).map(Some)
}

/// The certificates of these ports, each once: by file, and the one that expires first before the others.
fn in_order(ports: &[Arc<Tls>], list: impl Fn(&Tls) -> Vec<Certificate>) -> Vec<Certificate> {
    let mut found: Vec<Certificate> = ports.iter().flat_map(|tls| list(tls)).collect();
    let order = |one: &Certificate, next: &Certificate| {
        let times = one.not_after.cmp(&next.not_after);
        one.file.cmp(&next.file).then(times).then_with(|| one.subject.cmp(&next.subject))
    };
    found.sort_by(order);
    found.dedup();
    found
}

fn refresh(tls: &Arc<Tls>) {
    match tls.refresh() {
        Refreshed::Unchanged => {}
        Refreshed::Replaced => {
            log_certificates(
                "certificate files have changed, new connections use them",
                &in_order(std::slice::from_ref(tls), Tls::certificates),
            );
        }
        Refreshed::Failed(error) => {
            warn!(%error, "certificate files have changed and cannot be used, keeping the previous ones");
        }
    }
}

/// Logs the certificates of each file that expire first. They are in the order of [`in_order`].
fn log_certificates(message: &str, certificates: &[Certificate]) {
    for of_file in certificates.chunk_by(|one, next| one.file == next.file) {
        for certificate in of_file.iter().take(LOGGED_MAX) {
            info!(
                file = %certificate.file.display(),
                subject = certificate.subject,
                days_left = certificate.days_left(SystemTime::now()),
                certificates_in_file = of_file.len(),
                "{message}"
            );
        }
    }
}

/// Expiry of the certificates, for the metrics and the log.
struct Expiry {
    days_left: Family<Gauge>,
    /// The lowest limit of [`WARNING_DAYS`] that a warning was given for, by file, subject and end.
    warned: BTreeMap<(PathBuf, String, SystemTime), i64>,
}

impl Expiry {
    /// Sets the metric of each file to the days until its first certificate expires.
    fn measure(&self, certificates: &[Certificate], now: SystemTime) {
        let mut of_file: BTreeMap<&Path, i64> = BTreeMap::new();
        for certificate in certificates {
            let days = certificate.days_left(now);
            let least = of_file.entry(&certificate.file).or_insert(days);
            *least = days.min(*least);
        }
        for (file, days) in of_file {
            self.days_left.with(&[&file.to_string_lossy()]).set(days);
        }
    }

    fn warn(&mut self, certificates: &[Certificate], now: SystemTime) {
        let mut warned = BTreeMap::new();
        for certificate in certificates {
            let days = certificate.days_left(now);
            let Some(limit) = WARNING_DAYS.into_iter().filter(|limit| days < *limit).min() else {
                continue;
            };
            let key =
                (certificate.file.clone(), certificate.subject.clone(), certificate.not_after);
            if self.warned.get(&key).is_none_or(|before| *before > limit) {
                warn!(
                    file = %certificate.file.display(),
                    subject = certificate.subject,
                    days_left = days,
                    "certificate expires soon or has expired, replace its file"
                );
            }
            warned.insert(key, limit);
        }
        self.warned = warned;
    }
}

/// The hosts that a certificate for these URLs must name.
fn hosts(urls: [&[ServerUrl]; 2]) -> Vec<String> {
    let tcp = urls.into_iter().flatten().filter_map(|url| match url.address() {
        Address::Tcp { host, .. } if !host.is_empty() => Some(host.clone()),
        _ => None,
    });
    tcp.chain(["localhost".to_owned()]).collect::<BTreeSet<String>>().into_iter().collect()
}

/// The certificate that a member made for itself, in `cert.pem` and `key.pem` as in etcd. A new one is made if there is
/// none, or if it cannot be used any more.
fn automatic(dir: &Path, hosts: Vec<String>, validity: Duration) -> Result<KeyPair, TlsError> {
    let pair = KeyPair::new(dir.join("cert.pem"), dir.join("key.pem"));
    let settings = Settings { certificate: Some(pair.clone()), ..Settings::default() };
    let is_valid = |certificate: &Certificate| certificate.days_left(SystemTime::now()) >= 0;
    if Tls::load(settings).is_ok_and(|tls| tls.certificates().iter().all(is_valid)) {
        return Ok(pair);
    }
    let issued = self_signed("kvorum", hosts, validity)?;
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| TlsError::Write { path, source }
    };
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed(dir))?;
    write_private(&pair.key, &issued.key).map_err(failed(&pair.key))?;
    fs::write(&pair.certificate, issued.certificate).map_err(failed(&pair.certificate))?;
    info!(certificate = %pair.certificate.display(), "made a certificate: clients trust it with --cacert");
    Ok(pair)
}

/// Writes a file that only its owner can read.
pub(crate) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use kvorum_metrics::Registry;

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    #[test]
    fn a_certificate_is_made_once_and_again_when_it_is_of_no_use() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("fixtures/client");
        let make = |validity| automatic(&dir, vec!["localhost".to_owned()], validity).unwrap();
        let read = |pair: &KeyPair| fs::read(&pair.certificate).unwrap();
        let first = read(&make(Duration::ZERO));
        let pair = make(DAY);
        let second = read(&pair);
        assert_ne!(first, second, "the first one has expired");
        assert_eq!(read(&make(DAY)), second);
        fs::write(&pair.key, "").unwrap();
        assert_ne!(read(&make(DAY)), second);
    }

    #[test]
    fn a_certificate_that_two_ports_use_is_listed_once() {
        let dir = tempfile::tempdir().unwrap();
        let pair = automatic(dir.path(), vec!["localhost".to_owned()], DAY).unwrap();
        let port = |client_auth| {
            let trusted_ca = Some(pair.certificate.clone());
            let certificate = Some(pair.clone());
            Arc::new(
                Tls::load(Settings { certificate, trusted_ca, client_auth, ..Settings::default() })
                    .unwrap(),
            )
        };
        let listed = in_order(&[port(true), port(false)], Tls::certificates);
        assert_eq!(listed.len(), 1, "{listed:?}");
        assert_eq!(listed[0].file, pair.certificate);
    }

    #[test]
    fn the_days_left_are_those_of_the_certificate_that_expires_first() {
        let now = SystemTime::now();
        let certificate = |subject: &str, days: u32| Certificate {
            file: "ca.pem".into(),
            subject: subject.to_owned(),
            common_name: None,
            dns_names: Vec::new(),
            ip_addresses: Vec::new(),
            not_after: now + DAY * days,
        };
        let mut registry = Registry::new();
        let days_left = registry.gauges("days", "", &["file"], 4);
        let mut expiry = Expiry { days_left: days_left.clone(), warned: BTreeMap::new() };
        let certificates = [certificate("new", 300), certificate("old", 20)];
        let report = |expiry: &mut Expiry, certificates: &[Certificate], now| {
            expiry.measure(certificates, now);
            expiry.warn(certificates, now);
        };
        report(&mut expiry, &certificates, now);
        assert_eq!(days_left.with(&["ca.pem"]).value(), 20);
        assert_eq!(expiry.warned.values().collect::<Vec<_>>(), [&30]);
        report(&mut expiry, &certificates, now + DAY * 14);
        assert_eq!(expiry.warned.values().collect::<Vec<_>>(), [&7]);
        report(&mut expiry, &certificates[..1], now + DAY * 14);
        assert_eq!(days_left.with(&["ca.pem"]).value(), 286);
        assert!(expiry.warned.is_empty());
    }

    #[test]
    fn an_expired_ca_that_nothing_uses_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        let ca = |days| kvorum_tls::Ca::new("ca", DAY * days).unwrap().certificate();
        fs::write(&file, ca(0) + &ca(100)).unwrap();
        let tls = Tls::load(Settings { trusted_ca: Some(file), ..Settings::default() }).unwrap();
        assert_eq!(MemberTls { clients: Some(Arc::new(tls)), peers: None }.days_left()[0].1, 99);
    }
}
