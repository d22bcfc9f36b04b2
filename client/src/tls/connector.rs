//! Loads the certificates of a client, and opens TLS connections with them.

use std::io;
use std::sync::Arc;

use kvorum_tls::{KeyPair, Refusal, Settings, Tls, TlsStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use super::settings::{Address, TlsConfig};
use crate::error::Error;

/// The certificates in use, shared by all connections of a client.
#[derive(Clone)]
pub(crate) struct TlsClient(Arc<Tls>);

impl TlsClient {
    /// Reads the files of `config`. The second argument is the first endpoint that needs them.
    pub(crate) fn load(config: &TlsConfig, _endpoint: &str) -> Result<TlsClient, Error> {
        let settings = Settings {
            certificate: config.certificate.as_ref().map(|(file, key)| KeyPair::new(file, key)),
            trusted_ca: config.ca_file.clone(),
            server_name: config.server_name.clone(),
            skip_verification: config.skip_verification,
            application_protocols: vec!["h2".to_owned()],
            ..Settings::default()
        };
        let tls = Tls::load(settings);
        let tls = tls.map_err(|error| Error::InvalidCertificate { reason: error.to_string() })?;
        Ok(TlsClient(Arc::new(tls)))
    }
}

/// A TCP or Unix connection.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// A connection after its handshake.
pub type SecureSocket = TlsStream<Box<dyn Socket>>;

/// Opens TLS connections to one server.
#[derive(Clone)]
pub(crate) struct TlsConnector {
    client: TlsClient,
    address: Address,
}

impl TlsConnector {
    pub(crate) fn new(client: TlsClient, address: Address) -> TlsConnector {
        TlsConnector { client, address }
    }

    /// Connects, and performs the handshake. The caller limits the time.
    pub(crate) async fn connect(self) -> io::Result<SecureSocket> {
        let TlsConnector { client, address } = self;
        let (socket, host): (Box<dyn Socket>, String) = match address {
            Address::Tcp(host, port) => {
                let socket = TcpStream::connect((host.as_str(), port)).await?;
                socket.set_nodelay(true)?;
                (Box::new(socket), host)
            }
            Address::Unix(path) => {
                (Box::new(UnixStream::connect(path).await?), "localhost".to_owned())
            }
        };
        // A file that cannot be used leaves the certificates from before, so there is nothing to do about it here.
        let TlsClient(tls) = client;
        let refreshing = tls.clone();
        let _ = tokio::task::spawn_blocking(move || drop(refreshing.refresh())).await;
        tls.connect(&host, socket).await.map_err(|error| {
            let reason = format!("TLS handshake with {host} failed: {}", Refusal::of(&error));
            io::Error::new(error.kind(), reason)
        })
    }
}

/// The reason why a server refused a TLS connection, from the error of the first read. `None`: it gave none.
pub(crate) fn refusal(error: &io::Error) -> Option<String> {
    match Refusal::of(error) {
        Refusal::Lost(_) => None,
        refusal => Some(refusal.to_string()),
    }
}
