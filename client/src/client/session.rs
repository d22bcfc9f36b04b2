//! Authentication tokens: logging in with a user and password, and replacing a token that a server refuses.
//!
//! A server knows the user of a request in one of five ways:
//!
//! | the client has | it sends | if the server refuses |
//! |---|---|---|
//! | [`Credentials`] | a token from the servers | logs in again, and repeats the request |
//! | a token of the program, by [`Client::with_token`] | that token | returns the error |
//! | a token file, by [`Client::with_token_file`] | the token in the file | reads the file again, and repeats the request |
//! | [`Credentials`], after [`Client::sending_password`] | the password | logs in, and repeats the request |
//! | only a certificate | nothing | repeats the request if the auth state changed meanwhile |
//!
//! Repeating is safe, also for writes: a server refuses a token before it changes anything.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_proto::api::etcdserverpb::AuthenticateRequest;
use kvorum_proto::api::etcdserverpb::auth_client::AuthClient;
use kvorum_proto::errors::EtcdError;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::Client;
use super::token_file::{Token, TokenFile, to_metadata};
use crate::config::Credentials;
use crate::error::Error;
use crate::retry::Class;

/// The authentication token shared by the clones of a client, and the credentials for getting another.
pub(crate) struct Session {
    credentials: Option<Credentials>,
    /// The other source of tokens. A session has at most one of the two.
    token_file: Option<TokenFile>,
    token: std::sync::Mutex<Option<Token>>,
    /// Locked while a token is requested or read, so that calls that fail together request only one.
    logging_in: Mutex<()>,
    /// True while there is nothing to do before a call: the latest sign-in has succeeded.
    is_logged_in: AtomicBool,
    /// True if requests carry the password until a server asks for a token.
    pub(super) sends_password: bool,
}

impl Session {
    pub(crate) fn new(credentials: Option<Credentials>) -> Session {
        Session {
            credentials,
            token_file: None,
            token: std::sync::Mutex::default(),
            logging_in: Mutex::default(),
            is_logged_in: AtomicBool::new(false),
            sends_password: false,
        }
    }

    /// True if requests carry a token, or will after the client has logged in.
    pub(crate) fn uses_token(&self) -> bool {
        self.credentials.is_some() || self.token().is_some()
    }

    /// True if there may be another token after a server has refused one.
    pub(crate) fn can_renew_token(&self) -> bool {
        self.credentials.is_some() || self.token_file.is_some()
    }

    /// True if a refused token may only be late: another program renews it, and a server has accepted one of its tokens before.
    pub(crate) fn expects_renewal(&self) -> bool {
        self.token_file.as_ref().is_some_and(TokenFile::was_accepted)
    }

    /// Records that a server has served a request of this session.
    pub(crate) fn record_success(&self) {
        if let Some(file) = &self.token_file {
            file.record_accepted();
        }
    }

    pub(crate) fn token(&self) -> Option<Token> {
        self.lock().clone()
    }

    /// Adds the password to a request that has no token, if this session sends it.
    pub(super) fn add_password(&self, metadata: &mut MetadataMap) {
        let Some(credentials) = self.credentials.as_ref().filter(|_| self.sends_password) else {
            return;
        };
        let mut password = MetadataValue::from_bytes(credentials.password.as_bytes());
        password.set_sensitive(true);
        metadata
            .insert_bin("kvorum-user-bin", MetadataValue::from_bytes(credentials.user.as_bytes()));
        metadata.insert_bin("kvorum-password-bin", password);
    }

    /// Logs in before the first call, or waits while another call gets a new token. With a token file, reads that if it is
    /// time to.
    pub(crate) async fn start(&self, client: &Client) -> Result<(), Error> {
        if let Some(file) = &self.token_file
            && file.claim_read()
        {
            self.reread(file).await;
        }
        let Some(credentials) = &self.credentials else { return Ok(()) };
        if self.is_logged_in.load(Ordering::Acquire) {
            return Ok(());
        }
        let _logging_in = self.logging_in.lock().await;
        if self.is_logged_in.load(Ordering::Acquire) {
            return Ok(());
        }
        let deadline = Instant::now() + client.config().request_timeout;
        self.log_in(client, credentials, deadline).await
    }

    /// Replaces the `refused` token, unless another call has replaced it meanwhile.
    pub(crate) async fn replace(
        &self,
        client: &Client,
        refused: Option<Token>,
        deadline: Instant,
    ) -> Result<(), Error> {
        if let Some(file) = &self.token_file {
            self.reread(file).await;
        }
        let Some(credentials) = &self.credentials else { return Ok(()) };
        let _logging_in = self.logging_in.lock().await;
        if self.token() != refused {
            return Ok(());
        }
        self.is_logged_in.store(false, Ordering::Release);
        // A sign-in request that carries the refused token would be refused too.
        *self.lock() = None;
        self.log_in(client, credentials, deadline).await
    }

    /// Takes the token that the file has now. If it has none, the last token stays.
    async fn reread(&self, file: &TokenFile) {
        // One read at a time, so that an older token never replaces a newer one.
        let _logging_in = self.logging_in.lock().await;
        if let Some(token) = file.reread().await {
            *self.lock() = Some(token);
        }
    }

    async fn log_in(
        &self,
        client: &Client,
        credentials: &Credentials,
        deadline: Instant,
    ) -> Result<(), Error> {
        let message = AuthenticateRequest {
            name: credentials.user.clone(),
            password: credentials.password.clone(),
        };
        let mut plain = client.clone();
        plain.session = Arc::new(Session::new(None));
        let answer =
            plain.attempt(Class::Once, &message, deadline, &|channel, request| async move {
                AuthClient::new(channel).authenticate(request).await
            });
        let logged_in = match Box::pin(answer).await {
            Ok(response) => {
                let token = Token::try_from(response.token)
                    .map_err(|_| Status::internal("the server's token is not ASCII"))?;
                *self.lock() = Some(token);
                Ok(())
            }
            // Servers with authentication disabled issue no tokens.
            Err(error) if error.etcd() == Some(EtcdError::AuthNotEnabled) => Ok(()),
            Err(error) => Err(error),
        };
        self.is_logged_in.store(logged_in.is_ok(), Ordering::Release);
        logged_in
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Token>> {
        self.token.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Client {
    /// Returns a client that sends this token with every request, instead of logging in. It is for tokens that another
    /// program issues, such as a JWT signed with the servers' key.
    ///
    /// The new client shares connections and settings with this one, but not its user, watches and leases. It cannot
    /// renew the token: when servers refuse it, calls, watches and keep-alives end with
    /// [`EtcdError::InvalidAuthToken`] or [`EtcdError::AuthOldRevision`]. Give it another one in time, with
    /// [`Client::replace_token`].
    ///
    /// ```no_run
    /// # fn example(jwt: &str) -> Result<(), kvorum_client::Error> {
    /// use kvorum_client::{Client, Config};
    ///
    /// let client = Client::new(Config::new(["127.0.0.1:2379"]))?.with_token(jwt)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_token(&self, token: &str) -> Result<Client, Error> {
        Ok(self.with_session(Some(checked(token)?)))
    }

    /// Returns a client that sends the token in this file, such as a projected service account token of Kubernetes.
    ///
    /// The client reads the file again before a call if the last read is a second old, and whenever a server refuses the token.
    /// So calls, watches and keep-alives continue when another program renews the token. Once a token has worked, watches and
    /// keep-alives wait up to two minutes for a renewal that is late. Other calls fail meanwhile. If the file is missing or empty at
    /// such a read, the last token stays. The first read is made now: it blocks, and fails with [`Error::InvalidSetting`].
    ///
    /// As with [`Client::with_token`], the new client shares connections and settings with this one.
    pub fn with_token_file(&self, path: impl Into<PathBuf>) -> Result<Client, Error> {
        let (file, token) = TokenFile::open(path.into())?;
        let session = Session { token_file: Some(file), ..Session::new(None) };
        *session.lock() = Some(token);
        Ok(Client { session: Arc::new(session), registries: Arc::default(), ..self.clone() })
    }

    /// Returns a client that sends its password with each request instead of logging in, which needs a quorum.
    ///
    /// kvorum takes that for the status and the doctor's calls. The member checks the
    /// password against its own state. For other calls, and at other servers, the client logs in after all.
    pub fn sending_password(&self) -> Client {
        let mut client = self.clone();
        if self.session.credentials.is_some() {
            client.session = Arc::new(Session {
                is_logged_in: AtomicBool::new(true),
                sends_password: true,
                ..Session::new(self.session.credentials.clone())
            });
            client.registries = Arc::default();
        }
        client
    }

    /// Returns a client with a token that the program supplies, or with none. It has no credentials for getting another.
    pub(super) fn with_session(&self, token: Option<Token>) -> Client {
        let mut client = self.clone();
        client.session = Arc::new(Session::new(None));
        *client.session.lock() = token;
        client.registries = Arc::default();
        client
    }

    /// Replaces the token of this client and its clones, for all requests from now on. Streams that are open keep the
    /// token that they began with, and take the new one when they reconnect.
    pub fn replace_token(&self, token: &str) -> Result<(), Error> {
        *self.session.lock() = Some(checked(token)?);
        Ok(())
    }

    /// The authentication token in use, if any, for requests that are sent without this client.
    pub fn token(&self) -> Option<String> {
        self.session.token().and_then(|token| token.to_str().ok().map(String::from))
    }

    /// Logs in now instead of at the first call. Does nothing without credentials, or if the servers have
    /// authentication disabled. Fails after [`Config::dial_timeout`](crate::Config::dial_timeout).
    pub async fn log_in(&self) -> Result<(), Error> {
        let limit = self.config().dial_timeout;
        let logged_in = tokio::time::timeout(limit, self.session.start(self)).await;
        logged_in.unwrap_or(Err(Error::DeadlineExceeded))
    }
}

/// Checks that a token can be sent as metadata.
fn checked(token: &str) -> Result<Token, Error> {
    to_metadata(token).ok_or(Error::InvalidToken)
}
