//! The passwords that bcrypt has found correct, so that a repeated login costs no hash.

use std::collections::HashMap;

use super::guesses::Digest;

/// The most users whose password is remembered. At the limit the cache begins anew.
const USERS_MAX: usize = 65_536;

/// For each user, the keyed digest of its bcrypt hash together with the correct password.
///
/// A new password has a new hash, so the entry of the old password never matches again. The same holds for a user that is deleted
/// and added again.
#[derive(Default)]
pub(super) struct VerifiedPasswords(HashMap<Digest, Digest>);

impl VerifiedPasswords {
    /// The comparison need not take constant time: a client cannot compute digests, so it learns nothing from their bytes.
    pub(super) fn contains(&self, user: &Digest, attempt: &Digest) -> bool {
        self.0.get(user) == Some(attempt)
    }

    pub(super) fn insert(&mut self, user: Digest, attempt: Digest) {
        if self.0.len() >= USERS_MAX {
            self.0.clear();
        }
        self.0.insert(user, attempt);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_always_takes_the_newest_login() {
        let mut verified = VerifiedPasswords::default();
        for user in (0..=USERS_MAX as u128).map(u128::to_le_bytes) {
            verified.insert(user, [1; 16]);
            assert!(verified.contains(&user, &[1; 16]) && verified.0.len() <= USERS_MAX);
        }
    }
}
