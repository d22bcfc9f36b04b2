//! The passwords that bcrypt has found correct, so that a repeated login costs no hash.

use std::collections::HashMap;

use super::guesses::Digest;

/// The most users whose password is remembered. At the limit the cache begins anew.
const USERS_MAX: usize = 65_536;

/// The correct password of each user, with the bcrypt hash that it was checked against. All three are keyed digests.
///
/// A new password has a new hash, so the entry of the old password is never returned again. The same holds for a user that is deleted
/// and added again.
#[derive(Default)]
pub(super) struct VerifiedPasswords(HashMap<Digest, Entry>);

struct Entry {
    hash: Digest,
    password: Digest,
}

impl VerifiedPasswords {
    /// The correct password of a user that has this hash now, if it is known.
    pub(super) fn get(&self, user: &Digest, hash: &Digest) -> Option<Digest> {
        self.0.get(user).filter(|entry| entry.hash == *hash).map(|entry| entry.password)
    }

    pub(super) fn insert(&mut self, user: Digest, hash: Digest, password: Digest) {
        if self.0.len() >= USERS_MAX {
            self.0.clear();
        }
        self.0.insert(user, Entry { hash, password });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_always_takes_the_newest_login() {
        let mut verified = VerifiedPasswords::default();
        for user in (0..=USERS_MAX as u128).map(u128::to_le_bytes) {
            verified.insert(user, [1; 16], [2; 16]);
            assert_eq!(verified.get(&user, &[1; 16]), Some([2; 16]));
            assert!(verified.0.len() <= USERS_MAX);
        }
    }
}
