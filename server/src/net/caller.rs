//! The client of a connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use kvorum_tls::SubjectNames;

use crate::limits::fairness::Client;
use crate::limits::memory::Account;

/// The other side of a client's connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    /// The address; `None` for a Unix socket.
    pub(crate) address: Option<IpAddr>,
    /// The names in the client's certificate, which was verified.
    pub(crate) certificate: Option<Arc<SubjectNames>>,
    /// True if the connection uses TLS.
    pub(crate) is_tls: bool,
    /// The memory that the connection holds.
    pub(crate) account: Account,
}

impl Caller {
    /// A client at this address, with this certificate in DER.
    pub(crate) fn new(
        address: Option<SocketAddr>,
        certificate: Option<&[u8]>,
        is_tls: bool,
        account: Account,
    ) -> Caller {
        Caller {
            is_tls,
            account,
            address: address.map(|address| address.ip().to_canonical()),
            certificate: certificate.and_then(SubjectNames::of).map(Arc::new),
        }
    }

    /// This connection, for the calls of this client.
    pub(crate) fn with_client(&self, client: Client) -> Caller {
        Caller { account: self.account.with_client(client), ..self.clone() }
    }

    /// The name of the client where there are no users. `by_uri` is true with `--client-cert-uri-user`.
    pub(crate) fn name(&self, by_uri: bool) -> String {
        let in_certificate = self.certificate.as_ref().and_then(|names| {
            if by_uri { names.uri.as_ref().ok() } else { names.common_name.as_ref() }
        });
        match (in_certificate, self.address) {
            (Some(name), _) => format!("certificate {name}"),
            (None, Some(address)) => address.to_string(),
            (None, None) => "unix".to_owned(),
        }
    }
}
