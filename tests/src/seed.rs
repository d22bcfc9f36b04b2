//! The seed from which all random choices of a test run follow.

use std::env;
use std::sync::OnceLock;

/// Environment variable with the seed of an earlier run, to repeat its random choices.
const VARIABLE: &str = "KVORUM_TEST_SEED";

/// Returns the seed given by `KVORUM_TEST_SEED`, if it is set.
pub fn named_seed() -> Option<u64> {
    let named = env::var(VARIABLE).ok()?;
    Some(named.parse().unwrap_or_else(|_| panic!("{VARIABLE} is a number, not {named:?}")))
}

/// Returns the seed of this run, which is the same for all callers: the one given by `KVORUM_TEST_SEED`, or a random
/// one. Prints it to standard error, which cargo shows if a test fails.
pub fn seed() -> u64 {
    static SEED: OnceLock<u64> = OnceLock::new();
    let seed = *SEED.get_or_init(|| named_seed().unwrap_or_else(rand::random));
    say_seed(seed);
    seed
}

/// Prints to standard error how to repeat the random choices that follow from `seed`.
pub fn say_seed(seed: u64) {
    eprintln!("{VARIABLE}={seed}");
}
