//! The outcome of a request: decided from the way it ended, and from what is known about its write.

use kvorum_proto::errors::EtcdError;

use crate::api::errors::CallError;

/// The field `outcome` of a line.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    Allowed,
    Denied,
    Failed,
    Canceled,
    /// The request may have changed something, or may still do so.
    Unknown,
}

/// The way in which a request ended.
#[derive(Clone, Debug)]
pub(super) enum End {
    Answered,
    Error(CallError),
    ClientGone,
    Panicked,
}

/// The progress of a request when it ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) is_permitted: bool,
    /// True if the request asks for a change, and no reply has shown that the change was made.
    pub(super) is_change_pending: bool,
}

impl Outcome {
    pub(super) fn of(end: &End, progress: Progress) -> Outcome {
        match end {
            End::Answered => Outcome::Allowed,
            End::Error(error) if is_denial(error) => Outcome::Denied,
            End::Error(error) if !is_indefinite(error) => {
                if progress.is_permitted || is_from_barrier(error) {
                    Outcome::Failed
                } else {
                    Outcome::Denied
                }
            }
            _ if progress.is_change_pending => Outcome::Unknown,
            End::Error(_) | End::Panicked => Outcome::Failed,
            End::ClientGone => Outcome::Canceled,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Outcome::Allowed => "allowed",
            Outcome::Denied => "denied",
            Outcome::Failed => "failed",
            Outcome::Canceled => "canceled",
            Outcome::Unknown => "unknown",
        }
    }
}

impl End {
    /// The error that the client got.
    pub(super) fn error(&self) -> Option<String> {
        if let End::Error(error) = self { Some(error.to_string()) } else { None }
    }

    /// The reason why an external identity was refused, which the error does not tell.
    pub(super) fn reason(&self) -> Option<String> {
        let End::Error(error) = self else { return None };
        let CallError::Unidentified(refusal) = original(error) else { return None };
        Some(refusal.to_string())
    }
}

/// The error of the service behind a lock or an election, or else the error itself.
fn original(error: &CallError) -> &CallError {
    if let CallError::Relayed(original) = error { original } else { error }
}

/// True for errors that tell a client that it may not do something, also when the request is applied.
fn is_denial(error: &CallError) -> bool {
    matches!(
        original(error),
        CallError::NoPasswordUser
            | CallError::Unidentified(_)
            | CallError::Etcd(
                EtcdError::PermissionDenied
                    | EtcdError::AuthFailed
                    | EtcdError::AuthOldRevision
                    | EtcdError::InvalidAuthToken
                    | EtcdError::UserEmpty
            )
    )
}

/// True for errors with which a member refuses to check a request at all. They say nothing about the client.
fn is_from_barrier(error: &CallError) -> bool {
    matches!(
        error,
        CallError::AuthStateUnconfirmed
            | CallError::Etcd(
                EtcdError::NotSupportedForLearner
                    | EtcdError::NoLeader
                    | EtcdError::RequestTooManyRequests
            )
    )
}

/// True for errors after which a change may be applied all the same. An etcd's error without a name may be one.
fn is_indefinite(error: &CallError) -> bool {
    matches!(
        original(error),
        CallError::DeadlineExceeded
            | CallError::LeaderTransferTimedOut
            | CallError::Upstream { .. }
            | CallError::Internal
            | CallError::Etcd(
                EtcdError::Timeout
                    | EtcdError::TimeoutDueToLeaderFail
                    | EtcdError::TimeoutDueToConnectionLost
                    | EtcdError::Stopped
                    | EtcdError::Canceled
                    | EtcdError::DeadlineExceeded
            )
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_unknown_only_if_its_end_leaves_it_open() {
        use Outcome::{Allowed, Canceled, Denied, Failed, Unknown};
        let error = |error: EtcdError| End::Error(error.into());
        let of_lock = End::Error(CallError::from(EtcdError::Stopped).relayed());
        // The outcomes of a pending change, of any other request, and of a pending change without a permit. A request that
        // is relayed to an etcd has no permit until the etcd has answered.
        for (end, expected) in [
            (End::Answered, [Allowed, Allowed, Allowed]),
            (error(EtcdError::PermissionDenied), [Denied, Denied, Denied]),
            (error(EtcdError::NoSpace), [Failed, Failed, Denied]),
            (error(EtcdError::Timeout), [Unknown, Failed, Unknown]),
            (of_lock, [Unknown, Failed, Unknown]),
            (End::Error(CallError::DeadlineExceeded), [Unknown, Failed, Unknown]),
            (End::ClientGone, [Unknown, Canceled, Unknown]),
            (End::Panicked, [Unknown, Failed, Unknown]),
        ] {
            let outcomes = [(true, true), (true, false), (false, true)].map(
                |(is_permitted, is_change_pending)| {
                    Outcome::of(&end, Progress { is_permitted, is_change_pending })
                },
            );
            assert_eq!(outcomes, expected, "{end:?}");
        }
    }
}
