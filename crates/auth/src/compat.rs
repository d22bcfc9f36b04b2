//! Former names that released programs use.

use crate::auth_state::AuthState;

/// The former name of [`AuthState`].
#[deprecated(note = "use `AuthState`")]
pub type Rules = AuthState;
