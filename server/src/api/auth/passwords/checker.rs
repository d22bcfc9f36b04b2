//! The steps of a login, and the hashing of new passwords.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use bcrypt::{HashParts, Version};
use kvorum_consensus::Clock;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::sleep;

use super::guesses::{Digest, Guesser, Guesses};
use super::keyed::{KeyedPermit, KeyedSemaphore};
use super::pool::HashPool;

/// The longest password that bcrypt takes in.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;
/// Maximum number of users whose password is remembered. At the limit the cache begins anew.
const USERS_MAX: usize = 65_536;

/// The password is longer than bcrypt can tell apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct PasswordTooLong;

/// Hashes passwords, and checks them.
pub(crate) struct Passwords {
    cost: u32,
    pool: HashPool,
    /// Lets one attempt of each address for each user run, so that attempts at the same time do not share one delay.
    turns: KeyedSemaphore<Guesser>,
    history: Arc<History>,
    /// The key of all digests, random in each process.
    key: hmac::Key,
    /// The time of one hash at `cost`. It is measured only if a refusal comes before the first real check.
    measured_hash_time: OnceCell<Duration>,
}

/// The results of earlier attempts. The threads that hash write them too.
struct History {
    clock: Clock,
    guesses_for_users: Mutex<Guesses>,
    /// Guesses for users that do not exist. They cost nothing, and must not crowd the others out.
    guesses_for_nobody: Mutex<Guesses>,
    verified: Mutex<VerifiedPasswords>,
    latest_hash_time: Mutex<Option<Duration>>,
}

/// One login, as keyed digests.
#[derive(Clone, Copy)]
struct Attempt {
    guesser: Guesser,
    /// The user's bcrypt hash. `None` if the user does not exist.
    hash: Option<Digest>,
    /// The password together with that hash, so that a wrong password is checked again once the user has a new one.
    password: Digest,
    /// False for a password with a zero byte. bcrypt repeats a password with zeros in between, so `a\0a` is as correct as `a`, and
    /// unequal digests would prove nothing.
    is_cacheable: bool,
}

impl Passwords {
    pub(crate) fn new(cost: u32, clock: Clock) -> Passwords {
        let history = History {
            clock,
            guesses_for_users: Mutex::default(),
            guesses_for_nobody: Mutex::default(),
            verified: Mutex::default(),
            latest_hash_time: Mutex::default(),
        };
        Passwords {
            cost,
            pool: HashPool::new(available_parallelism().map_or(1, NonZero::get)),
            turns: KeyedSemaphore::new(1),
            history: Arc::new(history),
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            measured_hash_time: OnceCell::new(),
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

    /// Like [`Passwords::hash`], but returns `old_hash` if that is a hash of this password, at the configured cost.
    pub(crate) async fn rehash(
        &self,
        from: Option<IpAddr>,
        password: String,
        old_hash: &[u8],
    ) -> Result<Vec<u8>, PasswordTooLong> {
        let parts = str::from_utf8(old_hash).ok().and_then(|hash| hash.parse::<HashParts>().ok());
        if parts.is_none_or(|parts| parts.get_cost() != self.cost) {
            return self.hash(from, password).await;
        }
        // Both run at once, so that a new password takes no longer than one hash.
        let comparing = self.pool.run(from, bcrypt_comparison(password.as_bytes(), old_hash));
        let (is_same, new_hash) = tokio::join!(comparing, self.hash(from, password.clone()));
        let new_hash = new_hash?;
        Ok(if is_same == Some(true) { old_hash.to_vec() } else { new_hash })
    }

    /// True if `password` is the one that was hashed. Without a `hash` it takes as long, and is false.
    pub(crate) async fn verify(
        &self,
        from: Option<IpAddr>,
        user: &str,
        password: &str,
        hash: Option<&[u8]>,
    ) -> bool {
        let password = password.as_bytes().get(..PASSWORD_BYTES_MAX).unwrap_or(password.as_bytes());
        let attempt = self.attempt(from, user, password, hash);
        let Some(turn) = self.wait_for_turn(&attempt).await else {
            return self.refuse_without_hash().await;
        };
        let hash = match (hash, self.history.ask_cache(&attempt)) {
            (Some(hash), None) => hash,
            // This forgives no earlier guess. Otherwise each login behind a proxy would give a guesser there new free guesses.
            (Some(_), Some(true)) => return true,
            (Some(_), Some(false)) | (None, _) => {
                self.history.record_wrong(&attempt);
                drop(turn);
                return self.refuse_without_hash().await;
            }
        };
        // The thread records the result and ends the turn, so both happen even if the client has timed out meanwhile.
        let compare = bcrypt_comparison(password, hash);
        let history = self.history.clone();
        let check = move || {
            let is_correct = history.check(&attempt, compare);
            drop(turn);
            is_correct
        };
        self.pool.run(from, check).await.unwrap_or(false)
    }

    /// Like [`Passwords::verify`], for a password from the member's own settings, which counts as no guess.
    pub(crate) async fn matches(&self, password: String, hash: &[u8]) -> bool {
        self.pool.run(None, bcrypt_comparison(password.as_bytes(), hash)).await.unwrap_or(false)
    }

    fn attempt(
        &self,
        from: Option<IpAddr>,
        user: &str,
        password: &[u8],
        hash: Option<&[u8]>,
    ) -> Attempt {
        // The digest of the hash has a fixed length, so no password can pass for a part of the hash.
        let hash = hash.map(|hash| self.digest(&[hash]));
        Attempt {
            guesser: (from, self.digest(&[user.as_bytes()])),
            hash,
            password: self.digest(&[&hash.unwrap_or_default(), password]),
            is_cacheable: !password.contains(&0),
        }
    }

    /// Waits for the earlier attempts of the same guesser, and for its delay. `None` if this attempt repeats a wrong password.
    async fn wait_for_turn(&self, attempt: &Attempt) -> Option<KeyedPermit<Guesser>> {
        let guesses = self.history.guesses(attempt);
        loop {
            let turn = self.turns.acquire(attempt.guesser).await;
            if guesses.lock().is_repeated(&attempt.guesser, &attempt.password) {
                return None;
            }
            let delay = guesses.lock().delay(&attempt.guesser, self.history.clock.now());
            if delay.is_zero() {
                return Some(turn);
            }
            drop(turn);
            sleep(delay).await;
        }
    }

    /// Returns false, after the time of a hash.
    async fn refuse_without_hash(&self) -> bool {
        let latest = *self.history.latest_hash_time.lock();
        match latest {
            Some(hash_time) => sleep(hash_time).await,
            None => sleep(self.measure_hash_time().await).await,
        }
        false
    }

    async fn measure_hash_time(&self) -> Duration {
        let cost = self.cost;
        let measure = move || {
            let start = Instant::now();
            let _ = bcrypt::hash_with_result("", cost);
            start.elapsed()
        };
        let measuring = async || self.pool.run(None, measure).await.unwrap_or_default();
        *self.measured_hash_time.get_or_init(measuring).await
    }

    fn digest(&self, parts: &[&[u8]]) -> Digest {
        let mut context = hmac::Context::with_key(&self.key);
        parts.iter().for_each(|part| context.update(part));
        *context.sign().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
    }
}

impl History {
    fn guesses(&self, attempt: &Attempt) -> &Mutex<Guesses> {
        if attempt.hash.is_some() { &self.guesses_for_users } else { &self.guesses_for_nobody }
    }

    /// True if the password is correct, false if it is wrong, and `None` if only bcrypt can tell.
    fn ask_cache(&self, attempt: &Attempt) -> Option<bool> {
        let (_, user) = attempt.guesser;
        let hash = attempt.hash.filter(|_| attempt.is_cacheable)?;
        // This need not take constant time: a client cannot compute digests, so it learns nothing from their bytes.
        self.verified.lock().get(&user, &hash).map(|correct| correct == attempt.password)
    }

    /// Decides an attempt that has waited for a thread, and records the result. This blocks for the time of a hash.
    fn check(&self, attempt: &Attempt, compare: impl FnOnce() -> bool) -> bool {
        // A login from another address may have filled the cache during the wait.
        let is_correct = self.ask_cache(attempt).unwrap_or_else(|| {
            let start = Instant::now();
            let is_correct = compare();
            *self.latest_hash_time.lock() = Some(start.elapsed());
            is_correct
        });
        if !is_correct {
            self.record_wrong(attempt);
            return false;
        }
        let (_, user) = attempt.guesser;
        if let Some(hash) = attempt.hash.filter(|_| attempt.is_cacheable) {
            self.verified.lock().insert(user, hash, attempt.password);
        }
        self.guesses(attempt).lock().forgive(&attempt.guesser);
        true
    }

    fn record_wrong(&self, attempt: &Attempt) {
        self.guesses(attempt).lock().add(attempt.guesser, attempt.password, self.clock.now());
    }
}

/// The correct password of each user, with the bcrypt hash that it was checked against, so that a repeated login costs no hash.
/// All three are keyed digests.
///
/// A new password has a new hash, so the entry of the old password is never returned again. The same holds for a user that is deleted
/// and added again.
#[derive(Default)]
struct VerifiedPasswords(HashMap<Digest, Entry>);

struct Entry {
    hash: Digest,
    password: Digest,
}

impl VerifiedPasswords {
    /// The correct password of a user that has this hash now, if it is known.
    fn get(&self, user: &Digest, hash: &Digest) -> Option<Digest> {
        self.0.get(user).filter(|entry| entry.hash == *hash).map(|entry| entry.password)
    }

    fn insert(&mut self, user: Digest, hash: Digest, password: Digest) {
        if self.0.len() >= USERS_MAX {
            self.0.clear();
        }
        self.0.insert(user, Entry { hash, password });
    }
}

/// The work of comparing a password with a hash, for another thread.
fn bcrypt_comparison(password: &[u8], hash: &[u8]) -> impl FnOnce() -> bool + Send + use<> {
    let password = password.to_vec();
    let hash = String::from_utf8_lossy(hash).into_owned();
    move || bcrypt::verify(password, &hash).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_password_keeps_its_hash_only_at_the_configured_cost() {
        let passwords = passwords();
        for (cost, password, is_kept) in [(4, "old", true), (4, "new", false), (5, "old", false)] {
            let old_hash = bcrypt::hash("old", cost).unwrap().into_bytes();
            let hash = passwords.rehash(None, password.to_owned(), &old_hash).await.unwrap();
            assert_eq!(hash == old_hash, is_kept, "{password} after cost {cost}");
            assert!(passwords.matches(password.to_owned(), &hash).await);
        }
    }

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
        let History { guesses_for_users, clock, .. } = &*passwords.history;
        assert!(!guesses_for_users.lock().delay(&guesser, clock.now()).is_zero());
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

    #[tokio::test]
    async fn logins_from_many_addresses_that_wait_together_share_one_hash() {
        let passwords = passwords();
        let waiting = (0..40).map(|host| {
            passwords.attempt(Some([10, 0, 0, host].into()), "app", b"right", Some(b"hash"))
        });
        let mut hash_count = 0;
        for attempt in waiting {
            let compare = || {
                hash_count += 1;
                true
            };
            assert!(passwords.history.check(&attempt, compare));
        }
        assert_eq!(hash_count, 1);
    }

    #[tokio::test]
    async fn a_correct_password_that_times_out_in_the_queue_is_no_guess() {
        let passwords = passwords();
        let hash = passwords.hash(None, "right".to_owned()).await.unwrap();
        let _all_busy = passwords.pool.occupy();
        for _ in 0..10 {
            assert_eq!(passwords.verify(None, "ada", "right", Some(&hash)).now_or_never(), None);
        }
        let History { guesses_for_users, clock, .. } = &*passwords.history;
        let guesser = (None, passwords.digest(&[b"ada"]));
        assert_eq!(guesses_for_users.lock().delay(&guesser, clock.now()), Duration::ZERO);
    }

    #[tokio::test]
    async fn the_cache_answers_as_bcrypt_would() {
        let passwords = passwords();
        let hash = passwords.hash(None, "a".to_owned()).await.unwrap();
        for password in ["a\0a", "a", "a\0a"] {
            assert!(passwords.verify(None, "ada", password, Some(&hash)).await, "{password:?}");
        }
        // An empty new password stores an empty hash, which locks the account.
        let old_hash_and_password = format!("{}a", String::from_utf8(hash).unwrap());
        assert!(!passwords.verify(None, "ada", &old_hash_and_password, Some(b"")).await);
    }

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
