//! The verification of one token: a pure function of the token, the keys, the settings and the time.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use kvorum_auth::ROOT;
use serde_json::Value;

use super::jwks::{Key, KeySet, text_of};
use crate::api::auth::Name;
use crate::api::auth::signing::{Method, method};
use crate::config::ExternalJwt;
use crate::telemetry::printable;

/// The longest token. One of Kubernetes has about 1 KiB, and one that lists 200 groups about 12 KiB.
pub(super) const TOKEN_BYTES_MAX: usize = 32 * 1024;

/// The time by which the issuer's clock may be ahead. Tokens are valid from the second of their issue, and are used at once.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// The content of a valid token.
#[derive(Clone, Debug)]
pub(super) struct Verified {
    pub(super) user: Name,
    /// The claim `exp`, as the time since 1970.
    pub(super) expiry: Duration,
}

/// The reason why a token is refused. It is for the log and the audit log, never for the client.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum TokenFault {
    #[error("the token is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("the token is no signed JWT")]
    Malformed,
    #[error("the token has no issuer")]
    NoIssuer,
    #[error("the token's issuer {0:?} is not --external-jwt-issuer")]
    Issuer(String),
    #[error("the token's algorithm {0:?} is not one with a public key")]
    Algorithm(String),
    #[error("the token's header has critical extensions, which are not supported")]
    CriticalHeader,
    #[error("--external-jwks-file has no usable key with the token's kid {0:?}")]
    UnknownKey(String),
    #[error("the token's algorithm {0} does not fit its key")]
    KeyAlgorithm(&'static str),
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token's audience {0} does not contain --external-jwt-audience")]
    Audience(String),
    #[error("the token has no expiry, as a number of seconds in its claim exp")]
    NoExpiry,
    #[error("the token of {0:?} has expired")]
    Expired(String),
    #[error("the token of {0:?} is not valid yet: compare the clocks")]
    NotYetValid(String),
    #[error("the token has no text in its claim {0:?}")]
    NoClaim(String),
    #[error("the token's email address is not verified")]
    EmailNotVerified,
    #[error("the token names the user root, which no external identity can be")]
    Root,
}

/// A token that is taken apart. Nothing in it can be trusted yet.
struct Unverified<'a> {
    /// The bytes that the signature covers.
    signed: &'a [u8],
    header: Value,
    claims: Value,
    signature: Vec<u8>,
}

/// Verifies a token. `now` is the time since 1970.
pub(super) fn verify(
    token: &[u8],
    keys: &KeySet,
    options: &ExternalJwt,
    now: Duration,
) -> Result<Verified, TokenFault> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(TokenFault::TooLong);
    }
    let token = Unverified::parse(token).ok_or(TokenFault::Malformed)?;
    // The issuer comes first: for a token of another issuer, that is a better reason than its unknown key.
    let issuer = text_of(&token.claims, "iss").ok_or(TokenFault::NoIssuer)?;
    if issuer != options.issuer {
        return Err(TokenFault::Issuer(excerpt(issuer)));
    }
    token.check_signature(keys)?;
    check_audience(&token.claims, &options.audience)?;
    let user = user_name(&token.claims, options)?;
    let expiry = check_times(&token.claims, &user, now)?;
    Ok(Verified { user: user.into(), expiry })
}

impl Unverified<'_> {
    fn parse(token: &[u8]) -> Option<Unverified<'_>> {
        let (signed, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let json = |part: &str| serde_json::from_slice(&BASE64.decode(part).ok()?).ok();
        Some(Unverified {
            signed: signed.as_bytes(),
            header: json(header)?,
            claims: json(claims)?,
            signature: BASE64.decode(signature).ok()?,
        })
    }

    /// Only the keys of the file count. A key or a URL in the token's header (`jwk`, `jku`, `x5c`, `x5u`) is ignored.
    fn check_signature(&self, set: &KeySet) -> Result<(), TokenFault> {
        let name = text_of(&self.header, "alg").unwrap_or_default();
        let algorithm = match method(name) {
            // With `none` anybody could write a token. With HMAC anybody could sign one, using the public key as the secret.
            None | Some((_, Method::Hmac(_))) => return Err(TokenFault::Algorithm(excerpt(name))),
            Some((algorithm, _)) => algorithm,
        };
        if self.header.get("crit").is_some() {
            return Err(TokenFault::CriticalHeader);
        }
        // `kid` is optional on both sides, and keys of different types may share one.
        let id = text_of(&self.header, "kid");
        let is_candidate = |key: &&Key| {
            key.id.as_deref().zip(id).is_none_or(|(of_key, of_token)| of_key == of_token)
        };
        let mut keys = set.keys.iter().filter(is_candidate).peekable();
        if keys.peek().is_none() {
            return Err(TokenFault::UnknownKey(excerpt(id.unwrap_or_default())));
        }
        let mut fitting =
            keys.flat_map(|key| &key.algorithms).filter(|(name, _)| *name == algorithm).peekable();
        if fitting.peek().is_none() {
            return Err(TokenFault::KeyAlgorithm(algorithm));
        }
        let is_signed =
            fitting.any(|(_, key)| key.verify_sig(self.signed, &self.signature).is_ok());
        if is_signed { Ok(()) } else { Err(TokenFault::Signature) }
    }
}

/// The claim `aud` is one audience or a list of them.
fn check_audience(claims: &Value, expected: &str) -> Result<(), TokenFault> {
    match claims.get("aud").unwrap_or(&Value::Null) {
        Value::String(audience) if audience == expected => Ok(()),
        Value::Array(audiences) if audiences.iter().any(|it| it == expected) => Ok(()),
        other => Err(TokenFault::Audience(printable::name(&other.to_string()))),
    }
}

fn user_name(claims: &Value, options: &ExternalJwt) -> Result<String, TokenFault> {
    let subject = text_of(claims, &options.claim).filter(|subject| !subject.is_empty());
    let subject = subject.ok_or_else(|| TokenFault::NoClaim(options.claim.clone()))?;
    // At many issuers anybody can enter another person's address. Kubernetes has the same rule.
    if options.claim == "email" && claims.get("email_verified").is_some_and(|it| it != true) {
        return Err(TokenFault::EmailNotVerified);
    }
    let user = format!("{}{subject}", options.user_prefix);
    if user == ROOT { Err(TokenFault::Root) } else { Ok(user) }
}

/// Returns the expiry of a token that is valid now.
fn check_times(claims: &Value, user: &str, now: Duration) -> Result<Duration, TokenFault> {
    let time = |value: &Value| Duration::try_from_secs_f64(value.as_f64()?).ok();
    let expiry = claims.get("exp").and_then(time).ok_or(TokenFault::NoExpiry)?;
    if now >= expiry {
        return Err(TokenFault::Expired(excerpt(user)));
    }
    let latest_start = (now + CLOCK_SKEW_MAX).as_secs_f64();
    let has_begun = |start: &Value| start.as_f64().is_some_and(|start| start <= latest_start);
    if !claims.get("nbf").is_none_or(has_begun) {
        return Err(TokenFault::NotYetValid(excerpt(user)));
    }
    Ok(expiry)
}

/// The beginning of a text that the client has chosen. The faults print it with `{:?}`, which escapes control characters.
fn excerpt(text: &str) -> String {
    printable::cut(text).to_owned()
}
