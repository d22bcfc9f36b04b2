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
//! | certificate | as long as the connection, with `--client-cert-auth`; a token in the request counts more |
//! | root's password in the request | for that request, if disaster recovery needs its method |

mod identity;
mod jwt;
mod passwords;
mod simple;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_auth::AuthState;
use kvorum_consensus::Clock;
use tracing::info;

use self::identity::Proof;
use self::jwt::{JwtTokens, VerifyOnly};
use self::simple::SimpleTokens;
use crate::config::{AuthOptions, TokenOptions};
use crate::telemetry::printable;

pub(crate) use self::identity::{Credentials, Identity, InvalidToken, Password};
pub(crate) use self::jwt::KeyError;
pub(crate) use self::passwords::{PASSWORD_BYTES_MAX, PasswordTooLong, Passwords};

/// Finds out who a client is, and makes tokens.
pub(crate) struct Authenticator {
    pub(crate) passwords: Passwords,
    tokens: Tokens,
    /// True if the common name of a client's certificate is its user.
    uses_certificates: bool,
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

impl Authenticator {
    /// Reads the keys that `options` name.
    pub(crate) fn load(
        options: &AuthOptions,
        uses_certificates: bool,
        clock: Clock,
    ) -> Result<Authenticator, KeyError> {
        let tokens = match &options.tokens {
            TokenOptions::Simple => {
                Tokens::Simple(SimpleTokens::new(options.token_ttl, clock.clone()))
            }
            TokenOptions::Jwt(jwt) => Tokens::Jwt(Box::new(JwtTokens::load(jwt)?)),
            TokenOptions::Off => Tokens::Off,
        };
        let passwords = Passwords::new(options.bcrypt_cost, clock);
        Ok(Authenticator { passwords, tokens, uses_certificates })
    }

    /// The user that a client is, under this auth state. `None`: it does not say.
    pub(crate) fn identify(
        &self,
        credentials: &Credentials,
        auth_state: &AuthState,
    ) -> Result<Option<Identity>, InvalidToken> {
        if let Some(token) = credentials.token() {
            let identity = self.find(token, auth_state).ok_or(InvalidToken)?;
            return identity.check(auth_state).map(|()| Some(identity));
        }
        Ok(self.certified_user(credentials))
    }

    /// The user that a client's certificate names, unless it has sent a token.
    pub(crate) fn certified_user(&self, credentials: &Credentials) -> Option<Identity> {
        let is_used = self.uses_certificates && credentials.token().is_none();
        credentials.common_name().filter(|_| is_used).map(Identity::of_certificate)
    }

    /// The name of the user that a client is or was: its token may have ended with a password or an account.
    pub(crate) fn name(&self, credentials: &Credentials, auth_state: &AuthState) -> Option<Name> {
        let identity = match credentials.token() {
            Some(token) => self.find(token, auth_state),
            None => self.identify(credentials, auth_state).ok().flatten(),
        };
        identity.map(|identity| identity.name)
    }

    fn find(&self, token: &[u8], auth_state: &AuthState) -> Option<Identity> {
        match &self.tokens {
            Tokens::Simple(tokens) => tokens.find(token, auth_state, now()),
            Tokens::Jwt(tokens) => tokens.find(token, now()),
            Tokens::Off => None,
        }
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
            info!(user = printable::name(name), from, "wrong user name or password");
            return None;
        }
        Some(Identity { name: name.into(), proof: Proof::Token { since: user?.since() } })
    }

    /// True if users can sign in with a password here.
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
                Ok(tokens.issue(name, user.since(), key, now()))
            }
            Tokens::Jwt(tokens) => tokens
                .issue(name, auth_state.revision(), now())
                .map_err(|VerifyOnly| NotIssued::VerifyOnly),
            Tokens::Off => Err(NotIssued::NoKey),
        }
    }
}

/// The time since 1970. Members compare it, so their clocks must not differ by more than the life of a token.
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

/// Kept by a table of tokens that were found valid: a token that is not in it is checked again.
const KNOWN_TOKENS_MAX: usize = 65_536;

/// A reference to a user's name that many requests share.
pub(crate) type Name = Arc<str>;
