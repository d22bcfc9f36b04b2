//! JSON web tokens (RFC 7519), signed and checked with all methods that etcd has.
//!
//! A token names its user and the auth revision at which it was made. It ends with the next change of users, roles or
//! permissions, as in etcd. A member with only a public key accepts tokens and makes none.
//!
//! Unlike in etcd, a token must have an expiry, and a secret that anybody can know stops the start.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    EcdsaKeyPair, Ed25519KeyPair, KeyPair, ParsedPublicKey, RsaEncoding, RsaKeyPair,
};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use parking_lot::RwLock;
use serde_json::{Value, json};
use tracing::warn;

use super::identity::{Identity, Proof};
use super::signing::{Method, method, parse_public_key};
use super::token_cache::TokenCache;
use crate::config::JwtOptions;

/// The member has only a public key, so it cannot make tokens.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct VerifyOnly;

/// The reason why a key cannot be used.
#[derive(Debug)]
pub(crate) struct KeyError {
    /// The file.
    pub(crate) path: PathBuf,
    pub(crate) reason: String,
}

/// Makes and checks JWTs.
pub(super) struct JwtTokens {
    /// The name of the signing method, as in a token's header.
    method: &'static str,
    ttl: Duration,
    key: Key,
    /// Tokens whose signature was right, with the end of their lives.
    known: RwLock<KnownTokens>,
}

/// Users by token, with the end of the token's life.
type KnownTokens = TokenCache<(Identity, Duration)>;

enum Key {
    /// One key for both.
    Hmac(hmac::Key),
    Pair {
        public: ParsedPublicKey,
        /// `None`: tokens are only checked.
        private: Option<PrivateKey>,
    },
}

enum PrivateKey {
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl JwtTokens {
    /// Reads the keys.
    pub(super) fn load(options: &JwtOptions) -> Result<JwtTokens, KeyError> {
        let public = options.public_key.as_deref();
        let private = options.private_key.as_deref();
        let error = |reason: &str| wrong(private.or(public).unwrap_or(Path::new("")), reason);
        let (name, found) =
            method(&options.sign_method).ok_or_else(|| error("unknown signing method"))?;
        let key = match (found, private) {
            (Method::Hmac(algorithm), Some(path)) => {
                Key::Hmac(read(path, |secret| hmac_key(path, secret, algorithm))?)
            }
            (Method::Hmac(_), None) => return Err(error("missing key data")),
            (found, private) => {
                let private = private.map(|path| read(path, |pem| PrivateKey::parse(pem, &found)));
                let public = public.map(|path| read(path, |pem| public_key(pem, &found)));
                let private = private.transpose()?;
                let public = public.transpose()?;
                pair(&found, public, private).map_err(|reason| error(&reason))?
            }
        };
        Ok(JwtTokens { method: name, ttl: options.ttl, key, known: RwLock::default() })
    }

    /// False if there is only a public key.
    pub(super) fn can_issue(&self) -> bool {
        !matches!(self.key, Key::Pair { private: None, .. })
    }

    /// Makes a token. `now` is the time since 1970.
    pub(super) fn issue(
        &self,
        name: &str,
        revision: u64,
        account: Option<u32>,
        now: Duration,
    ) -> Result<String, VerifyOnly> {
        let head = json!({ "alg": self.method, "typ": "JWT" }).to_string();
        let exp = now.saturating_add(self.ttl).as_secs();
        let claims = json!({ "username": name, "revision": revision, "exp": exp, "kvorum_account": account });
        let text = format!("{}.{}", BASE64.encode(head), BASE64.encode(claims.to_string()));
        let signature = self.key.sign(text.as_bytes()).ok_or(VerifyOnly)?;
        Ok(format!("{text}.{}", BASE64.encode(signature)))
    }

    /// The user of a token; `None` if the token is not valid.
    pub(super) fn find(&self, token: &[u8], now: Duration) -> Option<Identity> {
        let known = self.known.read().get(token).cloned();
        let is_new = known.is_none();
        let (identity, end) = match known {
            Some(known) => known,
            None => self.open(token, now)?,
        };
        if now >= end {
            return None;
        }
        if is_new {
            self.known.write().insert(token, (identity.clone(), end), |(_, end)| now >= *end);
        }
        Some(identity)
    }

    /// Checks signature and content. Returns the user, and the end of the token's life.
    fn open(&self, token: &[u8], now: Duration) -> Option<(Identity, Duration)> {
        let token = str::from_utf8(token).ok()?;
        let (signed, signature) = token.rsplit_once('.')?;
        let (head, claims) = signed.split_once('.')?;
        let json = |part: &str| serde_json::from_slice::<Value>(&BASE64.decode(part).ok()?).ok();
        // The key is for one method. A token must not choose another one for it.
        if json(head)?.get("alg")?.as_str()? != self.method {
            return None;
        }
        self.key.verify(signed.as_bytes(), &BASE64.decode(signature).ok()?)?;
        let claims = json(claims)?;
        let time = |name: &str| match claims.get(name) {
            None | Some(Value::Null) => Some(None),
            Some(value) => Duration::try_from_secs_f64(value.as_f64()?).ok().map(Some),
        };
        let end = time("exp")??;
        let begin = time("nbf")?;
        if begin.is_some_and(|begin| now < begin) {
            return None;
        }
        let name = claims.get("username")?.as_str()?.into();
        // A revision is below 2^53, so a number with a fraction holds it as well.
        let revision = claims.get("revision")?;
        let revision = revision.as_u64().or_else(|| {
            let number = revision.as_f64()?;
            Duration::try_from_secs_f64(number).ok().map(|whole| whole.as_secs())
        })?;
        let account =
            claims.get("kvorum_account").and_then(Value::as_u64).and_then(|id| id.try_into().ok());
        Some((Identity { name, proof: Proof::Jwt { revision, account } }, end))
    }
}

impl Key {
    fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Key::Hmac(key) => Some(hmac::sign(key, text).as_ref().to_vec()),
            Key::Pair { private, .. } => match private.as_ref()? {
                PrivateKey::Rsa(pair, encoding) => {
                    let mut signature = vec![0; pair.public_modulus_len()];
                    pair.sign(*encoding, &random, text, &mut signature).ok()?;
                    Some(signature)
                }
                PrivateKey::Ecdsa(pair) => Some(pair.sign(&random, text).ok()?.as_ref().to_vec()),
                PrivateKey::Ed25519(pair) => Some(pair.sign(text).as_ref().to_vec()),
            },
        }
    }

    fn verify(&self, text: &[u8], signature: &[u8]) -> Option<()> {
        match self {
            Key::Hmac(key) => hmac::verify(key, text, signature).ok(),
            Key::Pair { public, .. } => public.verify_sig(text, signature).ok(),
        }
    }
}

impl PrivateKey {
    fn parse(pem: &[u8], method: &Method) -> Result<PrivateKey, String> {
        let blocks = pem::parse_many(pem).map_err(|error| error.to_string())?;
        let block = blocks.iter().find(|block| block.tag().ends_with("PRIVATE KEY"));
        let der = block.ok_or("the file has no private key in PEM")?.contents();
        let unusable =
            |kind| format!("the file has no key for this signing method, which needs {kind}");
        match method {
            Method::Rsa(encoding, _) => RsaKeyPair::from_pkcs8(der)
                .or_else(|_| RsaKeyPair::from_der(der))
                .map(|pair| PrivateKey::Rsa(pair, *encoding))
                .map_err(|_| unusable("RSA with 2048 to 8192 bits")),
            Method::Ecdsa(algorithm, _) => EcdsaKeyPair::from_pkcs8(algorithm, der)
                .or_else(|_| EcdsaKeyPair::from_private_key_der(algorithm, der))
                .map(PrivateKey::Ecdsa)
                .map_err(|_| unusable("ECDSA: P-256 for ES256, P-384 for ES384, P-521 for ES512")),
            Method::Ed25519 => Ed25519KeyPair::from_pkcs8_maybe_unchecked(der)
                .map(PrivateKey::Ed25519)
                .map_err(|_| unusable("Ed25519")),
            Method::Hmac(_) => Err(unusable("a secret")),
        }
    }

    fn public(&self) -> Vec<u8> {
        match self {
            PrivateKey::Rsa(pair, _) => pair.public_key().as_ref().to_vec(),
            PrivateKey::Ecdsa(pair) => pair.public_key().as_ref().to_vec(),
            PrivateKey::Ed25519(pair) => pair.public_key().as_ref().to_vec(),
        }
    }
}

/// Reads a file with a key. An error names the file.
fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, KeyError> {
    let bytes = std::fs::read(path).map_err(|error| wrong(path, error))?;
    parse(&bytes).map_err(|reason| wrong(path, reason))
}

/// Makes the key of an `HS` method from the bytes of a file, unless anybody could sign with them.
fn hmac_key(path: &Path, secret: &[u8], algorithm: hmac::Algorithm) -> Result<hmac::Key, String> {
    // HMAC pads a key with zeros, so zeros are an empty key too.
    if secret.iter().all(|byte| *byte == 0 || byte.is_ascii_whitespace()) {
        return Err("the secret of --auth-token is empty: anybody could sign tokens".to_owned());
    }
    let blocks = pem::parse_many(secret).unwrap_or_default();
    let has = |suffix| blocks.iter().any(|block| block.tag().ends_with(suffix));
    if (has("PUBLIC KEY") || has("CERTIFICATE")) && !has("PRIVATE KEY") {
        let reason = "the secret of --auth-token is a public key or a certificate: anybody could sign tokens";
        return Err(reason.to_owned());
    }
    // RFC 7518, 3.2.
    let bytes_min = algorithm.digest_algorithm().output_len();
    if secret.len() < bytes_min {
        warn!(
            file = %path.display(),
            bytes = secret.len(),
            bytes_min,
            "the secret of --auth-token is short and may be guessed from a token: replace it with random bytes"
        );
    }
    Ok(hmac::Key::new(algorithm, secret))
}

/// The key in a PEM file with a public key or a certificate.
fn public_key(pem: &[u8], method: &Method) -> Result<ParsedPublicKey, String> {
    let blocks = pem::parse_many(pem).map_err(|error| error.to_string())?;
    let found = blocks.iter().find_map(|block| match block.tag() {
        "CERTIFICATE" => kvorum_tls::public_key(block.contents()),
        tag if tag.ends_with("PUBLIC KEY") => Some(block.contents().to_vec()),
        _ => None,
    });
    parse_public_key(&found.ok_or("the file has no public key in PEM")?, method)
}

/// Puts the two halves together. If both are given, they must belong together.
fn pair(
    method: &Method,
    public: Option<ParsedPublicKey>,
    private: Option<PrivateKey>,
) -> Result<Key, String> {
    let public = match (public, &private) {
        (Some(public), _) => public,
        (None, Some(private)) => parse_public_key(&private.public(), method)?,
        (None, None) => return Err("missing key data".to_owned()),
    };
    let key = Key::Pair { public, private };
    if let Some(signature) = key.sign(b"probe") {
        key.verify(b"probe", &signature).ok_or("public and private keys don't match")?;
    }
    Ok(key)
}

fn wrong(path: &Path, error: impl fmt::Display) -> KeyError {
    KeyError { path: path.to_owned(), reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
    use aws_lc_rs::signature;

    use super::*;

    const NOW: Duration = Duration::from_secs(1_700_000_000);

    /// Loads keys from the files `public` and `private`.
    fn load(
        sign_method: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<JwtTokens, KeyError> {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, key: &[u8]| {
            std::fs::write(dir.path().join(name), key).unwrap();
            dir.path().join(name)
        };
        JwtTokens::load(&JwtOptions {
            sign_method: sign_method.to_owned(),
            public_key: public.map(|key| write("public", key)),
            private_key: private.map(|key| write("private", key)),
            ttl: Duration::from_secs(300),
        })
    }

    fn tokens(sign_method: &str, secret: &[u8]) -> JwtTokens {
        load(sign_method, None, Some(secret))
            .unwrap_or_else(|error| panic!("{sign_method}: {error:?}"))
    }

    fn public_pem(key: &impl AsDer<PublicKeyX509Der<'static>>) -> Vec<u8> {
        pem::encode(&pem::Pem::new("PUBLIC KEY", key.as_der().unwrap().as_ref())).into_bytes()
    }

    fn signed(tokens: &JwtTokens, head: &str, claims: &str) -> String {
        let text = format!("{}.{}", BASE64.encode(head), BASE64.encode(claims));
        let signature = BASE64.encode(tokens.key.sign(text.as_bytes()).unwrap());
        format!("{text}.{signature}")
    }

    fn pem(pkcs8: &[u8]) -> Vec<u8> {
        pem::encode(&pem::Pem::new("PRIVATE KEY", pkcs8)).into_bytes()
    }

    #[test]
    fn every_signing_method_of_etcd_makes_tokens_that_it_accepts() {
        let rsa = RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap();
        let rsa: aws_lc_rs::encoding::Pkcs8V1Der<'_> = rsa.as_der().unwrap();
        let random = SystemRandom::new();
        let ecdsa =
            |algorithm| pem(EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap().as_ref());
        let ed25519 = pem(Ed25519KeyPair::generate_pkcs8(&random).unwrap().as_ref());
        for (method, key) in [
            ("HS256", b"secret".to_vec()),
            ("HS384", b"secret".to_vec()),
            ("HS512", b"secret".to_vec()),
            ("RS256", pem(rsa.as_ref())),
            ("RS384", pem(rsa.as_ref())),
            ("RS512", pem(rsa.as_ref())),
            ("PS256", pem(rsa.as_ref())),
            ("PS384", pem(rsa.as_ref())),
            ("PS512", pem(rsa.as_ref())),
            ("ES256", ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING)),
            ("ES384", ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING)),
            ("ES512", ecdsa(&signature::ECDSA_P521_SHA512_FIXED_SIGNING)),
            ("EdDSA", ed25519),
        ] {
            let tokens = tokens(method, &key);
            let token = tokens.issue("ada", 7, Some(9), NOW).unwrap();
            let found = tokens.find(token.as_bytes(), NOW).unwrap();
            assert_eq!(
                (found.name.as_ref(), found.proof),
                ("ada", Proof::Jwt { revision: 7, account: Some(9) })
            );
            assert!(tokens.find(token.as_bytes(), NOW + Duration::from_secs(300)).is_none());
        }
    }

    /// Regression test for etcd issue 15676: claims of the wrong type caused a panic.
    #[test]
    fn issue_15676_tokens_with_other_claims_are_refused() {
        let tokens = tokens("HS256", b"secret");
        let head = r#"{"alg":"HS256"}"#;
        let good = signed(&tokens, head, r#"{"username":"ada","revision":7.0,"exp":2e9}"#);
        assert!(tokens.find(good.as_bytes(), NOW).is_some());
        for (head, claims) in [
            (head, r#"{"username":7,"revision":7,"exp":2e9}"#),
            (head, r#"{"username":"ada","revision":"7","exp":2e9}"#),
            (head, r#"{"username":"ada","revision":-7,"exp":2e9}"#),
            (head, r#"{"username":"ada","exp":2e9}"#),
            (head, r#"{"revision":7,"exp":2e9}"#),
            (head, r#"{"username":"ada","revision":7,"exp":"soon"}"#),
            (head, r#"{"username":"ada","revision":7,"exp":1}"#),
            (head, r#"{"username":"ada","revision":7,"nbf":9e99,"exp":2e9}"#),
            (head, "[]"),
            (head, ""),
            (r#"{"alg":"none"}"#, r#"{"username":"ada","revision":7,"exp":2e9}"#),
            (r#"{"alg":"RS256"}"#, r#"{"username":"ada","revision":7,"exp":2e9}"#),
            ("{}", r#"{"username":"ada","revision":7,"exp":2e9}"#),
        ] {
            let token = signed(&tokens, head, claims);
            assert!(tokens.find(token.as_bytes(), NOW).is_none(), "{head} {claims}");
        }
        for text in ["", ".", "..", "...", "a.b", "a.b.c"] {
            assert!(tokens.find(text.as_bytes(), NOW).is_none(), "{text}");
        }
    }

    #[test]
    fn a_token_without_a_usable_expiry_is_refused() {
        let tokens = tokens("HS256", b"secret");
        for exp in ["", r#","exp":null"#, r#","exp":0"#, r#","exp":-1"#, r#","exp":1e99"#] {
            let claims = format!(r#"{{"username":"ada","revision":7{exp}}}"#);
            let token = signed(&tokens, r#"{"alg":"HS256"}"#, &claims);
            assert!(tokens.find(token.as_bytes(), NOW).is_none(), "{claims}");
        }
    }

    #[test]
    fn a_secret_that_anybody_knows_is_refused() {
        let public = public_pem(Ed25519KeyPair::generate().unwrap().public_key());
        for secret in [&b""[..], b"\n", b" \r\n", &[0; 32], &public] {
            assert!(load("HS256", None, Some(secret)).is_err(), "{secret:?}");
        }
    }

    #[test]
    fn a_public_key_must_fit_the_signing_method() {
        let ecdsa = |algorithm| public_pem(EcdsaKeyPair::generate(algorithm).unwrap().public_key());
        let rsa = RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap();
        let short =
            [&[0x30, 0x81, 0x89, 2, 0x81, 0x81, 0][..], &[0xff; 128], &[2, 3, 1, 0, 1]].concat();
        let keys = [
            ("RS256", public_pem(rsa.public_key())),
            ("ES256", ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING)),
            ("ES384", ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING)),
            ("EdDSA", public_pem(Ed25519KeyPair::generate().unwrap().public_key())),
            ("none", pem::encode(&pem::Pem::new("RSA PUBLIC KEY", short)).into_bytes()),
            ("none", pem::encode(&pem::Pem::new("PUBLIC KEY", [])).into_bytes()),
            ("none", Vec::new()),
        ];
        for method in ["RS256", "ES256", "ES384", "EdDSA"] {
            for (number, (own_method, key)) in keys.iter().enumerate() {
                let loaded = load(method, Some(key), None);
                assert_eq!(loaded.is_ok(), method == *own_method, "{method} with key {number}");
            }
        }
        let private = pem(Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap().as_ref());
        let refused = load("EdDSA", Some(b""), Some(&private)).err().unwrap();
        assert!(refused.path.ends_with("public"), "{refused:?}");
    }
}
