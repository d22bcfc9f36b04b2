//! The TLS of a port or a client, with files that may change.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, HandshakeKind};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::certificate::{Certificate, CertificateWithLifetime, public_key};
use crate::files::{File, Files, KeyPairFiles, TlsError};
use crate::refusal::of_server;
use crate::revocation::Revoked;
use crate::server::Server;
use crate::settings::Settings;
use crate::uri::{AllowedUris, UriError};
use crate::verifier::Verifier;
use crate::x509::{PublicKey, X509};

/// Number of attempts to read files that do not fit together: they may have changed between two reads.
const READS_MAX: usize = 3;

/// Accepts and opens TLS connections, with the certificates that were read last.
pub struct Tls {
    settings: Settings,
    /// The URIs of which clients and servers must have one. `None`: they need none.
    uris: Option<AllowedUris>,
    loaded: ArcSwap<Loaded>,
    last_read: Mutex<LastRead>,
}

/// Everything made from one state of the files.
struct Loaded {
    /// `None`: there is no certificate, so no connections can be accepted.
    server: Option<Server>,
    connector: TlsConnector,
    verifier: Arc<Verifier>,
    own_certificates: Vec<CertificateWithLifetime>,
    ca_certificates: Vec<CertificateWithLifetime>,
    own_uri_error: Option<UriError>,
}

/// The result of the last read. It is stored so that a broken file is reported once.
type LastRead = Result<Files, String>;

/// Result of [`Tls::refresh`].
#[derive(Debug)]
pub enum Refreshed {
    /// The files are as they were.
    Unchanged,
    /// New connections use what the files hold now.
    Replaced,
    /// The files have changed and cannot be used. What was read before stays in use.
    Failed(TlsError),
}

impl Tls {
    /// Reads the files. This blocks.
    pub fn load(settings: Settings) -> Result<Tls, TlsError> {
        Tls::load_with_uris(settings, None)
    }

    /// Like [`Tls::load`]. With `uris`, clients and servers must have one of these URIs, and the host name of a server does not
    /// matter.
    pub fn load_with_uris(settings: Settings, uris: Option<AllowedUris>) -> Result<Tls, TlsError> {
        let (files, loaded) = read(&settings, uris.as_ref());
        let loaded = ArcSwap::from_pointee(loaded?);
        let last_read = Mutex::new(files.ok_or_else(String::new));
        Ok(Tls { settings, uris, loaded, last_read })
    }

    /// Reads the files again. This blocks.
    pub fn refresh(&self) -> Refreshed {
        let mut last_read = self.last_read.lock();
        let found = match Files::read(&self.settings) {
            Ok(files) => Ok(files),
            Err(error) => Err(error.to_string()),
        };
        if found == *last_read {
            return Refreshed::Unchanged;
        }
        let (files, loaded) = read(&self.settings, self.uris.as_ref());
        match loaded {
            Ok(loaded) => {
                *last_read = files.map_or(found, Ok);
                loaded.verifier.trusted.inherit_use(&self.loaded.load().verifier.trusted);
                self.loaded.store(Arc::new(loaded));
                Refreshed::Replaced
            }
            Err(error) => {
                *last_read = files.ok_or_else(|| error.to_string());
                Refreshed::Failed(error)
            }
        }
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// True if the other side is identified by the URI in its certificate, and not by its address.
    pub fn admits_by_uri(&self) -> bool {
        self.uris.is_some()
    }

    /// The reason why another port with the same allowed URIs would refuse this one.
    pub fn own_uri_error(&self) -> Option<UriError> {
        self.loaded.load().own_uri_error.clone()
    }

    /// The loaded certificates: the own ones, and those of the trusted CAs if a file names them.
    pub fn certificates(&self) -> Vec<Certificate> {
        let loaded = self.loaded.load();
        let all = loaded.own_certificates.iter().chain(&loaded.ca_certificates);
        all.map(|it| it.certificate.clone()).collect()
    }

    /// Like [`Tls::certificates`], without the CAs that neither an own chain nor a handshake has needed. The CA that
    /// expires last always counts.
    pub fn certificates_in_use(&self) -> Vec<Certificate> {
        let own = self.loaded.load().own_certificates.clone();
        own.into_iter().chain(self.cas_in_use()).map(|it| it.certificate).collect()
    }

    /// Like [`Tls::certificates_in_use`], without the short-lived certificates whose automatic renewal is not overdue. The
    /// expiry of the rest needs an operator's attention.
    pub fn certificates_to_renew(&self, now: SystemTime) -> Vec<Certificate> {
        // An issuer that rotates its CA every day leaves the old one in the bundle until after it has expired.
        let mut cas = self.cas_in_use();
        let last_end = cas.iter().map(|ca| ca.certificate.not_after).max();
        cas.retain(|ca| !ca.is_short_lived() || Some(ca.certificate.not_after) == last_end);

        let own = self.loaded.load().own_certificates.clone();
        let needs_operator =
            |it: &CertificateWithLifetime| !it.is_short_lived() || it.is_overdue(now);
        own.into_iter().chain(cas).filter(needs_operator).map(|it| it.certificate).collect()
    }

    fn cas_in_use(&self) -> Vec<CertificateWithLifetime> {
        let Some(file) = &self.settings.trusted_ca else { return Vec::new() };
        let loaded = self.loaded.load();
        let used = loaded.verifier.trusted.in_use();
        used.iter().filter_map(|ca| CertificateWithLifetime::parse(&ca.der, file)).collect()
    }

    /// Performs the handshake of a server. The caller limits the time.
    pub async fn accept<S>(&self, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.accept_with_clock(stream, UnixTime::now).await
    }

    /// Performs the handshake of a server. `now` is the clock for the check of a resumed session.
    pub(crate) async fn accept_with_clock<S>(
        &self,
        stream: S,
        now: fn() -> UnixTime,
    ) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let loaded = self.loaded.load_full();
        let server = loaded.server.as_ref();
        let server =
            server.ok_or_else(|| io::Error::other("no certificate is set for this port"))?;
        let stream = server.accept(stream).await?;
        let (_, connection) = stream.get_ref();
        // A resumed session skips the check of the client's chain, of which any certificate may have expired since.
        if connection.handshake_kind() == Some(HandshakeKind::Resumed)
            && let Some([leaf, intermediates @ ..]) = connection.peer_certificates()
        {
            let verified = loaded.verifier.verify_client_cert(leaf, intermediates, now());
            verified.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        }
        Ok(TlsStream::Server(stream))
    }

    /// Performs the handshake of a client with the server at `host`, a host name or an IP address. The caller limits
    /// the time.
    ///
    /// With TLS 1.3 the server checks the client's certificate only after that. Its refusal is an error of the first read,
    /// for [`Refusal::of`](crate::Refusal::of) as well.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = self.settings.server_name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let connector = self.loaded.load().connector.clone();
        let connected = connector.connect(name, stream).await;
        connected.map(TlsStream::Client).map_err(of_server)
    }
}

/// Reads the files until they fit together, or until they stay as they are. Returns what was read last as well.
fn read(
    settings: &Settings,
    uris: Option<&AllowedUris>,
) -> (Option<Files>, Result<Loaded, TlsError>) {
    let mut before = None;
    for _ in 1..READS_MAX {
        let files = match Files::read(settings) {
            Ok(files) => files,
            Err(error) => return (None, Err(error)),
        };
        let loaded = Loaded::new(settings, uris, &files);
        if loaded.is_ok() || before.as_ref() == Some(&files) {
            return (Some(files), loaded);
        }
        before = Some(files);
    }
    match Files::read(settings) {
        Ok(files) => {
            let loaded = Loaded::new(settings, uris, &files);
            (Some(files), loaded)
        }
        Err(error) => (None, Err(error)),
    }
}

impl Loaded {
    fn new(
        settings: &Settings,
        uris: Option<&AllowedUris>,
        files: &Files,
    ) -> Result<Loaded, TlsError> {
        let provider = settings.protocol.provider();
        let trusted = match &files.trusted_ca {
            Some(file) => file.certificates()?,
            None => system_cas(settings)?,
        };
        let revoked = files.revoked.as_ref().map(Revoked::read).transpose()?.unwrap_or_default();
        let certificate = files.certificate.as_ref();
        let own = certificate.map(|pair| certified_key(pair, &provider)).transpose()?;
        let client = files.client_certificate.as_ref();
        let client = client.map(|pair| certified_key(pair, &provider)).transpose()?;
        let client = client.or_else(|| own.clone());
        let pairs = [certificate, files.client_certificate.as_ref()].into_iter().flatten();
        let listed = pairs.map(|pair| facts(&pair.certificate));
        let own_certificates = listed.collect::<Result<Vec<_>, _>>()?.concat();
        let ca_certificates = files.trusted_ca.as_ref().map(facts).transpose()?.unwrap_or_default();
        let verifier = Arc::new(Verifier::new(
            &trusted,
            revoked,
            settings.allowed.clone(),
            uris.cloned(),
            settings.skip_verification,
            &provider,
        ));
        own.iter().chain(&client).for_each(|key| verifier.record_own_chain(&key.cert));
        let mut leaves =
            own.iter().chain(&client).filter_map(|key| X509::parse(key.cert.first()?).ok());
        let own_uri_error = leaves.find_map(|leaf| uris?.check(&leaf).err());
        let server = own.map(|own| Server::new(settings, own, &verifier)).transpose()?;
        let connector = client_config(settings, &provider, client, verifier.clone())?;
        let connector = TlsConnector::from(Arc::new(connector));
        Ok(Loaded { server, connector, verifier, own_certificates, ca_certificates, own_uri_error })
    }
}

fn client_config(
    settings: &Settings,
    provider: &Arc<CryptoProvider>,
    own: Option<Arc<CertifiedKey>>,
    verifier: Arc<Verifier>,
) -> Result<ClientConfig, TlsError> {
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(settings.protocol.versions())?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match own {
        Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = settings.protocol_names();
    Ok(config)
}

/// The CAs that the system trusts. A port that asks nobody for a certificate does without them.
fn system_cas(settings: &Settings) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let is_client = settings.certificate.is_none();
    if is_client && settings.skip_verification {
        return Ok(Vec::new());
    }
    let found = rustls_native_certs::load_native_certs().certs;
    if found.is_empty() && (is_client || settings.client_auth) {
        return Err(TlsError::NoSystemRoots);
    }
    Ok(found)
}

/// Reads a certificate with its key, and checks that they belong together.
fn certified_key(
    pair: &KeyPairFiles,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = pair.certificate.certificates()?;
    let path = &pair.key.path;
    let certified = chain.first().and_then(|leaf| PublicKey::parse(&public_key(leaf)?));
    let key = provider.key_provider.load_private_key(pair.key.key()?).map_err(|error| {
        // The library does not say why it refuses a key.
        let unsupported = certified.as_ref().and_then(PublicKey::unsupported);
        let reason = unsupported.map(|key| format!("its certificate has {key}"));
        TlsError::BadKey { path: path.clone(), reason: reason.unwrap_or_else(|| error.to_string()) }
    })?;
    let own = key.public_key().and_then(|key| PublicKey::parse(&key));
    if own.zip(certified).is_none_or(|(own, certified)| own.bytes != certified.bytes) {
        let certificate = pair.certificate.path.clone();
        return Err(TlsError::OtherKey { certificate, key: path.clone() });
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// The fields of the certificates in a file.
fn facts(file: &File) -> Result<Vec<CertificateWithLifetime>, TlsError> {
    let certificates = file.certificates()?;
    let parsed = certificates.iter().zip(1..).map(|(certificate, number)| {
        CertificateWithLifetime::parse(certificate, &file.path)
            .ok_or_else(|| TlsError::BadCertificate { path: file.path.clone(), number })
    });
    parsed.collect()
}
