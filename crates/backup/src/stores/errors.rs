//! Errors of the HTTP client: their texts, and which of them are worth a retry.

use object_store::client::{HttpError, HttpErrorKind};

/// The mark of a certificate that is not trusted. `reqwest` reports it as any other failure to connect.
const BAD_CERTIFICATE: &str = "invalid peer certificate";

/// Classifies an error for the retries of `object_store`. Every request of a location is safe to repeat.
pub(super) fn transport_error(error: reqwest::Error) -> HttpError {
    let is_permanent =
        error.is_builder() || error.is_redirect() || with_cause(&error).contains(BAD_CERTIFICATE);
    let kind = if is_permanent {
        HttpErrorKind::Unknown
    } else if error.is_connect() {
        HttpErrorKind::Connect
    } else {
        HttpErrorKind::Request
    };
    HttpError::new(kind, error.without_url())
}

/// An error's text on one line, with its first cause, such as a refused connection.
pub(super) fn with_cause(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |it| it.source()).last();
    if let Some(cause) = cause.map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        text = format!("{text}: {cause}");
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
