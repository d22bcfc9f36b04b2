//! The signing methods of JSON web tokens (RFC 7518), for kvorum's own tokens and for those of another issuer.

use std::ops::RangeInclusive;

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{
    self, EcdsaSigningAlgorithm, ParsedPublicKey, RsaEncoding, RsaParameters, RsaSubjectPublicKey,
    VerificationAlgorithm,
};

/// The sizes of RSA keys that the signing methods work with.
const RSA_BITS: RangeInclusive<u32> = 2048..=8192;

/// A signing method, by the kind of its keys.
pub(super) enum Method {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static dyn VerificationAlgorithm),
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Ed25519,
}

/// The signing method with this name in a token's header.
pub(super) fn method(name: &str) -> Option<(&'static str, Method)> {
    use signature as s;
    Some(match name {
        "HS256" => ("HS256", Method::Hmac(hmac::HMAC_SHA256)),
        "HS384" => ("HS384", Method::Hmac(hmac::HMAC_SHA384)),
        "HS512" => ("HS512", Method::Hmac(hmac::HMAC_SHA512)),
        "RS256" => ("RS256", Method::Rsa(&s::RSA_PKCS1_SHA256, &s::RSA_PKCS1_2048_8192_SHA256)),
        "RS384" => ("RS384", Method::Rsa(&s::RSA_PKCS1_SHA384, &s::RSA_PKCS1_2048_8192_SHA384)),
        "RS512" => ("RS512", Method::Rsa(&s::RSA_PKCS1_SHA512, &s::RSA_PKCS1_2048_8192_SHA512)),
        "PS256" => ("PS256", Method::Rsa(&s::RSA_PSS_SHA256, &s::RSA_PSS_2048_8192_SHA256)),
        "PS384" => ("PS384", Method::Rsa(&s::RSA_PSS_SHA384, &s::RSA_PSS_2048_8192_SHA384)),
        "PS512" => ("PS512", Method::Rsa(&s::RSA_PSS_SHA512, &s::RSA_PSS_2048_8192_SHA512)),
        "ES256" => (
            "ES256",
            Method::Ecdsa(&s::ECDSA_P256_SHA256_FIXED_SIGNING, &s::ECDSA_P256_SHA256_FIXED),
        ),
        "ES384" => (
            "ES384",
            Method::Ecdsa(&s::ECDSA_P384_SHA384_FIXED_SIGNING, &s::ECDSA_P384_SHA384_FIXED),
        ),
        "ES512" => (
            "ES512",
            Method::Ecdsa(&s::ECDSA_P521_SHA512_FIXED_SIGNING, &s::ECDSA_P521_SHA512_FIXED),
        ),
        "EdDSA" => ("EdDSA", Method::Ed25519),
        _ => return None,
    })
}

/// Refuses a key with which no token could be verified.
pub(super) fn parse_public_key(key: &[u8], method: &Method) -> Result<ParsedPublicKey, String> {
    let unusable = "the file has no public key for this signing method";
    let algorithm: &'static dyn VerificationAlgorithm = match method {
        Method::Rsa(_, algorithm) => {
            let key = RsaSubjectPublicKey::from_der(key).map_err(|_| unusable)?;
            let bits = RsaParameters::public_modulus_len(key.as_ref()).map_err(|_| unusable)?;
            if !RSA_BITS.contains(&bits) {
                let (least, most) = RSA_BITS.into_inner();
                return Err(format!("the RSA key has {bits} bits: {least} to {most} are needed"));
            }
            *algorithm
        }
        Method::Ecdsa(_, algorithm) => *algorithm,
        Method::Ed25519 => &signature::ED25519,
        Method::Hmac(_) => return Err(unusable.to_owned()),
    };
    ParsedPublicKey::new(algorithm, key).map_err(|error| format!("{unusable}: {error}"))
}
