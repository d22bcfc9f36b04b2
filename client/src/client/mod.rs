//! The client: connections, token and settings, which all calls share.
//!
//! | file | contents |
//! |---|---|
//! | `settings` | constructors, and clones with other settings |
//! | `call` | the retry loop behind every call |
//! | `session` | the token, which calls carry and which is itself the answer to one |
//! | `proxy` | calls on behalf of other clients |

mod call;
mod proxy;
mod session;
mod settings;
mod token_file;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Extensions;

use self::session::Session;
use crate::config::Config;
use crate::connections::Connections;
use crate::namespace::Namespace;
use crate::ordering::LatestRevision;
use crate::tls::TlsConfig;

/// A client of one cluster.
///
/// Clones are cheap and share connections and token: create one client per program, and give each task a clone. The
/// client connects at the first call, not when it is created.
#[derive(Clone)]
pub struct Client {
    pub(crate) connections: Connections,
    /// Certificates for `https` endpoints. `None`: the CAs of the system.
    tls: Option<Arc<TlsConfig>>,
    pub(crate) session: Arc<Session>,
    config: Arc<Config>,
    /// Deadline of one call, counted from its start. Set by the configuration or by `with_timeout`.
    timeout: Duration,
    pub(crate) require_leader: bool,
    options: ProxyOptions,
    pub(crate) namespace: Namespace,
    /// Latest revision seen; `None` without the ordering guard.
    pub(crate) seen: Option<LatestRevision>,
    /// The registries of watch and keep-alive streams, by their type. Those modules are built on this one, so it cannot
    /// name them.
    registries: Arc<Mutex<Extensions>>,
}

/// The settings of a client that passes on requests.
#[derive(Clone, Copy, Default)]
struct ProxyOptions {
    /// Calls do not wait for a connection.
    fails_fast: bool,
    /// The certificate does not name the user of a request.
    is_proxy: bool,
    api_version: Option<&'static str>,
}
