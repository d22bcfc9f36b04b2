//! JWTs of another issuer, such as the service account tokens of Kubernetes.
//!
//! ```text
//! --external-jwks-file --every second--> jwks: parse --> file: the keys in use, and the tokens verified with them
//! token --> token: issuer, key, signature, audience, time --> prefix + claim --> the name of an existing user
//! ```
//!
//! A token only names a user. It has no `revision` claim, so it survives changes of users and roles, and each request is checked
//! against the newest permissions.
//!
//! The member fetches nothing, because the issuer may be an API server that stores its data in this very cluster. For the same
//! reason a member starts even if the file is unusable: the API server must be able to start before anybody can fetch its keys.

mod file;
mod jwks;
mod token;

use std::sync::Arc;
use std::time::Duration;

use super::Name;
use crate::config::ExternalJwt;

pub(crate) use self::file::JwksFile;
pub(crate) use self::token::TokenFault;

/// Verifies the tokens of one issuer.
pub(super) struct ExternalTokens {
    options: ExternalJwt,
    pub(super) file: Arc<JwksFile>,
}

impl ExternalTokens {
    /// Reads the keys. This blocks.
    pub(super) fn load(options: &ExternalJwt) -> ExternalTokens {
        ExternalTokens {
            options: options.clone(),
            file: Arc::new(JwksFile::open(&options.jwks_file)),
        }
    }

    /// The user of a token that was verified before with the keys in use, and has not expired. This costs no signature check.
    pub(super) fn find_verified(&self, token: &[u8], now: Duration) -> Option<Name> {
        self.file.keys().find_verified(token).filter(|it| now < it.expiry).map(|it| it.user)
    }

    /// Verifies a token, and returns the name of its user. `now` is the time since 1970.
    pub(super) fn verify(&self, token: &[u8], now: Duration) -> Result<Name, TokenFault> {
        let keys = self.file.keys();
        let verified = token::verify(token, &keys.set, &self.options, now)?;
        keys.remember(token, verified.clone());
        Ok(verified.user)
    }
}

/// For the fuzz target: the name of each usable key in a JWKS file, and the user of `token` under these keys.
pub(crate) fn fuzz(
    file: &[u8],
    token: &[u8],
    options: &ExternalJwt,
    now: Duration,
) -> Option<(Vec<String>, Option<String>)> {
    let keys = jwks::KeySet::parse(file).ok()?;
    let verified = token::verify(token, &keys, options, now).ok();
    Some((keys.names(), verified.map(|verified| verified.user.to_string())))
}

#[cfg(test)]
mod tests;
