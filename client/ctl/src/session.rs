//! The client and the printer of a command, created from the global flags.

use std::time::Duration;

use clap::ArgMatches;
use kvorum_client::{Client, Credentials, Error, EtcdError};
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::failure::{Failure, Result};
use crate::globals::Globals;
use crate::output::Printer;
use crate::{password, paths};

/// Interval at which a command without a connection looks for failed attempts to connect.
const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// etcd's texts for a timeout in the client, and for one in the server.
const TIMEOUTS: [&str; 2] = ["context deadline exceeded", "etcdserver: request timed out"];

/// The client and the printer of a command.
pub struct Session {
    /// Client for all endpoints. It has a token if there is a user.
    pub client: Client,
    /// Printer for the chosen format.
    pub printer: Printer,
    /// The endpoints as they were given.
    pub endpoints: Vec<String>,
    /// Time limit of the command, if the user set one.
    pub time_limit: Option<Duration>,
}

impl Session {
    /// Reads the global flags, creates the client, and signs the user in if there is one.
    pub async fn open(matches: &ArgMatches) -> Result<Session> {
        let session = Session::prepare(matches)?;
        session.client.log_in().await.map_err(Failure::connection)?;
        Ok(session)
    }

    /// Like [`Session::open`], for a command that disaster recovery needs. If signing in finds no quorum, each member checks
    /// the password itself.
    pub async fn open_without_quorum(matches: &ArgMatches) -> Result<Session> {
        let session = Session::prepare(matches)?;
        let Err(error) = session.client.log_in().await else { return Ok(session) };
        let is_connected = session.client.unreachable_endpoints().len() < session.endpoints.len();
        let has_no_quorum = matches!(error.code(), Code::DeadlineExceeded | Code::Unavailable);
        // The first login of a cluster writes the key of its tokens.
        let has_no_space = error.etcd() == Some(EtcdError::NoSpace);
        if !is_connected || !(has_no_quorum || has_no_space) {
            return Err(Failure::connection(error));
        }
        errln!(
            "Warning: cannot log in ({error}): asking without a quorum, so the answer may lack the latest writes"
        );
        Ok(Session { client: session.client.sending_password(), ..session })
    }

    /// Reads the global flags and creates the client, but does not connect.
    pub fn prepare(matches: &ArgMatches) -> Result<Session> {
        let globals = Globals::read(matches, std::env::vars_os())?;
        if globals.debug() {
            for setting in globals.shown() {
                errln!("{setting}");
            }
        }
        let printer = Printer::new(globals.write_out(), globals.hex())?;
        let tls = globals.tls();
        if let Some(tls) = &tls {
            paths::check_certificates(tls, "--").map_err(Failure::usage)?;
        }
        let config = globals.config(credentials(&globals)?);
        let client = match tls {
            Some(tls) => Client::with_tls(config, tls),
            None => Client::new(config),
        };
        let client = client.map_err(|error| match error {
            Error::NoEndpoints => Failure::connection(error),
            _ => Failure::usage(error),
        })?;
        let client = match (globals.token(), globals.token_file()) {
            (Some(token), _) => client.with_token(token)?,
            (None, Some(path)) => client.with_token_file(path).map_err(Failure::usage)?,
            (None, None) => client,
        };
        drop(tokio::spawn(warn_if_unreachable(client.clone())));
        let endpoints = globals.endpoints();
        let time_limit = globals.time_limit();
        Ok(Session { client, printer, endpoints, time_limit })
    }

    /// Returns a client for one endpoint, and warns if that cannot be reached.
    pub fn client_at(&self, endpoint: &str) -> Result<Client> {
        let client = self.client.at(endpoint).map_err(Failure::usage)?;
        drop(tokio::spawn(warn_if_unreachable(client.clone())));
        Ok(client)
    }

    /// Returns a client for each of these endpoints, in their order.
    pub fn clients_at(&self, endpoints: &[String]) -> Result<Vec<Client>> {
        endpoints.iter().map(|endpoint| self.client_at(endpoint)).collect()
    }
}

/// Warns once if no endpoint can be reached. The command goes on waiting for one until its time limit.
async fn warn_if_unreachable(client: Client) {
    let config = client.config();
    let endpoint_count = config.endpoints.len();
    let deadline = Instant::now() + config.request_timeout;
    loop {
        sleep(CONNECTION_CHECK_INTERVAL).await;
        if Instant::now() >= deadline {
            return;
        }
        let unreachable = client.unreachable_endpoints();
        if unreachable.len() == endpoint_count {
            let errors = unreachable
                .iter()
                .map(|(endpoint, error)| format!("{endpoint}: {error}{}", advice(error)));
            let errors = errors.collect::<Vec<_>>().join("; ");
            errln!("Warning: cannot connect to any endpoint, retrying ({errors})");
            return;
        }
    }
}

/// Adds the endpoints and the next step to a timeout, because etcd's text for it names neither.
pub fn explain_timeout(failure: Failure, matches: &ArgMatches) -> Failure {
    let is_timeout = TIMEOUTS.iter().any(|text| failure.message().contains(text));
    if !is_timeout || matches.subcommand_name() == Some("doctor") {
        return failure;
    }
    let Ok(globals) = Globals::read(matches, std::env::vars_os()) else { return failure };
    let endpoints = globals.endpoints().join(",");
    failure.with_hint(format!(
        "No answer came from {endpoints} in time. To find out why, run `kvorumctl doctor` with the same endpoints and credentials."
    ))
}

/// The flags that help against an error of TLS, or its likely cause. Empty for other errors.
pub fn advice(error: &str) -> &'static str {
    let known = [
        ("(tls: certificate required)", "; set --cert and --key"),
        ("certificate is not signed by a trusted CA", "; set --cacert to its CA"),
        ("without an answer", "; a peer URL does not answer clients"),
    ];
    known.into_iter().find(|(part, _)| error.contains(part)).map_or("", |(_, advice)| advice)
}

/// Returns user and password. As with etcdctl, one that is empty means that there is no user, and so does a token.
fn credentials(globals: &Globals) -> Result<Option<Credentials>> {
    // In a pod that sets the file by a variable, an administrator's `--user` must not be ignored silently.
    if globals.token_file().is_some() && (globals.token().is_some() || globals.user().is_some()) {
        return Err(Failure::usage(
            "--auth-jwt-token-file cannot be combined with --auth-jwt-token or --user",
        ));
    }
    let Some((user, password)) = globals.user().filter(|_| globals.token().is_none()) else {
        return Ok(None);
    };
    let password = match password {
        Some(password) => password.to_owned(),
        None => password::ask("Password: ").map_err(Failure::error)?,
    };
    let is_complete = !user.is_empty() && !password.is_empty();
    Ok(is_complete.then(|| Credentials { user: user.to_owned(), password }))
}
