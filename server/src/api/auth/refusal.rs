//! The reasons why the credentials of a request name no user.

use std::mem::discriminant;

use kvorum_proto::errors::EtcdError;
use kvorum_tls::UriError;

use super::Name;
use super::external::TokenFault;
use crate::telemetry::printable;

/// The reason why a token or a certificate is refused. `Display` is for the log and the audit log. The client gets only
/// [`Refusal::for_client`], so that it cannot probe the member's settings and users.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum Refusal {
    /// A token of kvorum's own that was not made here, has expired, or is from before a change that ended it. That is routine:
    /// clients log in again.
    #[error("the token is not valid")]
    OwnToken,
    #[error(transparent)]
    ExternalToken(#[from] TokenFault),
    #[error("the token names the user {:?}, who does not exist", printable::cut(.0))]
    UnknownTokenUser(Name),
    #[error("the client is refused because {0}")]
    Uri(#[from] UriError),
    #[error("the certificate names the user {:?}, who does not exist", printable::cut(.0))]
    UnknownUriUser(Name),
}

impl Refusal {
    /// The refusals that share one line of the log in a minute. Text from a token counts only if it is a user that the issuer has
    /// signed for. Otherwise one client could use up the lines with invented issuers, and hide all other refusals.
    pub(super) fn log_cause(&self) -> String {
        match self {
            Refusal::ExternalToken(fault) => format!("token {:?}", discriminant(fault)),
            Refusal::Uri(error) => format!("certificate {:?}", discriminant(error)),
            Refusal::OwnToken | Refusal::UnknownTokenUser(_) | Refusal::UnknownUriUser(_) => {
                self.to_string()
            }
        }
    }

    /// The error that the client gets.
    pub(crate) fn for_client(&self) -> EtcdError {
        match self {
            Refusal::OwnToken | Refusal::ExternalToken(_) | Refusal::UnknownTokenUser(_) => {
                EtcdError::InvalidAuthToken
            }
            Refusal::Uri(_) | Refusal::UnknownUriUser(_) => EtcdError::UserEmpty,
        }
    }
}
