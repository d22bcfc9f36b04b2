//! Read access to the newest users, roles and permissions, for other threads.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use kvorum_auth::AuthState;

/// A callback for a new auth state. It must return at once.
pub type AuthListener = Box<dyn Fn() + Send + Sync>;

/// The auth state as of the machine's last publish. Clones read the same one.
///
/// - A new auth state is visible before the keys that were written under it. So whoever takes a view of the keys first, and
///   asks for the auth state then, gets an auth state that is not older than the view.
/// - Until the auth state is known, nobody may do anything.
#[derive(Clone)]
pub struct AuthReader(Arc<PublishedAuthState>);

struct PublishedAuthState {
    /// True if `auth_state` is enabled: the cheapest form to read.
    is_enabled: AtomicBool,
    auth_state: ArcSwap<AuthState>,
    listener: OnceLock<AuthListener>,
}

impl AuthReader {
    /// A reader of an auth state that is not known yet.
    pub(crate) fn closed() -> AuthReader {
        AuthReader(Arc::new(PublishedAuthState {
            is_enabled: AtomicBool::new(true),
            auth_state: ArcSwap::from_pointee(AuthState::closed()),
            listener: OnceLock::new(),
        }))
    }

    /// Makes a new auth state visible. Call it before the store publishes what was written under it.
    pub(crate) fn publish(&self, auth_state: &Arc<AuthState>) {
        if Arc::ptr_eq(&self.0.auth_state.load(), auth_state) {
            return;
        }
        self.0.auth_state.store(auth_state.clone());
        self.0.is_enabled.store(auth_state.is_enabled(), Ordering::Release);
        if let Some(listener) = self.0.listener.get() {
            listener();
        }
    }

    /// True if requests need permissions.
    pub fn is_enabled(&self) -> bool {
        self.0.is_enabled.load(Ordering::Acquire)
    }

    /// The auth state.
    pub fn state(&self) -> Arc<AuthState> {
        self.0.auth_state.load_full()
    }

    /// Sets the callback for a new auth state. To be called once.
    pub fn on_change(&self, listener: AuthListener) {
        // There is one server for a member, so there is no second listener.
        let _ = self.0.listener.set(listener);
    }
}

impl fmt::Debug for AuthReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthReader").field("is_enabled", &self.is_enabled()).finish()
    }
}
