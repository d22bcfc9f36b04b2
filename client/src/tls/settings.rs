//! TLS settings of a client, and the address of a TLS endpoint.

use std::path::PathBuf;

use http::Uri;

/// Port of an `https` endpoint without one.
const DEFAULT_PORT: u16 = 443;

/// Certificates of a client, and how it checks servers. All files are PEM, and may change while the client runs: every
/// new connection uses what they hold then.
///
/// Without the Cargo feature `tls`, an endpoint that needs these settings is refused with
/// [`Error::InvalidEndpoint`](crate::Error::InvalidEndpoint).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// The CAs that sign servers' certificates. `None`: those of the system.
    pub ca_file: Option<PathBuf>,
    /// The client's own certificate and its key, for servers that ask for one.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// The name that a server's certificate must have. `None`: the host of the endpoint.
    pub server_name: Option<String>,
    /// Accepts every certificate. Whoever is between client and server can then read and change everything.
    pub skip_verification: bool,
    /// Uses TLS for endpoints without a scheme too, such as `host:2379`. Default: true.
    pub without_scheme: bool,
}

impl Default for TlsConfig {
    fn default() -> TlsConfig {
        TlsConfig {
            ca_file: None,
            certificate: None,
            server_name: None,
            skip_verification: false,
            without_scheme: true,
        }
    }
}

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl Address {
    /// The address within a URI; `None` if it has no host.
    pub(crate) fn of(uri: &Uri) -> Option<Address> {
        let host = uri.host()?.trim_matches(['[', ']']);
        Some(Address::Tcp(host.to_owned(), uri.port_u16().unwrap_or(DEFAULT_PORT)))
    }
}
