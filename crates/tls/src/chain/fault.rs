//! Reasons to refuse a chain.

use std::fmt;
use std::sync::Arc;

use rustls::{CertificateError, OtherError};
use x509_parser::der_parser::Oid;

use super::{CHAIN_LENGTH_MAX, COMPARISONS_MAX, ISSUERS_TRIED_MAX};
use crate::x509::{Malformed, X509};

/// Maximum number of characters of a name in a message. Names come from strangers.
const NAME_CHARS_MAX: usize = 100;

/// A problem, and the certificate that has it.
#[derive(Debug)]
pub(crate) struct Fault {
    /// The common name of a CA. `None`: the leaf has the problem, or the chain as a whole.
    ca: Option<String>,
    problem: Problem,
}

/// A rule that a certificate breaks. The text continues a sentence that begins with the certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error("is not signed by a trusted CA")]
    UnknownIssuer,
    #[error("is malformed: {0}")]
    Malformed(Malformed),
    #[error("is sent with a malformed certificate: {0}")]
    MalformedIntermediate(Malformed),
    #[error("names an issuer whose trusted certificate is malformed: {0}")]
    MalformedTrusted(Malformed),
    #[error("has expired")]
    Expired,
    #[error("is not valid yet")]
    NotValidYet,
    #[error("has {0}")]
    Key(String),
    #[error("is signed with a weak or unsupported algorithm ({})", dotted(.0))]
    SignatureAlgorithm(Vec<u8>),
    #[error("has a critical extension that is not supported ({})", dotted(.0))]
    CriticalExtension(Vec<u8>),
    #[error("is for another usage: its extended key usage lacks {0}")]
    Usage(&'static str),
    #[error("may not sign certificates: it lacks CA:TRUE")]
    NotCa,
    #[error("may not sign certificates: its key usage lacks keyCertSign")]
    NoSigningUsage,
    #[error("allows {0} intermediate CAs below it, and there are more")]
    PathLength(usize),
    #[error("has name constraints that do not allow {:?}", cut(.0))]
    NameNotAllowed(String),
    #[error("has name constraints, and {:?} cannot be compared with them", cut(.0))]
    NameNotComparable(String),
    #[error("has no policy that the policy constraints of its chain allow")]
    Policy,
    #[error("has a chain of more than {CHAIN_LENGTH_MAX} certificates")]
    TooLong,
    #[error("has more than {ISSUERS_TRIED_MAX} possible issuers in its chain")]
    TooManyIssuers,
    #[error("needs more than {COMPARISONS_MAX} comparisons with name constraints")]
    TooManyComparisons,
}

impl Problem {
    /// Blames the certificate at `depth` in a chain. The leaf is at 0.
    pub(super) fn at(self, depth: usize, certificate: &X509) -> Fault {
        let name = || cut(certificate.common_name.as_deref().unwrap_or_default());
        Fault { ca: (depth > 0).then(name), problem: self }
    }
}

impl From<Problem> for Fault {
    fn from(problem: Problem) -> Fault {
        Fault { ca: None, problem }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ca {
            Some(name) => write!(f, "the issuer {name:?} in its chain {}", self.problem),
            None => write!(f, "its certificate {}", self.problem),
        }
    }
}

impl std::error::Error for Fault {}

/// The library's own errors are used where they fit, because they choose the alert that the other side gets.
impl From<Fault> for rustls::Error {
    fn from(fault: Fault) -> rustls::Error {
        rustls::Error::InvalidCertificate(match (&fault.ca, &fault.problem) {
            (None, Problem::UnknownIssuer) => CertificateError::UnknownIssuer,
            (None, Problem::Expired) => CertificateError::Expired,
            (None, Problem::NotValidYet) => CertificateError::NotValidYet,
            (None, Problem::Usage(_)) => CertificateError::InvalidPurpose,
            _ => CertificateError::Other(OtherError(Arc::new(fault))),
        })
    }
}

fn cut(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
}

fn dotted(oid: &[u8]) -> String {
    cut(&Oid::new(oid.into()).to_id_string())
}
