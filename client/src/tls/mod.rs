//! TLS connections to servers.
//!
//! | file | contents |
//! |---|---|
//! | `settings` | [`TlsConfig`], and the address to connect to |
//! | `connector` | certificates and handshakes, with the feature `tls` |
//! | `disabled` | the same names without the feature, so that no other module depends on it |

#[cfg(feature = "tls")]
mod connector;
#[cfg(not(feature = "tls"))]
mod disabled;
mod settings;

#[cfg(feature = "tls")]
pub(crate) use connector::{SecureSocket, TlsClient, TlsConnector, refusal};
#[cfg(not(feature = "tls"))]
pub(crate) use disabled::{SecureSocket, TlsClient, TlsConnector, refusal};
pub(crate) use settings::Address;
pub use settings::TlsConfig;
