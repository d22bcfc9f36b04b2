//! Refuses settings that choose who is admitted on a port, if the port cannot enforce them.
//!
//! | a port with `--client-cert-auth` or allowed names | result |
//! |---|---|
//! | has no TLS URL | refused: it would admit everybody |
//! | has no trusted CA | refused: it would trust every public CA, or ask for no certificate at all |
//! | has plain URLs beside a TLS URL | a warning: the operator has listed both, for local tools or for a switch to TLS |
//!
//! The files of a port without a TLS URL are harmless. They also serve for the connections that the member opens itself.

use kvorum_peer::url::ServerUrl;
use kvorum_tls::{Allowed, Settings as TlsSettings};

use super::MemberConfig;
use super::security::{CLIENT_FLAGS, PEER_FLAGS, PortFlags, PortSecurity};
use crate::config::error::ProtectionError;
use crate::config::flags::sections::describe_key;

/// The ports for which an embedding program has bound sockets. Those use TLS if the port has a certificate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GivenPorts {
    pub(crate) clients: bool,
    pub(crate) peers: bool,
}

/// The listeners of one flag, through which the data can be reached.
struct Port<'a> {
    urls_flag: &'static str,
    urls: &'a [ServerUrl],
    has_given_sockets: bool,
    security: &'a PortSecurity,
    flags: &'a PortFlags,
    has_allowed_uris: bool,
}

impl MemberConfig {
    /// Checks that each port can enforce its settings.
    pub(crate) fn check_admission(&self, given: GivenPorts) -> Result<(), ProtectionError> {
        let clients = Port {
            urls_flag: "listen-client-urls",
            urls: &self.network.listen_client_urls,
            has_given_sockets: given.clients,
            security: &self.security.clients,
            flags: &CLIENT_FLAGS,
            has_allowed_uris: false,
        };
        clients.check()?;
        if self.gateway.is_enabled {
            let urls_flag = "listen-client-http-urls";
            let urls = &self.gateway.listen_http_urls;
            Port { urls_flag, urls, has_given_sockets: false, ..clients }.check()?;
        }
        let peers = Port {
            urls_flag: "listen-peer-urls",
            urls: &self.network.listen_peer_urls,
            has_given_sockets: given.peers,
            security: &self.security.peers,
            flags: &PEER_FLAGS,
            has_allowed_uris: !self.external.peer_uris.is_empty(),
        };
        peers.check()?;
        // A member that has made its own certificate accepts any certificate of the peers that it connects to.
        let has_only_ca = |tls: &TlsSettings| tls.certificate.is_none() && tls.trusted_ca.is_some();
        if peers.security.auto
            && peers.uses_tls()
            && peers.security.tls.as_ref().is_some_and(has_only_ca)
        {
            return Err(ProtectionError::UncheckedPeers);
        }
        Ok(())
    }
}

impl Port<'_> {
    fn check(&self) -> Result<(), ProtectionError> {
        let is_open = self.has_given_sockets || !self.urls.is_empty();
        let Some(tls) = self.security.tls.as_ref().filter(|_| is_open) else { return Ok(()) };
        let demand = self.demand(tls);
        if !self.uses_tls() {
            return match demand {
                None => Ok(()),
                Some(flag) if self.has_given_sockets => {
                    Err(ProtectionError::NoCertificate { flag })
                }
                Some(flag) => Err(ProtectionError::NoTlsUrl { flag, urls_flag: self.urls_flag }),
            };
        }
        match demand.or(tls.revoked.as_ref().map(|_| self.flags.revoked)) {
            Some(flag) if tls.trusted_ca.is_none() => {
                let ca_flag = self.flags.trusted_ca;
                Err(ProtectionError::NoCa { flag, ca_flag, ca_key: describe_key(ca_flag) })
            }
            _ => Ok(()),
        }
    }

    /// The flag that demands certificates of the other side, if any does.
    fn demand(&self, tls: &TlsSettings) -> Option<&'static str> {
        match &tls.allowed {
            _ if tls.client_auth => Some(self.flags.client_auth),
            _ if self.has_allowed_uris => Some("peer-cert-allowed-uri"),
            Allowed::Any => None,
            Allowed::CommonNames(_) => Some(self.flags.common_names),
            Allowed::Hostnames(_) => Some(self.flags.hostnames),
        }
    }

    fn uses_tls(&self) -> bool {
        let has_tls_socket = self.has_given_sockets && self.security.has_certificate();
        has_tls_socket || self.urls.iter().any(ServerUrl::is_tls)
    }
}
