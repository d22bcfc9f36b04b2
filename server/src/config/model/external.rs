//! Settings for identities that are issued elsewhere: the URIs of SPIFFE certificates, and the JWTs of another issuer.

use std::path::PathBuf;

use kvorum_tls::{Allowed, AllowedUris};

use super::security::{Security, list};
use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::Settings;

/// The claim that names the user, unless a flag chooses another one.
const DEFAULT_CLAIM: &str = "sub";

/// The flags that external JWTs need, and that have no default.
const JWT_FLAGS: [&str; 4] = [
    "external-jwks-file",
    "external-jwt-issuer",
    "external-jwt-audience",
    "external-jwt-user-prefix",
];

/// Identities that are issued elsewhere. Such an identity is only the name of a user: permissions stay in kvorum's users and roles.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ExternalIdentities {
    /// Takes the user's name from the one URI of a client's certificate, and ignores the common name.
    pub user_from_uri: bool,
    /// The URIs of the members' certificates. An entry that ends in a slash is a prefix. Empty: peers are admitted by address.
    pub peer_uris: Vec<String>,
    /// `None`: only kvorum's own tokens are accepted.
    pub jwt: Option<ExternalJwt>,
}

/// Another issuer of JSON web tokens, such as a Kubernetes API server.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ExternalJwt {
    /// The issuer's public keys, as a JSON web key set. The file is read again every second.
    pub jwks_file: PathBuf,
    /// The value that the claim `iss` must have.
    pub issuer: String,
    /// The value that the claim `aud` must contain.
    pub audience: String,
    /// The claim that names the user.
    pub claim: String,
    /// The text before that claim's value in the user's name. It must not be empty.
    pub user_prefix: String,
}

impl ExternalJwt {
    /// Accepts the tokens of `issuer` for `audience`. The name of a token's user is `user_prefix` followed by the claim `sub`.
    pub fn new(
        jwks_file: impl Into<PathBuf>,
        issuer: impl Into<String>,
        audience: impl Into<String>,
        user_prefix: impl Into<String>,
    ) -> ExternalJwt {
        ExternalJwt {
            jwks_file: jwks_file.into(),
            issuer: issuer.into(),
            audience: audience.into(),
            claim: DEFAULT_CLAIM.to_owned(),
            user_prefix: user_prefix.into(),
        }
    }

    fn check(&self) -> Result<(), ConfigError> {
        let missing = if self.jwks_file.as_os_str().is_empty() {
            "external JWTs need --external-jwks-file, a file with the public keys of their issuer"
        } else if self.issuer.is_empty() {
            "external JWTs need --external-jwt-issuer, the value of their claim iss"
        } else if self.audience.is_empty() {
            "external JWTs need --external-jwt-audience, so that tokens for other services are refused"
        } else if self.claim.is_empty() {
            "external JWTs need --external-jwt-claim, the claim that names the user"
        } else if self.user_prefix.is_empty() {
            "external JWTs need --external-jwt-user-prefix, such as k8s-, so that their issuer cannot name your other users"
        } else {
            return Ok(());
        };
        Err(ConfigError::Usage(missing))
    }
}

pub(crate) fn read(settings: &Settings) -> Result<ExternalIdentities, ConfigError> {
    let text = |flag| settings.text(flag).unwrap_or_default();
    let jwt = ExternalJwt {
        jwks_file: text("external-jwks-file").into(),
        issuer: text("external-jwt-issuer").to_owned(),
        audience: text("external-jwt-audience").to_owned(),
        claim: settings.text("external-jwt-claim").unwrap_or(DEFAULT_CLAIM).to_owned(),
        user_prefix: text("external-jwt-user-prefix").to_owned(),
    };
    // One of the flags is enough, so that `check` names the missing ones.
    let is_jwt_set =
        JWT_FLAGS.iter().any(|flag| settings.text(flag).is_some()) || jwt.claim != DEFAULT_CLAIM;
    Ok(ExternalIdentities {
        user_from_uri: settings.switch("client-cert-uri-user")?,
        peer_uris: list(settings, "peer-cert-allowed-uri"),
        jwt: is_jwt_set.then_some(jwt),
    })
}

impl ExternalIdentities {
    /// Refuses incomplete settings, and those that would check less than they seem to.
    pub(crate) fn check(&self, security: &Security) -> Result<(), ConfigError> {
        if let Some(jwt) = &self.jwt {
            jwt.check()?;
        }
        let clients = security.clients.tls.as_ref();
        if self.user_from_uri
            && !clients.is_some_and(|tls| tls.client_auth && tls.trusted_ca.is_some())
        {
            return Err(ConfigError::Usage(
                "--client-cert-uri-user needs --client-cert-auth and --trusted-ca-file",
            ));
        }
        if self.allowed_peer_uris()?.is_none() {
            return Ok(());
        }
        let Some(peers) = security.peers.tls.as_ref().filter(|tls| tls.trusted_ca.is_some()) else {
            return Err(ConfigError::Usage("--peer-cert-allowed-uri needs --peer-trusted-ca-file"));
        };
        if security.peers.auto || peers.skip_verification || peers.allowed != Allowed::Any {
            return Err(ConfigError::Usage(
                "--peer-cert-allowed-uri cannot be combined with --peer-auto-tls, --peer-cert-allowed-cn or \
                 --peer-cert-allowed-hostname",
            ));
        }
        Ok(())
    }

    /// `None` if peers are admitted by address.
    pub(crate) fn allowed_peer_uris(&self) -> Result<Option<AllowedUris>, ConfigError> {
        if self.peer_uris.is_empty() {
            return Ok(None);
        }
        AllowedUris::new(&self.peer_uris).map(Some).map_err(|invalid| ConfigError::BadValue {
            source_name: "--peer-cert-allowed-uri".to_owned(),
            value: invalid.to_owned(),
            reason: BadValue::Choice(
                "the forms spiffe://DOMAIN/PATH and, for a prefix, spiffe://DOMAIN/PATH/; a trust domain alone would let every \
                 workload read all data",
            ),
        })
    }

    /// The flags that are set and must be equal on all members, with their values. The path of the JWKS file may differ.
    pub(crate) fn shared_flags(&self) -> Vec<(&'static str, String)> {
        let mut flags = Vec::new();
        if self.user_from_uri {
            flags.push(("client-cert-uri-user", "true".to_owned()));
        }
        if !self.peer_uris.is_empty() {
            let mut uris = self.peer_uris.clone();
            uris.sort();
            uris.dedup();
            flags.push(("peer-cert-allowed-uri", uris.join(",")));
        }
        if let Some(jwt) = &self.jwt {
            flags.push(("external-jwt-issuer", jwt.issuer.clone()));
            flags.push(("external-jwt-audience", jwt.audience.clone()));
            flags.push(("external-jwt-claim", jwt.claim.clone()));
            flags.push(("external-jwt-user-prefix", jwt.user_prefix.clone()));
        }
        flags
    }
}
