//! Replaces `connector` in a build without the feature `tls`. Loading fails, so no value of these types ever exists.

use std::io;

use tokio::net::TcpStream;

use super::settings::{Address, TlsConfig};
use crate::error::Error;

/// The result type of [`TlsConnector::connect`].
pub type SecureSocket = TcpStream;

#[derive(Clone)]
pub(crate) enum TlsClient {}

impl TlsClient {
    /// Refuses the endpoint that needs TLS, and names the feature.
    pub(crate) fn load(_config: &TlsConfig, endpoint: &str) -> Result<TlsClient, Error> {
        let reason = "it needs TLS, and kvorum-client was built without the feature `tls`";
        Err(Error::InvalidEndpoint { endpoint: endpoint.to_owned(), reason: reason.to_owned() })
    }
}

#[derive(Clone)]
pub(crate) struct TlsConnector(TlsClient);

impl TlsConnector {
    pub(crate) fn new(client: TlsClient, _address: Address) -> TlsConnector {
        TlsConnector(client)
    }

    pub(crate) async fn connect(self) -> io::Result<SecureSocket> {
        match self.0 {}
    }
}

pub(crate) fn refusal(_error: &io::Error) -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use crate::{Client, Config, Error, TlsConfig};

    fn assert_refused(created: Result<Client, Error>, endpoint: &str) {
        let error = created.err().expect("the endpoint needs TLS");
        assert!(matches!(error, Error::InvalidEndpoint { .. }), "{error:?}");
        let reason = "it needs TLS, and kvorum-client was built without the feature `tls`";
        assert_eq!(error.to_string(), format!("bad endpoint {endpoint:?}: {reason}"));
    }

    #[test]
    fn a_tls_endpoint_is_refused_with_the_name_of_the_feature() {
        for endpoint in ["https://a:1", "unixs:///run/kv.sock"] {
            assert_refused(Client::new(Config::new(["http://b:1", endpoint])), endpoint);
        }
        let plain = Client::new(Config::new(["b:1"])).unwrap();
        assert_refused(plain.at("https://a:1"), "https://a:1");
    }

    #[test]
    fn tls_settings_never_fall_back_to_a_plain_connection() {
        assert_refused(Client::with_tls(Config::new(["a:1"]), TlsConfig::default()), "a:1");
        assert_refused(Client::builder().endpoint("a:1").tls(TlsConfig::default()).build(), "a:1");
    }
}
