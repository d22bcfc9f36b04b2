//! Errors of files that hold certificates, keys or revocation lists.

use std::io;
use std::path::PathBuf;

/// Error of reading certificates, keys or lists. Every one names its file.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file could not be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file could not be written.
    #[error("cannot write {path}: {source}")]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file without a certificate.
    #[error("{path} holds no certificate in PEM")]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
    /// A certificate that does not parse.
    #[error("certificate {number} of {path} is damaged")]
    BadCertificate {
        /// The file.
        path: PathBuf,
        /// Its place in the file, from 1.
        number: usize,
    },
    /// A file without a private key.
    #[error(
        "{path} holds no private key in PEM: PKCS#8, PKCS#1 and SEC1 are known, without a password"
    )]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// A private key of an unknown kind, or a damaged one.
    #[error(
        "the private key in {path} cannot be used ({reason}): RSA with 2048 to 8192 bits, ECDSA with P-256, P-384 or \
         P-521, and Ed25519 are known"
    )]
    BadKey {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
    /// A certificate for another key.
    #[error("the private key in {key} does not belong to the certificate in {certificate}")]
    OtherKey {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// A file that is no revocation list.
    #[error("{path} holds no certificate revocation list in PEM or DER")]
    BadRevocationList {
        /// The file.
        path: PathBuf,
    },
    /// The system has no trusted CAs.
    #[error("no trusted CA file is set, and the system has no trusted certificates")]
    NoSystemRoots,
    /// The library refused the combination of settings.
    #[error("cannot set up TLS: {0}")]
    Library(#[from] rustls::Error),
    /// A certificate could not be made.
    #[error("cannot make a certificate: {0}")]
    Issue(String),
}
