//! The URI in a certificate as the identity of a workload, as SPIFFE issues it: `spiffe://example.org/ns/shop/sa/cart`.
//!
//! A certificate identifies one workload, so it must have exactly one URI. URIs are compared as text. That is safe only if a
//! workload has a single spelling, so a URI must be in the normal form that SPIFFE prescribes. For example,
//! `spiffe://example.org/kvorum/../web` begins with the prefix `spiffe://example.org/kvorum/`, and is refused.

use std::sync::Arc;

use crate::x509::X509;

const EXCERPT_CHARS_MAX: usize = 256;

/// The reason why a certificate identifies no workload, or not an allowed one.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum UriError {
    /// The certificate has no URI.
    #[error("its certificate has no URI")]
    Missing,
    /// The certificate has this many URIs.
    #[error("its certificate has {0} URIs, and an identity needs exactly one")]
    Several(usize),
    /// The URI is not in normal form.
    #[error("the URI {0:?} of its certificate is not of the form scheme://domain/path")]
    Malformed(String),
    /// The URI is not among the [`AllowedUris`].
    #[error("the URI {0:?} of its certificate is not in --peer-cert-allowed-uri")]
    NotAllowed(String),
}

/// The names in a certificate that can identify a user.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SubjectNames {
    /// The common name of the subject.
    pub common_name: Option<Arc<str>>,
    /// The one URI among the alternative names.
    pub uri: Result<Arc<str>, UriError>,
}

impl SubjectNames {
    /// Reads a certificate in DER. `None` if it is malformed.
    pub fn of(der: &[u8]) -> Option<SubjectNames> {
        let certificate = X509::parse(der).ok()?;
        let uri = only_uri(&certificate).map(Arc::from);
        Some(SubjectNames { common_name: certificate.common_name.map(Arc::from), uri })
    }
}

/// The URIs of the peers that are admitted: exact ones, and prefixes of paths, which end in a slash.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct AllowedUris(Vec<String>);

impl AllowedUris {
    /// Checks the entries. The error is the first one that is neither a URI with a path, nor such a URI followed by a slash. So a
    /// whole trust domain, as in `spiffe://example.org/`, cannot be admitted.
    pub fn new(entries: &[String]) -> Result<AllowedUris, &str> {
        match entries.iter().find(|entry| !is_normal(entry.strip_suffix('/').unwrap_or(entry))) {
            Some(invalid) => Err(invalid),
            None => Ok(AllowedUris(entries.to_vec())),
        }
    }

    pub(crate) fn check(&self, certificate: &X509) -> Result<(), UriError> {
        let uri = only_uri(certificate)?;
        let admits =
            |entry: &String| entry == uri || (entry.ends_with('/') && uri.starts_with(entry));
        if self.0.iter().any(admits) { Ok(()) } else { Err(UriError::NotAllowed(excerpt(uri))) }
    }
}

fn only_uri(certificate: &X509) -> Result<&str, UriError> {
    match certificate.extensions.alt_names.uris.as_slice() {
        [] => Err(UriError::Missing),
        [uri] if is_normal(uri) => Ok(uri),
        [uri] => Err(UriError::Malformed(excerpt(uri))),
        several => Err(UriError::Several(several.len())),
    }
}

/// The beginning of a URI, for a log.
fn excerpt(uri: &str) -> String {
    uri.chars().take(EXCERPT_CHARS_MAX).collect()
}

/// True for `scheme://domain/path` without user information, query, fragment, escapes, and empty or relative segments.
fn is_normal(uri: &str) -> bool {
    let Some((scheme, rest)) = uri.split_once("://") else { return false };
    let Some((domain, path)) = rest.split_once('/') else { return false };
    let is_plain = |part: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~:+".contains(c);
        !matches!(part, "" | "." | "..") && part.chars().all(is_allowed)
    };
    is_plain(scheme) && is_plain(domain) && path.split('/').all(is_plain)
}
