//! Simple tokens: a user's name, signed with a key that all members share.
//!
//! ```text
//! base64(version u8 | issued u64 | since u64 | random 8 bytes | name) . base64(HMAC-SHA256 of the first part)
//! ```
//!
//! - Any member can check a token, also one that was restarted or joined after it was made, as long as it is not older than
//!   its TTL.
//! - A member that has seen a token accepts it for a TTL after each use, so a token in use does not end.
//! - `since` is the auth revision at which the user was added or got its password, so a new password ends all tokens. The
//!   key ends when authentication is disabled, and with it all tokens of all users.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use kvorum_auth::{AuthState, Secret};
use kvorum_consensus::Clock;
use kvorum_types::ByteCursor;
use parking_lot::RwLock;

use super::identity::{Identity, Proof};
use super::{KNOWN_TOKENS_MAX, Name};

const VERSION: u8 = 1;
const RANDOM_BYTES: usize = 8;

/// The longest token that is looked at.
const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// Interval at which the time of a token's last use is written.
const USE_INTERVAL: Duration = Duration::from_secs(1);

/// Makes and checks simple tokens.
pub(super) struct SimpleTokens {
    ttl: Duration,
    clock: Clock,
    cached: RwLock<HashMap<Box<[u8]>, Arc<CachedToken>>>,
}

/// A token that was found valid.
struct CachedToken {
    key: Secret,
    name: Name,
    since: u64,
    issued: Duration,
    /// The time of the last use, in milliseconds of this member's clock.
    used_ms: AtomicU64,
}

/// The content of a token.
struct Content {
    issued: Duration,
    since: u64,
    name: Name,
}

/// True for a token of two parts, as a simple one has. A JWT has three.
pub(super) fn has_shape(token: &[u8]) -> bool {
    token.split(|byte| *byte == b'.').count() == 2
}

impl SimpleTokens {
    pub(super) fn new(ttl: Duration, clock: Clock) -> SimpleTokens {
        SimpleTokens { ttl, clock, cached: RwLock::default() }
    }

    /// Makes a token. `now` is the time since 1970.
    pub(super) fn issue(&self, name: &str, since: u64, key: &Secret, now: Duration) -> String {
        let random: [u8; RANDOM_BYTES] = rand::random();
        let mut content = vec![VERSION];
        content.extend(now.as_secs().to_le_bytes());
        content.extend(since.to_le_bytes());
        content.extend(random);
        content.extend(name.as_bytes());
        let signature = hmac::sign(&hmac_key(key), &content);
        format!("{}.{}", BASE64.encode(&content), BASE64.encode(signature))
    }

    /// The user of a token; `None` if the token is not valid.
    pub(super) fn find(
        &self,
        token: &[u8],
        auth_state: &AuthState,
        now: Duration,
    ) -> Option<Identity> {
        let key = auth_state.token_key()?;
        let cached = self.cached.read().get(token).cloned();
        let cached = match cached.filter(|cached| cached.key == *key) {
            Some(cached) => cached,
            None => self.verify_and_cache(token, key, now)?,
        };
        let is_live = self.is_fresh(cached.issued, now) || self.is_in_use(&cached);
        if !is_live {
            return None;
        }
        self.record_use(&cached);
        Some(Identity { name: cached.name.clone(), proof: Proof::Token { since: cached.since } })
    }

    /// Checks a token that this member has not seen yet.
    fn verify_and_cache(
        &self,
        token: &[u8],
        key: &Secret,
        now: Duration,
    ) -> Option<Arc<CachedToken>> {
        let Content { issued, since, name } = open(token, key)?;
        if !self.is_fresh(issued, now) {
            return None;
        }
        let cached =
            CachedToken { key: key.clone(), name, since, issued, used_ms: AtomicU64::new(0) };
        let cached = Arc::new(cached);
        self.record_use(&cached);
        let mut all = self.cached.write();
        if all.len() >= KNOWN_TOKENS_MAX {
            all.retain(|_, cached| cached.key == *key && self.is_in_use(cached));
        }
        // A token beyond the limit is checked again at each use, and ends with its first TTL.
        if all.len() < KNOWN_TOKENS_MAX {
            all.insert(token.into(), cached.clone());
        }
        Some(cached)
    }

    /// True if the token was made less than a TTL ago, on a clock that may be ahead by as much.
    fn is_fresh(&self, issued: Duration, now: Duration) -> bool {
        now.abs_diff(issued) < self.ttl
    }

    fn is_in_use(&self, cached: &CachedToken) -> bool {
        let used = Duration::from_millis(cached.used_ms.load(Ordering::Relaxed));
        self.clock.now().saturating_sub(used) < self.ttl
    }

    fn record_use(&self, cached: &CachedToken) {
        let now_ms = u64::try_from(self.clock.now().as_millis()).unwrap_or(u64::MAX);
        let used_ms = cached.used_ms.load(Ordering::Relaxed);
        // Many requests share a token. They should not write the same memory each time.
        if used_ms == 0 || Duration::from_millis(now_ms.saturating_sub(used_ms)) >= USE_INTERVAL {
            cached.used_ms.store(now_ms, Ordering::Relaxed);
        }
    }
}

fn hmac_key(key: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key.reveal())
}

/// Reads a token if its signature is right.
fn open(token: &[u8], key: &Secret) -> Option<Content> {
    if token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let dot = token.iter().position(|byte| *byte == b'.')?;
    let content = token.get(..dot)?;
    let signature = token.get(dot + 1..)?;
    let content = BASE64.decode(content).ok()?;
    let signature = BASE64.decode(signature).ok()?;
    hmac::verify(&hmac_key(key), &content, &signature).ok()?;
    let mut cursor = ByteCursor::new(&content);
    if cursor.take_u8().ok()? != VERSION {
        return None;
    }
    let issued = cursor.take_u64().ok()?;
    let since = cursor.take_u64().ok()?;
    cursor.take(RANDOM_BYTES).ok()?;
    let name = str::from_utf8(cursor.rest()).ok()?.into();
    Some(Content { issued: Duration::from_secs(issued), since, name })
}

#[cfg(test)]
mod tests {
    use kvorum_auth::Change;

    use super::*;

    const TTL: Duration = Duration::from_secs(300);

    /// A member, the time on its clock in seconds, and an auth state with a key.
    fn member() -> (SimpleTokens, Arc<AtomicU64>) {
        let seconds = Arc::new(AtomicU64::new(1));
        let time = seconds.clone();
        let clock = Clock::new(move || Duration::from_secs(time.load(Ordering::Relaxed)));
        (SimpleTokens::new(TTL, clock), seconds)
    }

    fn auth_state(key: u8) -> AuthState {
        let mut auth_state = AuthState::default();
        auth_state.apply(Change::SetTokenKey { key: Secret::new(vec![key; 32]) }).unwrap();
        auth_state
    }

    #[test]
    fn a_token_is_valid_at_every_member_and_ends_with_its_key() {
        let (first, second, auth_state) = (member().0, member().0, auth_state(1));
        let now = Duration::from_secs(1_000_000);
        let token = first.issue("ada", 7, auth_state.token_key().unwrap(), now);
        for tokens in [&first, &second] {
            let found = tokens.find(token.as_bytes(), &auth_state, now).unwrap();
            assert_eq!((found.name.as_ref(), found.proof), ("ada", Proof::Token { since: 7 }));
            assert!(tokens.find(token.as_bytes(), &self::auth_state(2), now).is_none());
            assert!(tokens.find(token.as_bytes(), &AuthState::default(), now).is_none());
        }
    }

    #[test]
    fn a_token_lives_as_long_as_it_is_used() {
        let ((tokens, clock), auth_state) = (member(), auth_state(1));
        let begun = Duration::from_secs(1_000_000);
        let token = tokens.issue("ada", 7, auth_state.token_key().unwrap(), begun);
        for seconds in [0, 200, 400, 600] {
            clock.store(1 + seconds, Ordering::Relaxed);
            let now = begun + Duration::from_secs(seconds);
            assert!(tokens.find(token.as_bytes(), &auth_state, now).is_some(), "{seconds}");
        }
        clock.store(1 + 600 + 300, Ordering::Relaxed);
        let now = begun + Duration::from_secs(900);
        assert!(tokens.find(token.as_bytes(), &auth_state, now).is_none());
        assert!(member().0.find(token.as_bytes(), &auth_state, now).is_none(), "it is new there");
    }

    #[test]
    fn changed_tokens_are_refused() {
        let ((tokens, _), auth_state) = (member(), auth_state(1));
        let now = Duration::from_secs(1_000_000);
        let token = tokens.issue("ada", 7, auth_state.token_key().unwrap(), now);
        for index in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[index] = if changed[index] == b'A' { b'B' } else { b'A' };
            assert!(tokens.find(&changed, &auth_state, now).is_none(), "{index}");
            assert!(tokens.find(&token.as_bytes()[..index], &auth_state, now).is_none(), "{index}");
        }
    }
}
