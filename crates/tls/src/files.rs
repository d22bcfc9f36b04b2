//! Reads the certificates, keys and revocation lists that the settings name, and defines the errors about these files.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::settings::{KeyPair, Settings};

/// One file, as it was read.
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct File {
    pub(crate) path: PathBuf,
    bytes: Vec<u8>,
}

/// The files of a certificate and its key.
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct KeyPairFiles {
    pub(crate) certificate: File,
    pub(crate) key: File,
}

/// All files of some settings, read one after the other.
#[derive(Clone, Eq, PartialEq)]
pub(crate) struct Files {
    pub(crate) certificate: Option<KeyPairFiles>,
    pub(crate) client_certificate: Option<KeyPairFiles>,
    pub(crate) trusted_ca: Option<File>,
    pub(crate) revoked: Option<File>,
}

impl Files {
    pub(crate) fn read(settings: &Settings) -> Result<Files, TlsError> {
        let pair = |pair: &KeyPair| -> Result<KeyPairFiles, TlsError> {
            Ok(KeyPairFiles {
                certificate: File::read(&pair.certificate)?,
                key: File::read(&pair.key)?,
            })
        };
        let file = |path: &PathBuf| File::read(path);
        Ok(Files {
            certificate: settings.certificate.as_ref().map(pair).transpose()?,
            client_certificate: settings.client_certificate.as_ref().map(pair).transpose()?,
            trusted_ca: settings.trusted_ca.as_ref().map(file).transpose()?,
            revoked: settings.revoked.as_ref().map(file).transpose()?,
        })
    }
}

impl File {
    fn read(path: &Path) -> Result<File, TlsError> {
        let failed = |source| TlsError::Read { path: path.to_owned(), source };
        Ok(File { path: path.to_owned(), bytes: fs::read(path).map_err(failed)? })
    }

    /// The certificates, at least one.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let found = CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>();
        match found {
            Ok(found) if !found.is_empty() => Ok(found),
            _ => Err(TlsError::NoCertificate { path: self.path.clone() }),
        }
    }

    /// The first private key. As in Go, its content decides its format, because some tools write the wrong label.
    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        // The library skips blocks whose label it does not know.
        let lines = self.bytes.split(|byte| *byte == b'\n').map(|line| -> &[u8] {
            match line.trim_ascii_end().strip_suffix(b" PRIVATE KEY-----") {
                Some(start) if start.starts_with(b"-----BEGIN") => b"-----BEGIN PRIVATE KEY-----",
                Some(start) if start.starts_with(b"-----END") => b"-----END PRIVATE KEY-----",
                _ => line,
            }
        });
        let relabelled = lines.collect::<Vec<_>>().join(&b'\n');
        let block = PrivateKeyDer::from_pem_slice(&relabelled).ok();
        let key = block.and_then(|block| PrivateKeyDer::try_from(block.secret_der().to_vec()).ok());
        key.ok_or_else(|| TlsError::NoKey { path: self.path.clone() })
    }

    /// The revocation lists, at least one. A file that is no PEM is taken for DER, which etcd reads.
    pub(crate) fn revocation_lists(&self) -> Result<Vec<Vec<u8>>, TlsError> {
        let lists = CertificateRevocationListDer::pem_slice_iter(&self.bytes);
        let lists = lists.collect::<Result<Vec<_>, _>>();
        let lists = lists.map_err(|_| TlsError::BadRevocationList { path: self.path.clone() })?;
        if lists.is_empty() {
            return Ok(vec![self.bytes.clone()]);
        }
        Ok(lists.iter().map(|list| list.as_ref().to_vec()).collect())
    }
}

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
    #[error("certificate {number} of {path} is malformed")]
    BadCertificate {
        /// The file.
        path: PathBuf,
        /// Its position in the file, from 1.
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
    /// A private key of an unknown kind, or a corrupt one.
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
