//! Retry rules: which requests may be sent again after an error.
//!
//! These are the rules of etcd's own client. They depend on what a request does, and on how certain it is that the
//! server did not execute it:
//!
//! | class | calls | sent again when |
//! |---|---|---|
//! | repeatable | reads, and writes that are harmless when repeated | the server was unavailable |
//! | once | all other writes | the request was certainly never sent |
//! | any | | the token was refused and the client can get a new one, at most three times as invalid |
//! | any | | the auth state changed meanwhile, and the client has a certificate in place of a token |
//!
//! "Unavailable" is the gRPC code. For an error that etcd's API defines, the code comes from the table of these errors.
//! A request that finds no connection is not a failed attempt: it waits for a connection until its deadline.

use std::time::Duration;

use kvorum_proto::errors::EtcdError;
use tonic::{Code, Status};

use crate::error::was_never_sent;

/// Limit of attempts at one call, including the first.
pub const ATTEMPTS_MAX: u32 = 100;
/// Limit of new tokens for one call while servers call every token invalid.
const INVALID_TOKENS_MAX: u32 = 3;
/// Pause before a retry, once a quorum of endpoints has been tried.
pub const PAUSE: Duration = Duration::from_millis(25);
/// Random variation of a pause, as a fraction of it in both directions, so that clients that failed together do not
/// retry together.
pub const PAUSE_JITTER: f64 = 0.10;

/// Retry class of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Class {
    /// Repeating the call is harmless: retry if the server was unavailable.
    Repeatable,
    /// Repeating the call may do harm: retry only if the request was never sent.
    Once,
}

/// The reaction to an error.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Decision {
    /// Return the error to the caller.
    GiveUp,
    /// No connection could be made: choose another endpoint immediately.
    AnotherEndpoint,
    /// Send the request again after this pause.
    Again(Duration),
    /// Get a new token, then send the request again.
    NewToken,
}

/// Retry state of one call.
///
/// ```
/// use kvorum_client::retry::{Attempts, Class, Decision};
/// use tonic::Status;
///
/// let unavailable = Status::unavailable("the member stops");
/// let mut read = Attempts::new(Class::Repeatable, 3, false);
/// assert!(matches!(read.decide(&unavailable, 0.5), Decision::Again(_)));
/// let mut write = Attempts::new(Class::Once, 3, false);
/// assert_eq!(write.decide(&unavailable, 0.5), Decision::GiveUp);
/// ```
#[derive(Debug)]
pub struct Attempts {
    class: Class,
    endpoint_count: u32,
    can_log_in: bool,
    /// False if the server knows the user by a certificate.
    uses_token: bool,
    /// Attempts that reached a server.
    made: u32,
    /// Attempts whose token was missing or invalid.
    invalid_tokens: u32,
}

impl Attempts {
    /// Starts with no attempt made. `can_log_in` is true if there are credentials for getting a new token.
    pub fn new(class: Class, endpoint_count: usize, can_log_in: bool) -> Attempts {
        let endpoint_count = u32::try_from(endpoint_count).unwrap_or(u32::MAX);
        let uses_token = true;
        Attempts { class, endpoint_count, can_log_in, uses_token, made: 0, invalid_tokens: 0 }
    }

    /// Sets whether requests carry a token. Without one, a server can know the user by the client's certificate, and then
    /// a request that met a change of the auth state succeeds when it is sent again.
    pub(crate) fn with_token(self, uses_token: bool) -> Attempts {
        Attempts { uses_token, ..self }
    }

    /// Decides what to do after an attempt that failed with `status`. `random` is a number from 0 to 1 for the jitter.
    pub fn decide(&mut self, status: &Status, random: f64) -> Decision {
        if was_never_sent(status) {
            return Decision::AnotherEndpoint;
        }
        self.made = self.made.saturating_add(1);
        if self.made >= ATTEMPTS_MAX {
            return Decision::GiveUp;
        }
        let error = EtcdError::from_message(status.message());
        if self.can_log_in && error.is_some_and(asks_for_new_token) {
            // The auth state may change again and again, but a token that was just issued is not invalid.
            self.invalid_tokens += u32::from(error != Some(EtcdError::AuthOldRevision));
            let is_exhausted = self.invalid_tokens > INVALID_TOKENS_MAX;
            return if is_exhausted { Decision::GiveUp } else { Decision::NewToken };
        }
        if !self.uses_token && error == Some(EtcdError::AuthOldRevision) {
            return Decision::Again(self.pause(random));
        }
        match self.class {
            Class::Repeatable if is_unavailable(status, error) => {
                Decision::Again(self.pause(random))
            }
            Class::Once if is_never_sent_text(status) => Decision::Again(self.pause(random)),
            Class::Repeatable | Class::Once => Decision::GiveUp,
        }
    }

    /// Returns the pause before the next attempt: zero, except after each quorum of endpoints.
    fn pause(&self, random: f64) -> Duration {
        let quorum = self.endpoint_count / 2 + 1;
        if !self.made.is_multiple_of(quorum) {
            return Duration::ZERO;
        }
        PAUSE.mul_f64(1.0 + PAUSE_JITTER * (random * 2.0 - 1.0))
    }
}

pub(crate) fn asks_for_new_token(error: EtcdError) -> bool {
    matches!(error, EtcdError::UserEmpty | EtcdError::InvalidAuthToken | EtcdError::AuthOldRevision)
}

fn is_unavailable(status: &Status, error: Option<EtcdError>) -> bool {
    let named_otherwise =
        error.is_some_and(|error| error.is_known_to_clients() && error.code() != Code::Unavailable);
    status.code() == Code::Unavailable && !named_otherwise
}

/// True for the texts with which a proxy reports that it had no connection for the request.
fn is_never_sent_text(status: &Status) -> bool {
    status.code() == Code::Unavailable
        && matches!(
            status.message(),
            "there is no address available" | "there is no connection available"
        )
}

#[cfg(test)]
#[path = "retry_tests.rs"]
mod tests;
