//! The limit on open files of the test's process.

use std::sync::Once;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit that macOS always grants (`OPEN_MAX`). It may refuse its hard limit, which is usually unlimited.
const FALLBACK_LIMIT: u64 = 10_240;

/// Raises the limit as far as the system allows. A member has some thirty sockets and pollers, and many tests may run in
/// one process, whose limit is often 1,024.
pub(crate) fn raise_limit() {
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let set = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
        if set(maximum).is_err() && current.is_some_and(|current| current < FALLBACK_LIMIT) {
            // If it stays, a test that needs more fails with an error that says so.
            let _ = set(Some(FALLBACK_LIMIT));
        }
    });
}
