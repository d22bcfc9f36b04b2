//! Passwords: hashed with bcrypt, and checked so that logins are fast and guessing is slow.
//!
//! The attempts of one address for one user are checked one after the other, in these steps:
//!
//! | step | if | then |
//! |---|---|---|
//! | 1 | this password was found wrong before | it is refused without a hash, and is no new guess |
//! | 2 | the address has guessed too often | the attempt waits ([`guesses`]) |
//! | 3 | this password was found correct before | it is accepted without a hash ([`verified`]) |
//! | 4 | otherwise | it counts as a guess, and bcrypt decides ([`pool`]) |
//!
//! For example, when 100 clients behind one proxy log in as `app` together, the first reaches step 4, and the others end at step 3.
//!
//! The cache of step 3 must not make guessing faster. So the delay comes before it, and step 4 counts the guess before the hash:
//! a client could otherwise hang up as soon as the answer is late, and try the next password for free.
//!
//! No hash is computed for a user that does not exist. A refusal without a hash takes as long as a hash, so its time tells nothing.

mod guesses;
mod keyed;
mod pool;
mod verified;

use std::net::IpAddr;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use bcrypt::Version;
use kvorum_consensus::Clock;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::sleep;

use self::guesses::{Digest, Guesser, Guesses};
use self::keyed::{KeyedPermit, KeyedSemaphore};
use self::pool::HashPool;
use self::verified::VerifiedPasswords;

/// The longest password that bcrypt takes in.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;

/// The password is longer than bcrypt can tell apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct PasswordTooLong;

/// Hashes passwords, and checks them.
pub(crate) struct Passwords {
    cost: u32,
    clock: Clock,
    pool: HashPool,
    /// Lets one attempt of each address for each user run, so that attempts at the same time do not share one delay.
    turns: KeyedSemaphore<Guesser>,
    guesses_for_users: Arc<Mutex<Guesses>>,
    /// Guesses for users that do not exist. They cost nothing, and must not crowd the others out.
    guesses_for_nobody: Mutex<Guesses>,
    verified: Arc<Mutex<VerifiedPasswords>>,
    /// The key of all digests, random in each process.
    key: hmac::Key,
    /// The time that one hash takes, once it was needed.
    hash_time: OnceCell<Duration>,
}

impl Passwords {
    pub(super) fn new(cost: u32, clock: Clock) -> Passwords {
        Passwords {
            cost,
            clock,
            pool: HashPool::new(available_parallelism().map_or(1, NonZero::get)),
            turns: KeyedSemaphore::new(1),
            guesses_for_users: Arc::default(),
            guesses_for_nobody: Mutex::default(),
            verified: Arc::default(),
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            hash_time: OnceCell::new(),
        }
    }

    /// Hashes a new password for a client at `from`.
    pub(crate) async fn hash(
        &self,
        from: Option<IpAddr>,
        password: String,
    ) -> Result<Vec<u8>, PasswordTooLong> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(PasswordTooLong);
        }
        let cost = self.cost;
        let hashing = self.pool.run(from, move || bcrypt::hash_with_result(password, cost).ok());
        let hashed = hashing.await.flatten();
        // Etcd's tools expect its version of the format.
        let hashed = hashed.map(|hash| hash.format_for_version(Version::TwoA));
        hashed.map(String::into_bytes).ok_or(PasswordTooLong)
    }

    /// True if `password` is the one that was hashed. Without a `hash` it takes as long, and is false.
    pub(crate) async fn verify(
        &self,
        from: Option<IpAddr>,
        user: &str,
        password: &str,
        hash: Option<&[u8]>,
    ) -> bool {
        let user = self.digest(&[user.as_bytes()]);
        let guesser = (from, user);
        let password = password.as_bytes().get(..PASSWORD_BYTES_MAX).unwrap_or(password.as_bytes());
        // With the hash, so that every password is checked again once the user has a new one.
        let attempt = self.digest(&[hash.unwrap_or_default(), password]);
        let guesses =
            if hash.is_some() { &*self.guesses_for_users } else { &self.guesses_for_nobody };

        let Some(turn) = self.wait_for_turn(guesses, guesser, &attempt).await else {
            return self.refuse_without_hash().await;
        };
        // This forgives no earlier guess. Otherwise each login behind a proxy would give a guesser at that address new free guesses.
        if hash.is_some() && self.verified.lock().contains(&user, &attempt) {
            return true;
        }
        guesses.lock().count(guesser, self.clock.now());
        let Some(hash) = hash else {
            guesses.lock().record_wrong(&guesser, attempt, self.clock.now());
            drop(turn);
            return self.refuse_without_hash().await;
        };

        // The thread records the result itself, so that a client that has timed out finds its password in the cache when it retries.
        let compare = bcrypt_check(password, hash);
        let guesses = self.guesses_for_users.clone();
        let verified = self.verified.clone();
        let clock = self.clock.clone();
        let check = move || {
            let is_right = compare();
            if is_right {
                verified.lock().insert(user, attempt);
                guesses.lock().forgive(&guesser);
            } else {
                guesses.lock().record_wrong(&guesser, attempt, clock.now());
            }
            drop(turn);
            is_right
        };
        self.pool.run(from, check).await.unwrap_or(false)
    }

    /// Like [`Passwords::verify`], for a password from the member's own settings, which counts as no guess.
    pub(crate) async fn matches(&self, password: String, hash: &[u8]) -> bool {
        self.pool.run(None, bcrypt_check(password.as_bytes(), hash)).await.unwrap_or(false)
    }

    /// Waits for the earlier attempts of `guesser`, and for its delay. `None` if this attempt is known to be wrong.
    async fn wait_for_turn(
        &self,
        guesses: &Mutex<Guesses>,
        guesser: Guesser,
        attempt: &Digest,
    ) -> Option<KeyedPermit<Guesser>> {
        loop {
            let turn = self.turns.acquire(guesser).await;
            if guesses.lock().is_repeated(&guesser, attempt) {
                return None;
            }
            let delay = guesses.lock().delay(&guesser, self.clock.now());
            if delay.is_zero() {
                return Some(turn);
            }
            drop(turn);
            sleep(delay).await;
        }
    }

    /// Returns false, after the time of a hash.
    async fn refuse_without_hash(&self) -> bool {
        sleep(self.hash_time().await).await;
        false
    }

    fn digest(&self, parts: &[&[u8]]) -> Digest {
        let mut context = hmac::Context::with_key(&self.key);
        parts.iter().for_each(|part| context.update(part));
        *context.sign().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
    }

    /// The time that one hash takes.
    async fn hash_time(&self) -> Duration {
        let cost = self.cost;
        let measure = move || {
            let start = Instant::now();
            let _ = bcrypt::hash_with_result("", cost);
            start.elapsed()
        };
        let measuring = async || self.pool.run(None, measure).await.unwrap_or_default();
        *self.hash_time.get_or_init(measuring).await
    }
}

/// The work of comparing a password with a hash, for another thread.
fn bcrypt_check(password: &[u8], hash: &[u8]) -> impl FnOnce() -> bool + Send + use<> {
    let password = password.to_vec();
    let hash = String::from_utf8_lossy(hash).into_owned();
    move || bcrypt::verify(password, &hash).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn passwords() -> Passwords {
        Passwords::new(4, Clock::new(|| Duration::from_secs(1)))
    }

    #[tokio::test]
    async fn hashes_are_etcds_and_its_hashes_are_accepted() {
        let passwords = passwords();
        let hash = passwords.hash(None, "secret".to_owned()).await.unwrap();
        assert!(hash.starts_with(b"$2a$04$"));
        for (password, is_right) in [("secret", true), ("Secret", false), ("", false)] {
            let checked = passwords.verify(None, "ada", password, Some(&hash)).await;
            assert_eq!(checked, is_right, "{password}");
        }
        assert!(!passwords.verify(None, "bob", "secret", None).await);
        assert!(passwords.hash(None, "a".repeat(72)).await.is_ok());
        assert_eq!(passwords.hash(None, "a".repeat(73)).await, Err(PasswordTooLong));
    }

    /// The clock stands still, so a delay would never end.
    #[tokio::test]
    async fn an_old_password_and_unknown_users_delay_nobody() {
        let passwords = passwords();
        let hash = passwords.hash(None, "new".to_owned()).await.unwrap();
        let attempts = async {
            for number in 0..20 {
                assert!(!passwords.verify(None, "ada", "old", Some(&hash)).await);
                assert!(!passwords.verify(None, &number.to_string(), "old", None).await);
            }
            assert!(passwords.verify(None, "ada", "new", Some(&hash)).await);
            let changed_back = passwords.hash(None, "old".to_owned()).await.unwrap();
            assert!(passwords.verify(None, "ada", "old", Some(&changed_back)).await);
        };
        tokio::time::timeout(Duration::from_secs(60), attempts).await.expect("nothing waits");
    }

    #[tokio::test]
    async fn unknown_users_need_no_hash_and_new_guesses_wait() {
        let passwords = passwords();
        let hash = passwords.hash(None, "right".to_owned()).await.unwrap();
        for guess in ["a", "b", "c"] {
            assert!(!passwords.verify(None, "ada", guess, Some(&hash)).await);
        }
        let guesser = (None, passwords.digest(&[b"ada"]));
        assert!(
            !passwords.guesses_for_users.lock().delay(&guesser, passwords.clock.now()).is_zero()
        );
        passwords.hash_time().await;
        let _all_busy = passwords.pool.occupy();
        let unknown = passwords.verify(None, "bob", "a", None);
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), unknown).await, Ok(false));
    }

    #[tokio::test]
    async fn a_repeated_login_needs_no_hash_until_the_password_changes() {
        let passwords = passwords();
        let old = passwords.hash(None, "old".to_owned()).await.unwrap();
        let new = passwords.hash(None, "new".to_owned()).await.unwrap();
        assert!(passwords.verify(None, "ada", "old", Some(&old)).await);

        let all_busy = passwords.pool.occupy();
        let elsewhere = Some([10, 0, 0, 1].into());
        assert_eq!(
            passwords.verify(elsewhere, "ada", "old", Some(&old)).now_or_never(),
            Some(true)
        );
        drop(all_busy);
        assert!(!passwords.verify(None, "ada", "old", Some(&new)).await);
        assert!(!passwords.verify(None, "ada", "old", None).await, "the user was deleted");
    }

    /// A correct password is answered at once and a wrong one is not, so a guesser need not wait for the answer. The clock
    /// stands still, so the delay never ends.
    #[tokio::test]
    async fn a_guesser_that_hangs_up_early_is_delayed_before_the_cache_answers() {
        let passwords = passwords();
        let hash = passwords.hash(None, "right".to_owned()).await.unwrap();
        assert!(passwords.verify(None, "ada", "right", Some(&hash)).await);

        let _all_busy = passwords.pool.occupy();
        let try_once =
            |from, password| passwords.verify(from, "ada", password, Some(&hash)).now_or_never();
        let guesser = Some([10, 0, 0, 1].into());
        for guess in ["a", "b"] {
            assert_eq!(try_once(guesser, guess), None);
        }
        assert_eq!(try_once(guesser, "right"), Some(true), "another client at that address");
        assert_eq!(try_once(guesser, "c"), None);
        assert_eq!(try_once(guesser, "right"), None);
        assert_eq!(try_once(None, "right"), Some(true));
    }
}
