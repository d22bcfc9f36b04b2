//! The credentials of a client, the user that they name, and the reasons why they are refused.

use std::mem::discriminant;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};
use kvorum_auth::{AuthState, Claim, User};
use kvorum_proto::errors::EtcdError;
use kvorum_tls::{SubjectNames, UriError};

use super::Name;
use super::external::TokenFault;
use crate::net::caller::Caller;
use crate::telemetry::printable;

const TOKEN: HeaderName = HeaderName::from_static("token");
/// The headers of a request that carries a password. gRPC encodes such values in base64, with or without padding.
const USER: HeaderName = HeaderName::from_static("kvorum-user-bin");
const PASSWORD: HeaderName = HeaderName::from_static("kvorum-password-bin");
/// A proxy that turns JSON into gRPC sends this header. The certificate is the proxy's then, and not the client's.
const GATEWAY: HeaderName = HeaderName::from_static("grpcgateway-accept");
/// The prefix of a token in the header `authorization`.
const BEARER: &[u8] = b"Bearer ";

/// The proof of its sender that a request carries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    token: Option<HeaderValue>,
    certificate: Option<Arc<SubjectNames>>,
}

impl Credentials {
    pub(crate) fn of(headers: &HeaderMap, caller: &Caller) -> Credentials {
        let token = headers.get(TOKEN).or_else(|| headers.get(AUTHORIZATION)).cloned();
        let is_direct = !headers.contains_key(GATEWAY);
        let certificate = caller.certificate.clone().filter(|_| is_direct);
        Credentials { token, certificate }
    }

    /// The token, without a prefix.
    pub(crate) fn token(&self) -> Option<&[u8]> {
        let token = self.token.as_ref()?.as_bytes();
        match token.split_at_checked(BEARER.len()) {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case(BEARER) => Some(rest),
            _ => Some(token),
        }
    }

    pub(super) fn certificate(&self) -> Option<&SubjectNames> {
        self.certificate.as_deref()
    }
}

/// A password that a client has sent, with the name of its user.
pub(crate) struct Password {
    pub(crate) user: String,
    pub(crate) secret: String,
}

impl Password {
    pub(crate) fn of(headers: &HeaderMap) -> Option<Password> {
        let text = |name: HeaderName| {
            let encoded = headers.get(name)?.to_str().ok()?.trim_end_matches('=');
            String::from_utf8(BASE64_STANDARD_NO_PAD.decode(encoded).ok()?).ok()
        };
        Some(Password { user: text(USER)?, secret: text(PASSWORD)? })
    }
}

/// The user that a client has proved to be.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(super) name: Name,
    pub(super) proof: Proof,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Proof {
    /// A token for the user as it was added, or got its password, at this auth revision.
    Token { since: u64 },
    /// A JWT made at this auth revision. Unless another program has signed it, it has the [`account_id`] of its user.
    Jwt { revision: u64, account: Option<u32> },
    /// Such a JWT, for a call that it has been accepted for.
    AdmittedJwt { revision: u64, account: Option<u32> },
    /// The common name of a certificate. As in etcd, the user need not exist.
    Certificate,
    /// The URI of a certificate.
    Uri,
    /// A JWT of another issuer.
    ExternalJwt,
}

impl Identity {
    pub(crate) fn of_certificate(name: Name) -> Identity {
        Identity { name, proof: Proof::Certificate }
    }

    pub(crate) fn name(&self) -> &Name {
        &self.name
    }

    /// Returns an error if the proof has ended. This is the only check of a proof, whatever access the request needs.
    pub(crate) fn check(&self, auth_state: &AuthState) -> Result<(), Refusal> {
        let user = || auth_state.user(&self.name);
        match self.proof {
            Proof::Token { since } if user().is_none_or(|user| user.since() != since) => {
                Err(Refusal::OwnToken)
            }
            Proof::Jwt { revision, .. } if revision < auth_state.revision() => Err(Refusal::OldJwt),
            Proof::Jwt { account: Some(id), .. } | Proof::AdmittedJwt { account: Some(id), .. }
                if user().and_then(account_id) != Some(id) =>
            {
                Err(Refusal::OwnToken)
            }
            Proof::AdmittedJwt { revision, .. } => {
                let claim = Claim { user: &self.name, revision };
                auth_state.check_account(claim).map_err(|_| Refusal::OwnToken)
            }
            // Every workload of the issuer has such an identity. One without a user must not even grant leases.
            Proof::Uri if user().is_none() => Err(Refusal::UnknownUriUser(self.name.clone())),
            Proof::ExternalJwt if user().is_none() => {
                Err(Refusal::UnknownTokenUser(self.name.clone()))
            }
            Proof::Token { .. }
            | Proof::Jwt { .. }
            | Proof::Certificate
            | Proof::Uri
            | Proof::ExternalJwt => Ok(()),
        }
    }

    /// The user of a call that has been admitted. A new password or the end of the account ends the call. Other changes do not,
    /// although they end a JWT for new calls.
    pub(super) fn admitted(self) -> Identity {
        match self.proof {
            Proof::Jwt { revision, account } => {
                Identity { proof: Proof::AdmittedJwt { revision, account }, ..self }
            }
            _ => self,
        }
    }

    /// The user, for a check under this auth state.
    pub(crate) fn claim(&self, auth_state: &AuthState) -> Claim<'_> {
        Claim { user: &self.name, revision: auth_state.revision() }
    }
}

/// A number that changes with a user's password, and tells nothing about it. None for a user without a password.
///
/// A restore takes the auth revision back, so the revision alone would keep a JWT valid through a new password after a restore.
pub(super) fn account_id(user: &User) -> Option<u32> {
    let digest = digest(&SHA256, user.password()?.reveal());
    digest.as_ref().first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
}

/// The reason why a token or a certificate is refused. `Display` is for the log and the audit log. The client gets only
/// [`Refusal::for_client`], so that it cannot probe the member's settings and users.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum Refusal {
    /// A token of kvorum's own that was not made here, has expired, or is from before a change that ended it. That is routine:
    /// clients log in again.
    #[error("the token is not valid")]
    OwnToken,
    /// A JWT of kvorum's own from before the last change of users, roles or permissions. That is routine too.
    #[error("users, roles or permissions have changed since the token was made")]
    OldJwt,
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
            Refusal::OwnToken
            | Refusal::OldJwt
            | Refusal::UnknownTokenUser(_)
            | Refusal::UnknownUriUser(_) => self.to_string(),
        }
    }

    /// The error that the client gets.
    pub(crate) fn for_client(&self) -> EtcdError {
        match self {
            Refusal::OwnToken | Refusal::ExternalToken(_) | Refusal::UnknownTokenUser(_) => {
                EtcdError::InvalidAuthToken
            }
            Refusal::OldJwt => EtcdError::AuthOldRevision,
            Refusal::Uri(_) | Refusal::UnknownUriUser(_) => EtcdError::UserEmpty,
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_auth::{Change, Secret};

    use super::*;

    fn credentials_of(headers: &[(&'static str, &'static str)]) -> (Option<String>, Option<Name>) {
        let names = SubjectNames { common_name: Some("ada".into()), uri: Err(UriError::Missing) };
        let caller = Caller { certificate: Some(Arc::new(names)), ..Caller::default() };
        let headers = headers
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect();
        let credentials = Credentials::of(&headers, &caller);
        let token = credentials.token().map(|token| String::from_utf8(token.to_vec()).unwrap());
        (token, credentials.certificate().and_then(|names| names.common_name.clone()))
    }

    #[test]
    fn tokens_are_found_where_etcds_clients_put_them() {
        let token = |text: &str| Some(text.to_owned());
        assert_eq!(credentials_of(&[]).0, None);
        assert_eq!(credentials_of(&[("token", "a.1")]).0, token("a.1"));
        assert_eq!(credentials_of(&[("authorization", "a.1")]).0, token("a.1"));
        assert_eq!(credentials_of(&[("authorization", "Bearer a.1")]).0, token("a.1"));
        assert_eq!(credentials_of(&[("authorization", "bearer a.1")]).0, token("a.1"));
        assert_eq!(credentials_of(&[("authorization", "b"), ("token", "a")]).0, token("a"));
    }

    /// The token is from the cluster before a restore, whose auth revision was higher.
    #[test]
    fn a_jwt_from_a_later_auth_revision_ends_with_its_password() {
        let mut auth_state = AuthState::default();
        let add = Change::AddUser { name: "ada".into(), password: Some(Secret::new("old hash")) };
        auth_state.apply(add).unwrap();
        let account = auth_state.user("ada").and_then(account_id);
        let ada = Identity { name: "ada".into(), proof: Proof::Jwt { revision: 100, account } };
        assert_eq!(ada.check(&auth_state), Ok(()));
        let change =
            Change::ChangePassword { name: "ada".into(), password: Secret::new("new hash") };
        auth_state.apply(change).unwrap();
        assert_eq!(ada.check(&auth_state), Err(Refusal::OwnToken));
        assert_eq!(ada.admitted().check(&auth_state), Err(Refusal::OwnToken));
    }

    /// Regression test for CVE-2018-16886: a proxy's certificate gave its clients the rights of the proxy.
    #[test]
    fn cve_2018_16886_the_certificate_of_a_gateway_is_not_its_clients() {
        assert_eq!(credentials_of(&[]).1, Some("ada".into()));
        assert_eq!(credentials_of(&[("grpcgateway-accept", "*/*")]).1, None);
    }
}
