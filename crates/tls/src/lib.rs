//! Internal to kvorum: TLS of a port and of a client, with certificates from PEM files, a policy for accepting peers, and
//! reloading of the files while it runs.
//!
//! This crate must never open a socket or decide when a handshake has taken too long: it is given a connected stream.
//!
//! [`Tls`] is made from [`Settings`], which name the files. It accepts and opens TLS connections with what the files
//! held when they were last read. [`Tls::refresh`] reads them again:
//!
//! | the files | result |
//! |---|---|
//! | are the same | nothing |
//! | hold other certificates, keys or lists | new connections use them; open ones are left alone |
//! | cannot be read, or do not fit together | what was read before stays in use, and the reason is returned once |
//!
//! Certificates are parsed (`x509`) and verified (`chain`) by the rules of Go's library, because etcd's users have
//! certificates that stricter libraries refuse. Signatures are checked by AWS-LC.
//!
//! ```
//! # fn example() -> Result<(), kvorum_tls::TlsError> {
//! use kvorum_tls::{KeyPair, Settings, Tls};
//!
//! let settings = Settings {
//!     certificate: Some(KeyPair::new("server.pem", "server-key.pem")),
//!     trusted_ca: Some("ca.pem".into()),
//!     ..Settings::default()
//! };
//! let tls = Tls::load(settings)?;
//! # Ok(())
//! # }
//! ```
//!
//! The Cargo feature `server`, on by default, adds what only a server needs: issuing certificates (`Ca`,
//! `self_signed`), and checking a peer's certificate against its address (`check_address`, `HostNames`).

#[cfg(feature = "server")]
mod address;
mod certificate;
mod chain;
mod context;
mod der;
mod files;
#[cfg(feature = "server")]
mod issue;
mod opening;
mod protocol;
mod refusal;
mod revocation;
mod server;
mod settings;
mod uri;
mod verifier;
mod x509;

#[cfg(feature = "server")]
pub use address::{HostNames, check_address};
pub use certificate::{Certificate, common_name, public_key};
pub use context::{Refreshed, Tls};
pub use files::TlsError;
#[cfg(feature = "server")]
pub use issue::{Ca, Issued, Purpose, self_signed};
pub use protocol::{Protocol, ProtocolError, Version, is_fips};
pub use refusal::{Refusal, is_tls};
pub use settings::{Allowed, KeyPair, Settings};
pub use uri::{AllowedUris, SubjectNames, UriError};

/// A certificate in DER.
pub use rustls::pki_types::CertificateDer;
/// An accepted or opened TLS connection.
pub use tokio_rustls::TlsStream;

#[cfg(all(test, feature = "server"))]
mod tests;
