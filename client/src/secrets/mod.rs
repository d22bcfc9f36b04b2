//! Keeps secrets out of messages and out of the process list, for `kvorum` and `kvorumctl`. This is not part of the API.
//!
//! | secret | recognised by | hidden in |
//! |---|---|---|
//! | a private key, a JWT, the credentials in a URL | its form, wherever it was given by mistake | messages and the process list |
//! | a password or a token | the flag whose value it is | the process list; messages do not repeat those values |

mod arguments;
mod text;

pub use arguments::{hide_in_process_list, hide_password_in_process_list, redacted_arguments};
pub use text::{contains_secret, redact};

/// Stands for a secret in a text.
pub const REDACTED: &str = "***";
