//! Passwords: hashed and checked on threads of their own, one at a time for each client.
//!
//! A check takes tens of milliseconds of a core, on purpose. So that nobody can keep others out by trying passwords:
//!
//! - At most [`HASHES_MAX`] hashes are computed at a time, never on a thread that serves clients or applies commands.
//! - Each address has at most one of them. The others queue up behind addresses, not behind requests.
//! - After some different wrong passwords for a user, the address that sent them waits longer each time
//!   ([`guesses`](super::guesses)). Others do not.
//! - No hash is computed for a user that does not exist, or for a wrong password that is repeated. The answer takes as
//!   long as a hash, so its time tells nothing.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use bcrypt::Version;
use kvorum_consensus::Clock;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::guesses::{Digest, Guesses};

/// The most hashes computed at a time.
const HASHES_MAX: usize = 2;

/// The longest password that bcrypt takes in.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;

/// The number of addresses from which those without requests are dropped.
const ADDRESSES_KEPT: usize = 1024;

/// The password is longer than bcrypt can tell apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct PasswordTooLong;

/// Hashes passwords, and checks them.
pub(crate) struct Passwords {
    cost: u32,
    clock: Clock,
    hashing: Arc<Semaphore>,
    /// Addresses, each with the semaphore that its requests wait for.
    waiting: Mutex<HashMap<Option<IpAddr>, Arc<Semaphore>>>,
    /// Guesses for users that exist, and for others. Those cost nothing, and must not crowd the first out.
    guesses: [Mutex<Guesses>; 2],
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
            hashing: Arc::new(Semaphore::new(HASHES_MAX)),
            waiting: Mutex::default(),
            guesses: Default::default(),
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
        let permit = self.permit(from).await;
        let hashed = self.run(permit, move || bcrypt::hash_with_result(password, cost).ok()).await;
        let hashed = hashed.and_then(|(hash, _)| hash);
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
        let guesses = &self.guesses[usize::from(hash.is_none())];
        let guesser = (from, self.digest(&[user.as_bytes()]));
        let password = password.as_bytes().get(..PASSWORD_BYTES_MAX).unwrap_or(password.as_bytes());
        // With the hash, so that a wrong password is checked again once the user has a new one.
        let guess = self.digest(&[hash.unwrap_or_default(), password]);
        let permit = loop {
            let permit = self.permit(from).await;
            if guesses.lock().is_repeated(&guesser, &guess) {
                break None;
            }
            // Asked only now, so that attempts at the same time do not share one wait.
            let delay = guesses.lock().delay(&guesser, self.clock.now());
            if delay.is_zero() {
                break permit;
            }
            drop(permit);
            sleep(delay).await;
        };
        let Some(hash) = hash.filter(|_| permit.is_some()) else {
            if let Some(_permit) = permit {
                guesses.lock().add(guesser, guess, self.clock.now());
            }
            sleep(self.hash_time().await).await;
            return false;
        };
        let password = password.to_vec();
        let hash = String::from_utf8_lossy(hash).into_owned();
        let checked = self.run(permit, move || bcrypt::verify(password, &hash).unwrap_or(false));
        // The next attempt of this address waits until this one is counted.
        let Some((is_right, _permit)) = checked.await else { return false };
        match is_right {
            true => guesses.lock().forgive(&guesser),
            false => guesses.lock().add(guesser, guess, self.clock.now()),
        }
        is_right
    }

    /// Like [`Passwords::verify`], for a password from the member's own settings, which counts as no guess.
    pub(crate) async fn matches(&self, password: String, hash: &[u8]) -> bool {
        let hash = String::from_utf8_lossy(hash).into_owned();
        let checked = self.run(None, move || bcrypt::verify(password, &hash).unwrap_or(false));
        checked.await.is_some_and(|(is_right, _)| is_right)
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
        let measuring = async || self.run(None, measure).await.unwrap_or_default().0;
        *self.hash_time.get_or_init(measuring).await
    }

    /// Waits for the earlier requests of the same address.
    async fn permit(&self, from: Option<IpAddr>) -> Option<OwnedSemaphorePermit> {
        let permit = {
            let mut waiting = self.waiting.lock();
            if waiting.len() >= ADDRESSES_KEPT {
                waiting.retain(|_, permit| Arc::strong_count(permit) > 1);
            }
            waiting.entry(from).or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
        };
        permit.acquire_owned().await.ok()
    }

    /// Runs `work` on a blocking thread, and returns its result with the permit.
    async fn run<T: Send + 'static>(
        &self,
        permit: Option<OwnedSemaphorePermit>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<(T, Option<OwnedSemaphorePermit>)> {
        let hashing = self.hashing.clone().acquire_owned().await.ok()?;
        let done = spawn_blocking(move || {
            // Held until the work is done, also when the client has gone away.
            let _hashing = hashing;
            (work(), permit)
        });
        done.await.ok()
    }
}

#[cfg(test)]
mod tests {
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
        assert!(!passwords.guesses[0].lock().delay(&guesser, passwords.clock.now()).is_zero());
        passwords.hash_time().await;
        let _all_busy = passwords.hashing.acquire_many(HASHES_MAX as u32).await.unwrap();
        let unknown = passwords.verify(None, "bob", "a", None);
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), unknown).await, Ok(false));
    }
}
