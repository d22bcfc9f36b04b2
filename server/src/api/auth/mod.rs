//! The users that clients prove to be: by a token, a certificate, or name and password. What a user may do stands in the
//! replicated auth state ([`kvorum_auth`]), and `grpc/admission` asks both.
//!
//! ```text
//! Authenticate: name, password --> passwords (a cache, or a thread that hashes) --> tokens: issue
//! any call:     header `token` --> tokens: find --> identity --> the auth state
//!               certificate    ------------------> identity --> the auth state
//! ```
//!
//! | proof | valid |
//! |---|---|
//! | simple token | at every member, until its user gets a new password or is deleted, or it is not used for a while |
//! | JWT | until it expires, or users, roles or permissions change |
//! | JWT of another issuer | until it expires, its key is removed, or its user is deleted |
//! | certificate, by common name or by URI | as long as the connection, with `--client-cert-auth`; a token in the request counts more |
//! | a password in the request | for that request, if the diagnosis of an outage needs its method |

mod external;
mod identity;
mod jwt;
mod passwords;
mod signing;
mod simple;
mod token_cache;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_auth::AuthState;
use kvorum_consensus::{Clock, ClusterClock, RepeatLimit};
use tracing::info;

use self::external::{ExternalTokens, TokenFault};
use self::identity::{Proof, account_id};
use self::jwt::{JwtTokens, VerifyOnly};
use self::simple::SimpleTokens;
use crate::config::{MemberConfig, TokenOptions};
use crate::telemetry::printable;

pub(crate) use self::external::{JwksFile, fuzz as fuzz_external_jwt};
pub(crate) use self::identity::{Credentials, Identity, Password, Refusal};
pub(crate) use self::jwt::KeyError;
pub(crate) use self::passwords::{PASSWORD_BYTES_MAX, PasswordTooLong, Passwords};

/// Finds out who a client is, and makes tokens.
pub(crate) struct Authenticator {
    pub(crate) passwords: Passwords,
    tokens: Tokens,
    /// `None` without `--external-jwks-file`.
    external_tokens: Option<ExternalTokens>,
    certificate_user: CertificateUser,
    /// Clients choose the reasons of refusals, so these lines have a limit of their own, and crowd out no other warning.
    refusal_lines: RepeatLimit,
}

/// The field of a client's certificate that names its user.
enum CertificateUser {
    Nothing,
    CommonName,
    Uri,
}

enum Tokens {
    Simple(SimpleTokens),
    Jwt(Box<JwtTokens>),
    /// Users prove who they are by their certificates.
    Off,
}

/// Reasons why no token was made.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum NotIssued {
    /// The member has no private key for JWTs.
    VerifyOnly,
    /// Tokens are switched off, or there is no key for them yet.
    NoKey,
}

/// The keys of `--auth-token jwt`, if the member has that setting. They are read before the member opens its data.
pub(crate) struct JwtKeys(Option<Box<JwtTokens>>);

impl JwtKeys {
    /// Reads the keys that `config` names.
    pub(crate) fn load(config: &MemberConfig) -> Result<JwtKeys, KeyError> {
        let TokenOptions::Jwt(options) = &config.auth.tokens else { return Ok(JwtKeys(None)) };
        Ok(JwtKeys(Some(Box::new(JwtTokens::load(options)?))))
    }
}

impl Authenticator {
    /// Creates the authenticator of a member. This blocks, to read the keys of external JWTs.
    pub(crate) fn new(
        config: &MemberConfig,
        jwt_keys: JwtKeys,
        clock: Clock,
        cluster_clock: ClusterClock,
    ) -> Authenticator {
        let options = &config.auth;
        let tokens = match (jwt_keys.0, &options.tokens) {
            (Some(tokens), _) => Tokens::Jwt(tokens),
            (None, TokenOptions::Simple) => {
                Tokens::Simple(SimpleTokens::new(options.token_ttl, clock.clone(), cluster_clock))
            }
            (None, _) => Tokens::Off,
        };
        let verifies_clients =
            config.security.clients.tls.as_ref().is_some_and(|tls| tls.client_auth);
        let certificate_user = match (verifies_clients, config.external.user_from_uri) {
            (false, _) => CertificateUser::Nothing,
            (true, false) => CertificateUser::CommonName,
            (true, true) => CertificateUser::Uri,
        };
        Authenticator {
            passwords: Passwords::new(options.bcrypt_cost, clock.clone()),
            tokens,
            external_tokens: config.external.jwt.as_ref().map(ExternalTokens::load),
            certificate_user,
            refusal_lines: RepeatLimit::new(clock),
        }
    }

    /// The file with the keys of external JWTs, if the member has one.
    pub(crate) fn jwks_file(&self) -> Option<Arc<JwksFile>> {
        self.external_tokens.as_ref().map(|tokens| tokens.file.clone())
    }

    /// The user that a client is, under this auth state. `None`: it does not say.
    pub(crate) fn identify(
        &self,
        credentials: &Credentials,
        auth_state: &AuthState,
    ) -> Result<Option<Identity>, Refusal> {
        let Some(identity) = self.find(credentials, auth_state)? else { return Ok(None) };
        identity.check(auth_state)?;
        Ok(Some(identity.admitted()))
    }

    /// Like [`Authenticator::identify`], for a further request of a stream that has been admitted.
    pub(crate) fn identify_again(
        &self,
        credentials: &Credentials,
        auth_state: &AuthState,
    ) -> Result<Option<Identity>, Refusal> {
        let identity = self.find(credentials, auth_state)?.map(Identity::admitted);
        identity.as_ref().map(|identity| identity.check(auth_state)).transpose()?;
        Ok(identity)
    }

    /// The user that a client's certificate names, unless the client has sent a token.
    pub(crate) fn certified_user(
        &self,
        credentials: &Credentials,
    ) -> Result<Option<Identity>, Refusal> {
        let Some(names) = credentials.certificate().filter(|_| credentials.token().is_none())
        else {
            return Ok(None);
        };
        match self.certificate_user {
            CertificateUser::Nothing => Ok(None),
            CertificateUser::CommonName => {
                let name = names.common_name.clone().filter(|name| !name.is_empty());
                Ok(name.map(Identity::of_certificate))
            }
            // A URI contains `://`, so it cannot name the user `root`.
            CertificateUser::Uri => {
                Ok(Some(Identity { name: names.uri.clone()?, proof: Proof::Uri }))
            }
        }
    }

    /// The name of the user that a client is or was: its token may have ended with a password or an account.
    pub(crate) fn name(&self, credentials: &Credentials, auth_state: &AuthState) -> Option<Name> {
        self.find(credentials, auth_state).ok().flatten().map(|identity| identity.name)
    }

    /// Logs why a request from this address was refused. The client does not get the reason.
    pub(crate) fn log_refusal(&self, from: Option<IpAddr>, refusal: &Refusal) {
        if let Some(suppressed) = self.refusal_lines.pass(&refusal.log_cause()) {
            let from = from.map_or("unix".to_owned(), |from| from.to_string());
            info!(from, reason = %refusal, suppressed, "refused an external identity");
        }
    }

    /// The user that credentials name, even if that user has been deleted or has a new password.
    fn find(
        &self,
        credentials: &Credentials,
        auth_state: &AuthState,
    ) -> Result<Option<Identity>, Refusal> {
        match credentials.token() {
            Some(token) => self.find_by_token(token, auth_state).map(Some),
            None => self.certified_user(credentials),
        }
    }

    fn find_by_token(&self, token: &[u8], auth_state: &AuthState) -> Result<Identity, Refusal> {
        let now = now();
        let own = || match &self.tokens {
            Tokens::Simple(tokens) => tokens.find(token, auth_state),
            Tokens::Jwt(tokens) => tokens.find(token, now),
            Tokens::Off => None,
        };
        let Some(external) = &self.external_tokens else { return own().ok_or(Refusal::OwnToken) };
        let of_external = |name| Identity { name, proof: Proof::ExternalJwt };
        // The cache comes first. Otherwise each use of an external token could cost a failed check with the member's own key.
        if let Some(identity) = external.find_verified(token, now).map(of_external).or_else(own) {
            return Ok(identity);
        }
        external.verify(token, now).map(of_external).map_err(|fault| match (fault, &self.tokens) {
            // These have the shape of the member's own tokens, whose end is routine.
            (TokenFault::Malformed, Tokens::Simple(_)) if simple::has_shape(token) => {
                Refusal::OwnToken
            }
            (TokenFault::NoIssuer, Tokens::Jwt(_)) => Refusal::OwnToken,
            (fault, _) => fault.into(),
        })
    }

    /// The user of a password that was sent from this address. None if it is wrong.
    pub(crate) async fn verify(
        &self,
        from: Option<IpAddr>,
        password: &Password,
        auth_state: &AuthState,
    ) -> Option<Identity> {
        let name = password.user.as_str();
        let user = auth_state.user(name);
        let hash = user.and_then(|user| user.password()).map(|hash| hash.reveal().as_ref());
        if !self.passwords.verify(from, name, &password.secret, hash).await {
            let from = from.map_or("unix".to_owned(), |from| from.to_string());
            let name = if user.is_some() { name } else { printable::unknown_user(name) };
            info!(user = printable::name(name), from, "wrong user name or password");
            return None;
        }
        Some(Identity { name: name.into(), proof: Proof::Token { since: user?.since() } })
    }

    /// True if users can log in with a password here.
    pub(crate) fn takes_passwords(&self) -> bool {
        match &self.tokens {
            Tokens::Simple(_) => true,
            Tokens::Jwt(tokens) => tokens.can_issue(),
            Tokens::Off => false,
        }
    }

    /// True if tokens are signed with a key that is part of the auth state.
    pub(crate) fn needs_token_key(&self) -> bool {
        matches!(self.tokens, Tokens::Simple(_))
    }

    /// Makes a token for a user of this auth state.
    pub(crate) fn issue(&self, name: &str, auth_state: &AuthState) -> Result<String, NotIssued> {
        match &self.tokens {
            Tokens::Simple(tokens) => {
                let key = auth_state.token_key();
                let user = auth_state.user(name);
                let (key, user) = key.zip(user).ok_or(NotIssued::NoKey)?;
                Ok(tokens.issue(name, user.since(), key))
            }
            Tokens::Jwt(tokens) => tokens
                .issue(
                    name,
                    auth_state.revision(),
                    auth_state.user(name).and_then(account_id),
                    now(),
                )
                .map_err(|VerifyOnly| NotIssued::VerifyOnly),
            Tokens::Off => Err(NotIssued::NoKey),
        }
    }
}

/// The time since 1970 on the wall clock. The expiry of a JWT is such a time, because other programs make and read JWTs too.
fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A new random key for tokens.
pub(crate) fn new_token_key() -> Option<Vec<u8>> {
    // AWS-LC seeds its generator from the jitter of the CPU at first use, which delays a login by 100 ms. Only FIPS demands that.
    if !kvorum_tls::is_fips() {
        return Some(rand::random::<[u8; 32]>().to_vec());
    }
    let mut key = vec![0; 32];
    aws_lc_rs::rand::fill(&mut key).ok()?;
    Some(key)
}

/// A cache of tokens that were found valid: a token that is not in it is checked again.
const KNOWN_TOKENS_MAX: usize = 65_536;

/// A reference to a user's name that many requests share.
pub(crate) type Name = Arc<str>;
