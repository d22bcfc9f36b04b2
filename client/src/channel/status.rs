//! The status of calls that fail without a response.

use std::sync::Arc;

use h2::Reason;
use tonic::{Code, ConnectError, Status};

/// The status of a call that was certainly not sent.
pub(super) fn never_sent(error: h2::Error) -> Status {
    Status::from_error(Box::new(ConnectError(Box::new(error))))
}

/// The status of a call that has failed before its response began. A server that shuts down names the last stream that it serves,
/// and h2 gives its GOAWAY as the error to later streams only. Those had no effect (RFC 9113, section 8.7).
pub(super) fn unanswered(error: h2::Error) -> Status {
    let is_unserved =
        error.is_go_away() && error.is_remote() && error.reason() == Some(Reason::NO_ERROR);
    if is_unserved { never_sent(error) } else { broken(error) }
}

/// The status of a call that was sent and then failed without one. If the whole connection is lost, the server counts
/// as unavailable, as in Go's gRPC: reads are then sent again.
pub(super) fn broken(error: h2::Error) -> Status {
    let is_lost = error.is_io() || error.is_go_away() && error.is_remote();
    let mut status = if is_lost {
        Status::unavailable("the connection to the server was lost")
    } else {
        Status::new(code(error.reason()), format!("h2 protocol error: {error}"))
    };
    status.set_source(Arc::new(error));
    status
}

/// gRPC's code for a stream that was reset for this reason.
fn code(reason: Option<Reason>) -> Code {
    match reason {
        Some(Reason::REFUSED_STREAM) => Code::Unavailable,
        Some(Reason::CANCEL) => Code::Cancelled,
        Some(Reason::ENHANCE_YOUR_CALM) => Code::ResourceExhausted,
        Some(Reason::INADEQUATE_SECURITY) => Code::PermissionDenied,
        Some(_) => Code::Internal,
        None => Code::Unknown,
    }
}
