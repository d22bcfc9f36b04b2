//! TLS of the client port and the peer port, by etcd's rules.
//!
//! | setting | result |
//! |---|---|
//! | a certificate without its key, or the reverse | refused |
//! | an `https` URL without a certificate | refused, unless certificates are made automatically |
//! | an `http` URL with a certificate | a warning: that URL is plain |
//! | a file of trusted CAs | every client needs a certificate, whatever `--client-cert-auth` says |
//!
//! [`admission`](super::admission) refuses the settings that a port cannot enforce.

use std::time::Duration;

use kvorum_peer::url::ServerUrl;
use kvorum_tls::{Allowed, KeyPair, Protocol, ProtocolError, Settings as TlsSettings, Version};

use super::MemberConfig;
use super::bootstrap::BootstrapConfig;
use super::gateway::GatewayOptions;
use super::network::NetworkConfig;
use crate::config::error::{ConfigError, SecurityError};
use crate::config::flags::settings::Settings;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// TLS of a member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Security {
    /// The client port. The metrics port uses the same certificates.
    pub clients: PortSecurity,
    /// The peer port, and connections to other members.
    pub peers: PortSecurity,
    /// Accepts peers whose certificate is for another address than the one they connect from.
    pub skip_peer_addresses: bool,
    /// Validity of certificates that are made automatically.
    pub self_signed_validity: Duration,
}

/// TLS of one port.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct PortSecurity {
    /// Certificates and the policy for who is let in. `None`: no file is set.
    pub tls: Option<TlsSettings>,
    /// Makes a certificate if none is set.
    pub auto: bool,
}

impl Default for Security {
    fn default() -> Security {
        Security {
            clients: PortSecurity::default(),
            peers: PortSecurity::default(),
            skip_peer_addresses: false,
            self_signed_validity: YEAR,
        }
    }
}

impl PortSecurity {
    /// True if the port can serve `https`.
    pub(super) fn has_certificate(&self) -> bool {
        self.auto || self.tls.as_ref().is_some_and(|tls| tls.certificate.is_some())
    }
}

/// The flags of one port that name files.
pub(super) struct PortFlags {
    pub(super) certificate: [&'static str; 2],
    pub(super) client_certificate: [&'static str; 2],
    pub(super) trusted_ca: &'static str,
    pub(super) revoked: &'static str,
    pub(super) client_auth: &'static str,
    pub(super) common_names: &'static str,
    pub(super) hostnames: &'static str,
    auto: &'static str,
}

pub(super) const CLIENT_FLAGS: PortFlags = PortFlags {
    certificate: ["cert-file", "key-file"],
    client_certificate: ["client-cert-file", "client-key-file"],
    trusted_ca: "trusted-ca-file",
    revoked: "client-crl-file",
    client_auth: "client-cert-auth",
    common_names: "client-cert-allowed-cn",
    hostnames: "client-cert-allowed-hostname",
    auto: "auto-tls",
};

pub(super) const PEER_FLAGS: PortFlags = PortFlags {
    certificate: ["peer-cert-file", "peer-key-file"],
    client_certificate: ["peer-client-cert-file", "peer-client-key-file"],
    trusted_ca: "peer-trusted-ca-file",
    revoked: "peer-crl-file",
    client_auth: "peer-client-cert-auth",
    common_names: "peer-cert-allowed-cn",
    hostnames: "peer-cert-allowed-hostname",
    auto: "peer-auto-tls",
};

/// An error in the flags for TLS.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsFlagError {
    #[error(transparent)]
    Value(#[from] ConfigError),
    #[error(transparent)]
    Security(#[from] SecurityError),
}

pub(crate) fn read(settings: &Settings) -> Result<Security, TlsFlagError> {
    let protocol = protocol(settings).map_err(SecurityError::Protocol)?;
    Ok(Security {
        clients: port_security(settings, &CLIENT_FLAGS, &protocol)?,
        peers: port_security(settings, &PEER_FLAGS, &protocol)?,
        skip_peer_addresses: settings.switch_of("peer-skip-client-san-verification")?,
        self_signed_validity: validity(settings)?,
    })
}

/// The validity of certificates that are made automatically.
pub(crate) fn validity(settings: &Settings) -> Result<Duration, TlsFlagError> {
    // As in etcd, zero in a configuration file means the default.
    let years = settings.number("self-signed-cert-validity")?;
    let years = years.filter(|years| *years > 0 || !settings.is_file).unwrap_or(1);
    let years = u32::try_from(years).ok().filter(|years| (1..=1000).contains(years));
    Ok(YEAR * years.ok_or(SecurityError::SelfSignedValidity)?)
}

/// True if `--cipher-suites` has an unknown suite, or none that can be offered.
pub(crate) fn has_unusable_suites(settings: &Settings) -> bool {
    matches!(protocol(settings), Err(ProtocolError::CipherSuite { .. }))
}

fn protocol(settings: &Settings) -> Result<Protocol, ProtocolError> {
    let version = |flag| settings.text(flag).map(Version::parse).transpose();
    let min = version("tls-min-version")?.unwrap_or(Version::Tls12);
    let max = version("tls-max-version")?.unwrap_or(Version::Tls13);
    Protocol::new(min, max, list(settings, "cipher-suites"))
}

fn port_security(
    settings: &Settings,
    flags: &PortFlags,
    protocol: &Protocol,
) -> Result<PortSecurity, TlsFlagError> {
    let certificate = key_pair(settings, flags.certificate)
        .map_err(|(cert, key)| SecurityError::HalfKeyPair { cert, key })?;
    let client_certificate = key_pair(settings, flags.client_certificate)
        .map_err(|(cert, key)| SecurityError::HalfClientKeyPair { cert, key })?;
    let tls = TlsSettings {
        certificate,
        client_certificate,
        trusted_ca: settings.text(flags.trusted_ca).map(Into::into),
        client_auth: settings.switch(flags.client_auth)?,
        revoked: settings.text(flags.revoked).map(Into::into),
        allowed: allowed(settings, flags)?,
        protocol: protocol.clone(),
        ..TlsSettings::default()
    };
    let unset = TlsSettings { protocol: protocol.clone(), ..TlsSettings::default() };
    let auto = settings.switch(flags.auto)?;
    // The choice of versions concerns certificates that are made automatically too.
    Ok(PortSecurity { tls: (auto || tls != unset).then_some(tls), auto })
}

/// A certificate and its key. Fails with both values if only one is set.
fn key_pair(settings: &Settings, flags: [&str; 2]) -> Result<Option<KeyPair>, (String, String)> {
    match flags.map(|flag| settings.text(flag)) {
        [Some(certificate), Some(key)] => Ok(Some(KeyPair::new(certificate, key))),
        [None, None] => Ok(None),
        pair => {
            let [certificate, key] = pair.map(|path| path.unwrap_or_default().to_owned());
            Err((certificate, key))
        }
    }
}

fn allowed(settings: &Settings, flags: &PortFlags) -> Result<Allowed, SecurityError> {
    let common_names = list(settings, flags.common_names);
    let hostnames = list(settings, flags.hostnames);
    match (common_names.is_empty(), hostnames.is_empty()) {
        (true, true) => Ok(Allowed::Any),
        (false, true) => Ok(Allowed::CommonNames(common_names)),
        (true, false) => Ok(Allowed::Hostnames(hostnames)),
        (false, false) => Err(SecurityError::TwoKindsOfNames { common_names, hostnames }),
    }
}

pub(super) fn list(settings: &Settings, flag: &str) -> Vec<String> {
    let names = settings.text(flag).unwrap_or_default().split(',').map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

impl Security {
    /// Refuses `https` URLs to listen on that have no certificate.
    pub(crate) fn check(
        &self,
        network: &NetworkConfig,
        gateway: &GatewayOptions,
    ) -> Result<(), ConfigError> {
        let ports = [
            ("listen-peer-urls", &network.listen_peer_urls, &self.peers),
            ("listen-client-urls", &network.listen_client_urls, &self.clients),
            ("listen-metrics-urls", &network.listen_metrics_urls, &self.clients),
            ("listen-client-http-urls", &gateway.listen_http_urls, &self.clients),
        ];
        for (flag, urls, port) in ports {
            if let Some(url) = urls.iter().find(|url| url.is_tls() && !port.has_certificate()) {
                return Err(ConfigError::Tls { flag, url: url.to_string() });
            }
        }
        Ok(())
    }
}

impl MemberConfig {
    /// Warnings about settings of TLS that have no effect, or less than one may think.
    pub(crate) fn security_warnings(&self) -> Vec<String> {
        let Security { clients, peers, .. } = &self.security;
        let client_urls =
            [&*self.network.listen_client_urls, &*self.gateway.listen_http_urls].concat();
        let mut warnings = port_warnings(&client_urls, clients, &CLIENT_FLAGS);
        warnings.extend(port_warnings(&self.network.listen_peer_urls, peers, &PEER_FLAGS));
        warnings.extend(unreachable_peer(&self.bootstrap, peers));
        warnings.extend(left_out_suites(&self.security));
        warnings
    }
}

/// Both ports have the same cipher suites, so one warning is enough.
fn left_out_suites(security: &Security) -> Option<String> {
    let tls = security.clients.tls.as_ref().or(security.peers.tls.as_ref())?;
    let suites = tls.protocol.left_out_suites().join(", ");
    (!suites.is_empty()).then(|| {
        format!("--cipher-suites has suites that are not supported, leaving them out: {suites}")
    })
}

/// A member without any file for TLS cannot connect to peers with `https` URLs.
fn unreachable_peer(bootstrap: &BootstrapConfig, peers: &PortSecurity) -> Option<String> {
    let mut urls = bootstrap.initial_cluster.members().flat_map(|(_, urls)| urls);
    let url = urls.find(|url| url.is_tls() && peers.tls.is_none())?;
    Some(format!(
        "{url} in --initial-cluster cannot be reached: set --{} or --{}",
        PEER_FLAGS.certificate[0], PEER_FLAGS.trusted_ca
    ))
}

fn port_warnings(urls: &[ServerUrl], port: &PortSecurity, flags: &PortFlags) -> Vec<String> {
    let Some(tls) = &port.tls else { return Vec::new() };
    let mut warnings = Vec::new();
    for url in urls.iter().filter(|url| !url.is_tls()) {
        if tls.certificate.is_some() {
            warnings.push(format!(
                "{url} is served without TLS although --{} is set",
                flags.certificate[0]
            ));
        }
        if tls.requires_client_certificate() {
            let flag = if tls.client_auth { flags.client_auth } else { flags.trusted_ca };
            warnings.push(format!("{url} is open to everybody although --{flag} is set"));
        }
    }
    if port.auto && tls.certificate.is_some() {
        warnings.push(format!("--{} has no effect: --{} is set", flags.auto, flags.certificate[0]));
    }
    warnings
}
