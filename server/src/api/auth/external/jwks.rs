//! The parser of JSON web key sets (RFC 7517).
//!
//! Issuers publish keys for other purposes in the same set: Keycloak has one for encryption, and a SPIFFE bundle has the CAs of
//! certificates. As the RFC asks, a key that cannot verify tokens is skipped, and the others are used. Secret keys (`oct`) are
//! always skipped, so no token can be verified with a symmetric algorithm.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::signature::{ParsedPublicKey, RsaPublicKeyComponents};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use kvorum_types::decode_commented_text;
use serde_json::Value;

use crate::api::auth::signing::{method, parse_public_key};
use crate::telemetry::printable;

/// Maximum number of keys in a set. The largest public issuers have about twenty.
const KEYS_MAX: usize = 1000;

const RSA_ALGORITHMS: &[&str] = &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];

/// The first byte of a point on an elliptic curve that is given by both coordinates.
const UNCOMPRESSED_POINT: u8 = 4;

/// The usable keys of a set.
#[derive(Default)]
pub(super) struct KeySet {
    pub(super) keys: Vec<Key>,
    /// For each key that is meant for something else, its `kid` and the reason why it was skipped.
    pub(super) skipped: Vec<String>,
    /// For each key that is meant for tokens and cannot be used, its `kid` and the reason. The operator has to know about these.
    pub(super) corrupt: Vec<String>,
}

/// A public key of the issuer.
pub(super) struct Key {
    /// The member `kid`.
    pub(super) id: Option<String>,
    /// The beginning of the key's SHA-256. Some issuers keep the `kid` when they replace a key.
    fingerprint: u32,
    /// The key, prepared for each algorithm that it may be used with. A token cannot choose any other.
    pub(super) algorithms: Vec<(&'static str, ParsedPublicKey)>,
}

/// The reason why a file has no keys.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum JwksError {
    #[error("it is empty")]
    Empty,
    #[error("it is PEM, and a JSON web key set is needed")]
    Pem,
    #[error("it is not valid JSON: {0}")]
    Json(String),
    #[error("it is the issuer's discovery document: save what its jwks_uri returns")]
    Discovery,
    #[error("it has no list \"keys\"")]
    NoList,
    #[error("its list \"keys\" is empty")]
    NoKeys,
    #[error("it has more than {KEYS_MAX} keys")]
    TooManyKeys,
    #[error("none of its keys can verify tokens: {0}")]
    NoUsableKey(String),
}

/// The reason why one key is skipped.
#[derive(Debug, thiserror::Error)]
enum KeyFault {
    #[error("is not for signatures")]
    Purpose,
    #[error("is not of the type RSA, EC with P-256, P-384 or P-521, or OKP with Ed25519")]
    Type,
    #[error("has an \"alg\" that does not fit its type")]
    Algorithm,
    #[error("has no \"{0}\" in base64url")]
    Parameter(&'static str),
    #[error("is no valid public key; RSA needs 2048 to 8192 bits")]
    Invalid,
}

impl KeySet {
    /// Parses the content of a file: a set, or a single key. The result has at least one key.
    pub(super) fn parse(bytes: &[u8]) -> Result<KeySet, JwksError> {
        let text = decode_commented_text(bytes);
        let document: Value = match text.trim() {
            "" => return Err(JwksError::Empty),
            text if text.starts_with("-----BEGIN") => return Err(JwksError::Pem),
            _ => serde_json::from_str(&text).map_err(|error| JwksError::Json(error.to_string()))?,
        };
        let listed = match document.get("keys").and_then(Value::as_array) {
            Some(listed) => listed.as_slice(),
            None if document.get("kty").is_some() => std::slice::from_ref(&document),
            None if document.get("jwks_uri").is_some() => return Err(JwksError::Discovery),
            None => return Err(JwksError::NoList),
        };
        if listed.len() > KEYS_MAX {
            return Err(JwksError::TooManyKeys);
        }
        let mut set = KeySet::default();
        for jwk in listed {
            let describe = |fault| {
                format!(
                    "the key {:?} {fault}",
                    printable::cut(text_of(jwk, "kid").unwrap_or_default())
                )
            };
            match Key::parse(jwk) {
                Ok(key) => set.keys.push(key),
                Err(fault @ (KeyFault::Purpose | KeyFault::Type | KeyFault::Algorithm)) => {
                    set.skipped.push(describe(fault))
                }
                Err(fault @ (KeyFault::Parameter(_) | KeyFault::Invalid)) => {
                    set.corrupt.push(describe(fault))
                }
            }
        }
        if !set.keys.is_empty() {
            return Ok(set);
        }
        let first_reason = set.corrupt.into_iter().chain(set.skipped).next();
        Err(first_reason.map_or(JwksError::NoKeys, JwksError::NoUsableKey))
    }

    /// The `kid` and the fingerprint of each key, such as `2027-01#3fa2b1c0`.
    pub(super) fn names(&self) -> Vec<String> {
        let name = |key: &Key| {
            format!(
                "{}#{:08x}",
                printable::name(key.id.as_deref().unwrap_or_default()),
                key.fingerprint
            )
        };
        self.keys.iter().map(name).collect()
    }
}

impl Key {
    /// Prepares a key for each algorithm that its type and its `alg` allow.
    fn parse(jwk: &Value) -> Result<Key, KeyFault> {
        // A SPIFFE bundle says `jwt-svid` where others say `sig`.
        let is_for_signatures = matches!(text_of(jwk, "use"), None | Some("sig" | "jwt-svid"));
        let operations = jwk.get("key_ops").and_then(Value::as_array);
        if !is_for_signatures || operations.is_some_and(|all| !all.iter().any(|it| it == "verify"))
        {
            return Err(KeyFault::Purpose);
        }
        let (names, key): (&[&str], _) = match (text_of(jwk, "kty"), text_of(jwk, "crv")) {
            (Some("RSA"), _) => (RSA_ALGORITHMS, rsa_key(jwk)?),
            (Some("EC"), Some("P-256")) => (&["ES256"], curve_point(jwk, 32)?),
            (Some("EC"), Some("P-384")) => (&["ES384"], curve_point(jwk, 48)?),
            (Some("EC"), Some("P-521")) => (&["ES512"], curve_point(jwk, 66)?),
            (Some("OKP"), Some("Ed25519")) => (&["EdDSA"], parameter(jwk, "x")?),
            _ => return Err(KeyFault::Type),
        };
        let allowed =
            names.iter().filter(|name| text_of(jwk, "alg").is_none_or(|alg| alg == **name));
        let mut algorithms = Vec::new();
        for (name, method) in allowed.filter_map(|name| method(name)) {
            algorithms
                .push((name, parse_public_key(&key, &method).map_err(|_| KeyFault::Invalid)?));
        }
        if algorithms.is_empty() {
            return Err(KeyFault::Algorithm);
        }
        let fingerprint =
            digest(&SHA256, &key).as_ref().first_chunk().copied().map_or(0, u32::from_be_bytes);
        Ok(Key { id: text_of(jwk, "kid").map(str::to_owned), fingerprint, algorithms })
    }
}

/// An RSA key in DER.
fn rsa_key(jwk: &Value) -> Result<Vec<u8>, KeyFault> {
    let components = RsaPublicKeyComponents { n: number(jwk, "n")?, e: number(jwk, "e")? };
    Ok(components.as_der().map_err(|_| KeyFault::Invalid)?.as_ref().to_vec())
}

/// The coordinates of an EC key, each padded to `coordinate_bytes`.
fn curve_point(jwk: &Value, coordinate_bytes: usize) -> Result<Vec<u8>, KeyFault> {
    let mut point = vec![UNCOMPRESSED_POINT];
    for coordinate in [number(jwk, "x")?, number(jwk, "y")?] {
        let padding = coordinate_bytes.checked_sub(coordinate.len()).ok_or(KeyFault::Invalid)?;
        point.extend(std::iter::repeat_n(0, padding).chain(coordinate));
    }
    Ok(point)
}

/// A big-endian number without leading zeros. Some libraries add a zero for the sign, and others drop the padding.
fn number(jwk: &Value, name: &'static str) -> Result<Vec<u8>, KeyFault> {
    Ok(parameter(jwk, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// The bytes of a parameter. Scripts that convert a PEM file often write plain base64 with padding, which is accepted too.
fn parameter(jwk: &Value, name: &'static str) -> Result<Vec<u8>, KeyFault> {
    let text = text_of(jwk, name).ok_or(KeyFault::Parameter(name))?;
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    BASE64.decode(text).map_err(|_| KeyFault::Parameter(name))
}

/// A member of a JSON object, if it is a string.
pub(super) fn text_of<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}
