//! Simple tokens: a user's name, signed with a key that all members share.
//!
//! ```text
//! base64(version u8 | issued u64 | since u64 | random 8 bytes | name) . base64(HMAC-SHA256 of the first part)
//! ```
//!
//! - Any member can check a token, also one that was restarted or joined after it was made, as long as it is not older than
//!   its TTL. `issued` is in seconds on the [`ClusterClock`], so the members' wall clocks may differ or jump.
//! - A member that has seen a token accepts it for a TTL after each use, so a token in use does not end.
//! - `since` is the auth revision at which the user was added or got its password, so a new password ends all tokens. The
//!   key ends when authentication is disabled, and with it all tokens of all users.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use kvorum_auth::{AuthState, Secret};
use kvorum_consensus::{Clock, ClusterClock, ClusterTime};
use kvorum_types::ByteCursor;
use parking_lot::RwLock;

use super::Name;
use super::identity::{Identity, Proof};
use super::token_cache::TokenCache;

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
    cluster_clock: ClusterClock,
    cached: RwLock<TokenCache<Arc<CachedToken>>>,
}

/// A token that was found valid.
struct CachedToken {
    key: Secret,
    name: Name,
    since: u64,
    issued: Duration,
    /// False if the token's age was judged by this member's wall clock, before the member had the cluster's time.
    was_time_agreed: bool,
    /// The times of the first and of the last use, in milliseconds of this member's clock.
    first_used_ms: u64,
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
    pub(super) fn new(ttl: Duration, clock: Clock, cluster_clock: ClusterClock) -> SimpleTokens {
        SimpleTokens { ttl, clock, cluster_clock, cached: RwLock::default() }
    }

    /// Makes a token.
    pub(super) fn issue(&self, name: &str, since: u64, key: &Secret) -> String {
        let random: [u8; RANDOM_BYTES] = rand::random();
        let mut content = vec![VERSION];
        content.extend(self.cluster_clock.now().since_epoch.as_secs().to_le_bytes());
        content.extend(since.to_le_bytes());
        content.extend(random);
        content.extend(name.as_bytes());
        let signature = hmac::sign(&hmac_key(key), &content);
        format!("{}.{}", BASE64.encode(&content), BASE64.encode(signature))
    }

    /// The user of a token; `None` if the token is not valid.
    pub(super) fn find(&self, token: &[u8], auth_state: &AuthState) -> Option<Identity> {
        let key = auth_state.token_key()?;
        let now = self.cluster_clock.now();
        let cached = self.cached.read().get(token).cloned();
        let is_current = |cached: &Arc<CachedToken>| {
            cached.key == *key && cached.was_time_agreed == now.is_agreed
        };
        let cached = match cached.filter(is_current) {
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
        now: ClusterTime,
    ) -> Option<Arc<CachedToken>> {
        let Content { issued, since, name } = open(token, key)?;
        if !self.is_fresh(issued, now) {
            return None;
        }
        let now_ms = self.now_ms();
        let cached = Arc::new(CachedToken {
            key: key.clone(),
            name,
            since,
            issued,
            was_time_agreed: now.is_agreed,
            first_used_ms: now_ms,
            used_ms: AtomicU64::new(now_ms),
        });
        // Short-lived programs use a token once, and must not crowd out the tokens that live on by their use. A token that is not
        // in the cache is still valid for its first TTL.
        let is_expendable = |other: &Arc<CachedToken>| {
            let is_reused = other.used_ms.load(Ordering::Relaxed) > other.first_used_ms;
            other.key != *key || !is_reused || !self.is_in_use(other)
        };
        self.cached.write().insert(token, cached.clone(), is_expendable);
        Some(cached)
    }

    /// True if the token was made less than a TTL ago, by a member whose clock may have been ahead by as much.
    fn is_fresh(&self, issued: Duration, now: ClusterTime) -> bool {
        now.since_epoch.abs_diff(issued) < self.ttl
    }

    fn is_in_use(&self, cached: &CachedToken) -> bool {
        let used = Duration::from_millis(cached.used_ms.load(Ordering::Relaxed));
        self.clock.now().saturating_sub(used) < self.ttl
    }

    fn record_use(&self, cached: &CachedToken) {
        let now_ms = self.now_ms();
        let used_ms = cached.used_ms.load(Ordering::Relaxed);
        // Many requests share a token. They should not write the same memory each time.
        if Duration::from_millis(now_ms.saturating_sub(used_ms)) >= USE_INTERVAL {
            cached.used_ms.store(now_ms, Ordering::Relaxed);
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.clock.now().as_millis()).unwrap_or(u64::MAX)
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
    use kvorum_consensus::WallClock;

    use super::*;
    use crate::api::auth::KNOWN_TOKENS_MAX;

    const TTL: Duration = Duration::from_secs(300);

    /// The cluster's time at the start of each test.
    const BEGUN: Duration = Duration::from_secs(1_000_000);

    /// A member that has the cluster's time, and the seconds on its monotonic clock.
    fn member_at(cluster_time: Duration) -> (SimpleTokens, Arc<AtomicU64>) {
        let (tokens, seconds) = starting_member(Duration::from_secs(1));
        tokens.cluster_clock.follow(cluster_time, true);
        (tokens, seconds)
    }

    /// A member that knows only its own wall clock.
    fn starting_member(wall_time: Duration) -> (SimpleTokens, Arc<AtomicU64>) {
        let seconds = Arc::new(AtomicU64::new(1));
        let time = seconds.clone();
        let clock = Clock::new(move || Duration::from_secs(time.load(Ordering::Relaxed)));
        let cluster_clock = ClusterClock::new(clock.clone());
        cluster_clock.start(&WallClock::new(move || wall_time));
        (SimpleTokens::new(TTL, clock, cluster_clock), seconds)
    }

    fn auth_state(key: u8) -> AuthState {
        let mut auth_state = AuthState::default();
        auth_state.apply(Change::SetTokenKey { key: Secret::new(vec![key; 32]) }).unwrap();
        auth_state
    }

    #[test]
    fn a_token_is_valid_at_every_member_and_ends_with_its_key() {
        let members = [member_at(BEGUN).0, member_at(BEGUN).0];
        let auth_state = auth_state(1);
        let token = members[0].issue("ada", 7, auth_state.token_key().unwrap());
        for tokens in &members {
            let found = tokens.find(token.as_bytes(), &auth_state).unwrap();
            assert_eq!((found.name.as_ref(), found.proof), ("ada", Proof::Token { since: 7 }));
            assert!(tokens.find(token.as_bytes(), &self::auth_state(2)).is_none());
            assert!(tokens.find(token.as_bytes(), &AuthState::default()).is_none());
        }
    }

    #[test]
    fn a_token_lives_as_long_as_it_is_used() {
        let (tokens, clock) = member_at(BEGUN);
        let auth_state = auth_state(1);
        let token = tokens.issue("ada", 7, auth_state.token_key().unwrap());
        for seconds in [0, 200, 400, 600] {
            clock.store(1 + seconds, Ordering::Relaxed);
            assert!(tokens.find(token.as_bytes(), &auth_state).is_some(), "{seconds}");
        }
        let other = member_at(BEGUN + 2 * TTL).0;
        assert!(other.find(token.as_bytes(), &auth_state).is_none(), "it is new there");
        clock.store(1 + 600 + 300, Ordering::Relaxed);
        assert!(tokens.find(token.as_bytes(), &auth_state).is_none());
    }

    #[test]
    fn a_token_in_use_outlives_a_flood_of_logins_before_and_after_it() {
        let (tokens, clock) = member_at(BEGUN);
        let auth_state = auth_state(1);
        let log_in_and_use = || {
            let token = tokens.issue("ada", 7, auth_state.token_key().unwrap());
            assert!(tokens.find(token.as_bytes(), &auth_state).is_some());
            token
        };
        let flood = || (0..=KNOWN_TOKENS_MAX).for_each(|_| drop(log_in_and_use()));
        flood();
        let token = log_in_and_use();
        clock.store(200, Ordering::Relaxed);
        assert!(tokens.find(token.as_bytes(), &auth_state).is_some());
        flood();
        clock.store(400, Ordering::Relaxed);
        assert!(tokens.find(token.as_bytes(), &auth_state).is_some());
    }

    #[test]
    fn a_wall_clock_that_is_behind_at_a_start_revives_no_token_for_good() {
        let auth_state = auth_state(1);
        let token = member_at(BEGUN).0.issue("ada", 7, auth_state.token_key().unwrap());
        let restarted = starting_member(BEGUN).0;
        assert!(restarted.find(token.as_bytes(), &auth_state).is_some());
        restarted.cluster_clock.follow(BEGUN + 2 * TTL, false);
        assert!(restarted.find(token.as_bytes(), &auth_state).is_none());
    }

    #[test]
    fn changed_tokens_are_refused() {
        let tokens = member_at(BEGUN).0;
        let auth_state = auth_state(1);
        let token = tokens.issue("ada", 7, auth_state.token_key().unwrap());
        for index in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[index] = if changed[index] == b'A' { b'B' } else { b'A' };
            assert!(tokens.find(&changed, &auth_state).is_none(), "{index}");
            assert!(tokens.find(&token.as_bytes()[..index], &auth_state).is_none(), "{index}");
        }
    }
}
