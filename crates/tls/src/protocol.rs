//! Versions of TLS, and cipher suites by the names that Go gives them.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

static BOTH: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
static ONLY_TLS12: [&SupportedProtocolVersion; 1] = [&TLS12];
static ONLY_TLS13: [&SupportedProtocolVersion; 1] = [&TLS13];

/// The suites that Go knows and that may be missing here. ChaCha20 is missing in the FIPS build only; the others lack
/// forward secrecy or authenticated encryption.
const OPTIONAL_SUITES: [&str; 19] = [
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// A version of TLS.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Version {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl Version {
    /// Parses etcd's spelling.
    pub fn parse(text: &str) -> Result<Version, ProtocolError> {
        match text {
            "TLS1.2" => Ok(Version::Tls12),
            "TLS1.3" => Ok(Version::Tls13),
            _ => Err(ProtocolError::Version(text.to_owned())),
        }
    }
}

/// The versions and cipher suites that may be negotiated.
///
/// - `min <= max`.
/// - `cipher_suites` holds only known names, and is empty if all suites are allowed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Protocol {
    min: Version,
    max: Version,
    cipher_suites: Vec<String>,
    left_out_suites: Vec<String>,
}

impl Default for Protocol {
    fn default() -> Protocol {
        Protocol {
            min: Version::Tls12,
            max: Version::Tls13,
            cipher_suites: Vec::new(),
            left_out_suites: Vec::new(),
        }
    }
}

/// Error in the choice of versions or cipher suites.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ProtocolError {
    /// Not a version.
    #[error("unexpected TLS version {0:?} (must be one of: TLS1.2, TLS1.3)")]
    Version(String),
    /// The lowest version is above the highest.
    #[error("min version (TLS1.3) is greater than max version (TLS1.2)")]
    Order,
    /// A cipher suite that is unknown, or the first of a list of which none can be offered.
    #[error("unexpected TLS cipher suite {name:?} (must be one of: {})", .known.join(", "))]
    CipherSuite {
        /// The name as given.
        name: String,
        /// The names that can be given.
        known: Vec<String>,
    },
    /// All suites of TLS 1.3 are always allowed, as in Go.
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    FixedSuites,
}

impl Protocol {
    /// Checks a choice. Without `cipher_suites`, all are allowed; those of TLS 1.3 always are. Suites that Go
    /// knows and that are not offered here are left out, if another one remains.
    pub fn new(
        min: Version,
        max: Version,
        cipher_suites: Vec<String>,
    ) -> Result<Protocol, ProtocolError> {
        if min > max {
            return Err(ProtocolError::Order);
        }
        if min == Version::Tls13 && !cipher_suites.is_empty() {
            return Err(ProtocolError::FixedSuites);
        }
        let mut known = known_suites();
        let names = cipher_suites.iter().map(|name| full_name(name));
        let (offered, left_out_suites): (Vec<_>, Vec<_>) =
            names.partition(|name| known.contains(name));
        let unknown = left_out_suites.iter().find(|name| !OPTIONAL_SUITES.contains(&name.as_str()));
        // Only the names of TLS 1.2 say what the key exchange is combined with.
        known.retain(|name| max == Version::Tls13 || name.contains("_WITH_"));
        let has_usable = offered.iter().any(|name| known.contains(name));
        if let Some(name) = unknown.or(cipher_suites.first().filter(|_| !has_usable)) {
            return Err(ProtocolError::CipherSuite { name: name.clone(), known });
        }
        Ok(Protocol { min, max, cipher_suites: offered, left_out_suites })
    }

    /// The cipher suites that were chosen and are not offered.
    pub fn left_out_suites(&self) -> &[String] {
        &self.left_out_suites
    }

    /// The cryptography, reduced to the chosen cipher suites. As in Go, those with AES-128 come first: they need less work.
    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = aws_lc_rs::default_provider();
        provider.cipher_suites.sort_by_key(|suite| !go_name(suite).contains("AES_128_GCM"));
        if !self.cipher_suites.is_empty() {
            provider.cipher_suites.retain(|suite| {
                matches!(suite, SupportedCipherSuite::Tls13(_))
                    || self.cipher_suites.contains(&go_name(suite))
            });
        }
        Arc::new(provider)
    }

    /// The allowed versions, the highest first.
    pub(crate) fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        match (self.min, self.max) {
            (Version::Tls12, Version::Tls13) => &BOTH,
            (_, Version::Tls12) => &ONLY_TLS12,
            (Version::Tls13, _) => &ONLY_TLS13,
        }
    }
}

/// True if all cryptography of TLS is that of AWS-LC's module for FIPS 140-3. The feature `fips` decides.
pub fn is_fips() -> bool {
    aws_lc_rs::default_provider().fips()
}

/// Go has older names for two suites.
fn full_name(name: &str) -> String {
    match name {
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => {
            format!("{name}_SHA256")
        }
        _ => name.to_owned(),
    }
}

fn known_suites() -> Vec<String> {
    aws_lc_rs::default_provider().cipher_suites.iter().map(go_name).collect()
}

/// The library calls the suites of TLS 1.3 `TLS13_...`, and Go `TLS_...`.
fn go_name(suite: &SupportedCipherSuite) -> String {
    let name = format!("{:?}", suite.suite());
    name.replacen("TLS13_", "TLS_", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suites(names: &[&str]) -> Result<Protocol, ProtocolError> {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Protocol::new(Version::Tls12, Version::Tls13, names)
    }

    /// The suites that remain of these: those of TLS 1.3, and the others.
    fn remaining(names: &[&str]) -> (Vec<String>, Vec<String>) {
        let provider = suites(names).unwrap().provider();
        let names = provider.cipher_suites.iter().map(go_name);
        names.partition(|name| !name.contains("_WITH_"))
    }

    #[test]
    fn suites_are_chosen_by_the_names_of_go() {
        let (all, _) = remaining(&[]);
        let chosen = ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_AES_128_GCM_SHA256"];
        let (new, old) = remaining(&chosen);
        assert_eq!(new, all, "those of TLS 1.3 stay");
        assert_eq!(old, ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]);
    }

    /// ChaCha20 is not among the algorithms of FIPS 140-3.
    #[test]
    fn chacha20_has_an_older_name_and_is_missing_in_the_fips_build() {
        const OLDER: &str = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
        if cfg!(feature = "fips") {
            assert!(matches!(suites(&[OLDER]), Err(ProtocolError::CipherSuite { .. })));
        } else {
            assert_eq!(remaining(&[OLDER]).1, ["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"]);
        }
    }

    #[test]
    fn weak_suites_are_left_out() {
        const SAFE: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        let list = ["TLS_RSA_WITH_AES_256_GCM_SHA384", SAFE, "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"];
        assert_eq!(remaining(&list).1, [SAFE]);
        assert_eq!(suites(&list).unwrap().left_out_suites(), [list[0], list[2]]);
    }

    #[test]
    fn a_list_with_an_unknown_suite_or_no_usable_one_is_refused() {
        const WEAK: &str = "TLS_RSA_WITH_AES_128_CBC_SHA";
        let only_tls12 = |names: [&str; 2]| {
            Protocol::new(Version::Tls12, Version::Tls12, names.map(str::to_owned).to_vec())
        };
        for (refused, name) in [
            (suites(&[WEAK]), WEAK),
            (suites(&["TLS_AES_128_GCM_SHA256", "TLS_TYPO"]), "TLS_TYPO"),
            (only_tls12([WEAK, "TLS_AES_128_GCM_SHA256"]), WEAK),
        ] {
            let refused = refused.unwrap_err().to_string();
            assert!(
                refused.starts_with(&format!("unexpected TLS cipher suite {name:?}")),
                "{refused}"
            );
            assert!(refused.contains("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, "), "{refused}");
        }
    }

    #[test]
    fn the_feature_decides_on_the_module() {
        assert_eq!(is_fips(), cfg!(feature = "fips"));
    }

    #[test]
    fn versions_are_in_order() {
        let choice = |min, max, suites: &[&str]| {
            let suites = suites.iter().map(|name| (*name).to_owned()).collect();
            Protocol::new(min, max, suites).map(|protocol| protocol.versions().len())
        };
        assert_eq!(choice(Version::Tls12, Version::Tls13, &[]), Ok(2));
        assert_eq!(choice(Version::Tls13, Version::Tls13, &[]), Ok(1));
        assert_eq!(choice(Version::Tls12, Version::Tls12, &[]), Ok(1));
        assert_eq!(choice(Version::Tls13, Version::Tls12, &[]), Err(ProtocolError::Order));
        let fixed = choice(Version::Tls13, Version::Tls13, &["TLS_AES_128_GCM_SHA256"]);
        assert_eq!(fixed, Err(ProtocolError::FixedSuites));
        assert!(Version::parse("TLS1.1").is_err());
    }
}
