//! Constructors of a client, and clones with other settings.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;

use super::session::Session;
use super::{Client, ProxyOptions};
use crate::config::Config;
use crate::connections::Connections;
use crate::error::Error;
use crate::namespace::Namespace;
use crate::ordering::LatestRevision;
use crate::tls::{SecureSocket, TlsConfig};

impl Client {
    /// Creates a client for the configured endpoints, without connecting to them. Fails if there are no endpoints or if
    /// one is malformed.
    ///
    /// `https` endpoints must have a certificate that a CA of the system has signed; see [`Client::with_tls`].
    pub fn new(config: Config) -> Result<Client, Error> {
        Client::connecting(config, None)
    }

    /// Creates a client with certificates of its own. Fails also if one of the files cannot be used and an endpoint needs
    /// them.
    pub fn with_tls(config: Config, tls: TlsConfig) -> Result<Client, Error> {
        Client::connecting(config, Some(Arc::new(tls)))
    }

    fn connecting(config: Config, tls: Option<Arc<TlsConfig>>) -> Result<Client, Error> {
        Ok(Client {
            connections: Connections::new(config.targets(tls.as_deref())?),
            tls,
            session: Arc::new(Session::new(config.credentials.clone())),
            timeout: config.request_timeout,
            config: Arc::new(config),
            require_leader: false,
            options: ProxyOptions::default(),
            namespace: Namespace::default(),
            seen: None,
            registries: Arc::default(),
        })
    }

    /// The stream registry of type `R` that this client shares with its clones. The first call creates it.
    pub(crate) fn registry<R: Default + Send + Sync + 'static>(&self) -> Arc<R> {
        let mut registries = self.registries.lock().unwrap_or_else(PoisonError::into_inner);
        registries.get_or_insert_default::<Arc<R>>().clone()
    }

    /// Returns a clone of this client with another deadline for each call.
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { timeout, ..self.clone() }
    }

    /// The deadline of one call, counted from its start.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a clone of this client whose calls fail on a member that has no leader. Otherwise such a member answers
    /// serializable reads and watches, and lets other calls wait.
    pub fn requiring_leader(&self) -> Client {
        Client { require_leader: true, ..self.clone() }
    }

    /// Returns a clone of this client that sees only the keys with this prefix, without the prefix. Reads, writes,
    /// transactions, watches, and everything built on them, such as locks, stay within it; a range with an open end
    /// ends with the namespace. Other calls, such as leases and backups, concern the whole cluster.
    ///
    /// ```no_run
    /// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
    /// let orders = client.with_namespace("orders/");
    /// orders.put("17", "paid").await?;
    /// assert!(client.get("orders/17").await?.is_some());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A namespace keeps names apart. It is no protection: that is the job of users and roles.
    pub fn with_namespace(&self, prefix: impl AsRef<[u8]>) -> Client {
        Client { namespace: self.namespace.within(prefix.as_ref()), ..self.clone() }
    }

    /// Returns a clone of this client that never reads a state older than one it has seen, in an answer or a watch,
    /// whichever member answers. An older answer is discarded, and the next endpoint is asked. If none has caught up
    /// after five rounds, the read fails with [`Error::OlderThanSeen`].
    ///
    /// This matters for serializable reads, which a member that lags behind answers from its own state. Clones of the
    /// returned client share what they have seen.
    pub fn with_ordered_reads(&self) -> Client {
        Client { seen: Some(LatestRevision::default()), ..self.clone() }
    }

    /// Returns a client for this endpoint only, with the same settings, for requests that concern one member. It shares
    /// the token of this client, if there is one already.
    pub fn at(&self, endpoint: &str) -> Result<Client, Error> {
        let config = Config { endpoints: vec![endpoint.into()], ..Config::clone(&self.config) };
        let mut only = Client::connecting(config, self.tls.clone())?;
        if self.session.token().is_some() {
            only.session = self.session.clone();
        } else if self.session.sends_password {
            only = only.sending_password();
        }
        only.timeout = self.timeout;
        only.require_leader = self.require_leader;
        only.options = self.options;
        only.namespace = self.namespace.clone();
        only.seen = self.seen.clone();
        Ok(only)
    }

    /// The endpoints that cannot be reached at the moment, each with the error of the last attempt to connect. Calls wait
    /// and retry while all endpoints are in this list.
    pub fn unreachable_endpoints(&self) -> Vec<(String, String)> {
        let errors = self.connections.errors().into_iter();
        errors.map(|(slot, error)| (self.config.endpoints[slot].clone(), error)).collect()
    }

    /// True if this client is set up for TLS, and an advertised URL would get its credentials in clear.
    #[doc(hidden)]
    pub fn would_drop_tls(&self, url: &str) -> bool {
        let has_tls = self.tls.as_ref().is_some_and(|tls| tls.without_scheme)
            || self.config.endpoints.iter().any(|it| it.starts_with("https://"));
        has_tls && url.starts_with("http://")
    }

    /// The error for a client that can reach no endpoint.
    pub(crate) fn unreachable(&self) -> Error {
        let reasons = self.unreachable_endpoints().into_iter();
        let reasons: Vec<String> =
            reasons.map(|(endpoint, reason)| format!("{endpoint}: {reason}")).collect();
        Error::Unreachable { reasons: reasons.join("; ") }
    }

    /// The configuration that the client was created with.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Opens a socket to an `https` endpoint, for a program that speaks HTTP/2 itself. `None`: the endpoint is plain.
    #[doc(hidden)]
    pub async fn open_secure_socket(&self, endpoint: &str) -> Result<Option<SecureSocket>, Error> {
        let config = Config { endpoints: vec![endpoint.into()], ..Config::clone(&self.config) };
        let targets = config.targets(self.tls.as_deref())?;
        let connector = targets.into_iter().next().and_then(|target| target.connector);
        let Some(connector) = connector else { return Ok(None) };
        let connected = timeout(self.config.dial_timeout, connector.connect()).await;
        let connected = connected.map_err(|_| Error::DeadlineExceeded)?;
        connected.map(Some).map_err(|error| Error::Status(Status::unavailable(error.to_string())))
    }
}
