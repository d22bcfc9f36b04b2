//! The keys and the tokens of another issuer of JWTs.
//!
//! Input: the same bytes are read as a JWKS file, and as a token for the keys in `KEYS`.
//!
//! - A file that is accepted has a key, and has the same keys after a Windows editor has saved it.
//! - No token is accepted but `TOKEN`, because the private key is known to nobody.

use std::time::Duration;

use kvorum_server::config::ExternalJwt;
use kvorum_server::fuzz::external_jwt;

/// A key of each type.
const KEYS: &str = r#"{"keys": [
    {"kty": "OKP", "crv": "Ed25519", "kid": "a", "key_ops": ["verify"], "x": "NI-vafC6R4nK_ZKqCavvlk8b4cJX40EfyOlYajCgIIs"},
    {"kty": "EC", "crv": "P-256", "kid": "b", "use": "jwt-svid",
     "x": "r_e1v_qSE6l4d8KNd9pFJAELlsARAfNLfNdkHGool8A", "y": "b7S47Co6QK6dmY4Yr7HsKc0uFjufsxz4piTynPn71Ps"},
    {"kty": "RSA", "kid": "c", "use": "sig", "alg": "RS256", "e": "AQAB", "n": "rKRfFICxxx2P72-LhzwbQqb5C0YpEkZSlElFSxx5sK2a4m8ds9-0FSNRpvV3fjqaovTJ_XakI1gbptboHoCdiPZksvHkS-E6iVcw2umcCaWYS7DUexr5Xf2n-dS3QDYiLoSwKN0PQ3SDnyLfj0QhRDO5vz-jsOtTLnB4PEHWleZr4ISvBuq8CkoTE4UMy8ia82yd_U2Ddr824PdyOHALnhfks34x9HipUkvuhYhSVfsKc9pgzaIKLxBSBzXIjcGH6wYiYK3BWM34f_R0U0bBzmD99OxqLMk3tSXXdSRZqn12N8mRDY7Aojm1qIIKLx5aOl5OLUAQNK5-jECY6HuBUQ"}
]}"#;

/// A token for the user `k8s-cart`, signed with the key `a`.
const TOKEN: &str = "eyJhbGciOiJFZERTQSIsImtpZCI6ImEifQ.eyJpc3MiOiJpIiwiYXVkIjpbImt2b3J1bSJdLCJzdWIiOiJjYXJ0IiwiZXhwIjoyMDAwMDAwMDAwfQ.\
                     77GcXVT84Qu4C5SQ-nCiczxS8mz0-VsgB89JdtfJ95BDkGnjdYKqqttFmriFa4ng8XCG6uZT6mGIPVuHxIJHAQ";

const NOW: Duration = Duration::from_secs(1_700_000_000);

/// Runs the target.
pub fn jwks(bytes: &[u8]) {
    let options = ExternalJwt::new("", "i", "kvorum", "k8s-");
    let read = |file: &[u8]| external_jwt(file, TOKEN.as_bytes(), &options, NOW);
    if let Some(found) = read(bytes) {
        assert!(!found.0.is_empty(), "a file without keys is accepted");
        if let Ok(text) = str::from_utf8(bytes) {
            let text = format!("\u{feff}{}\r\n", text.trim_start_matches('\u{feff}'));
            let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(read(&utf16), Some(found));
        }
    }

    let (keys, user) =
        external_jwt(KEYS.as_bytes(), bytes, &options, NOW).expect("the keys are valid");
    assert_eq!(keys.len(), 3);
    assert_eq!(user.as_deref(), (bytes == TOKEN.as_bytes()).then_some("k8s-cart"));
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let single =
        r#"{"kty":"OKP","crv":"Ed25519","x":"NI-vafC6R4nK_ZKqCavvlk8b4cJX40EfyOlYajCgIIs"}"#;
    [KEYS, TOKEN, single].map(|text| text.as_bytes().to_vec()).into()
}
