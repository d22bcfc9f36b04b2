//! The error for a request body that cannot be used.

/// Maximum length of the text that is returned to the client, which may quote the request.
const CHARS_MAX: usize = 1024;

/// Data that is no JSON, or JSON that does not fit the request message. `Display` is the text for the client.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub(super) struct JsonError(String);

impl JsonError {
    pub(super) fn new(text: impl Into<String>) -> JsonError {
        let mut text = text.into();
        if let Some((end, _)) = text.char_indices().nth(CHARS_MAX) {
            text.truncate(end);
            text.push_str("...");
        }
        JsonError(text)
    }
}
