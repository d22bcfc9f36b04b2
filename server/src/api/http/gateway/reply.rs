//! Responses of the gateway: JSON, HTTP status codes, streams of results.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, stream};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use http::{Response, StatusCode};
use prost_reflect::MessageDescriptor;
use tonic::{Code, Status};

use super::encode::{Escapes, JsonWriter, Malformed, write_string};
use super::responses::Responses;
use crate::api::errors::REASON;
use crate::api::grpc::ReplyBody;
use crate::limits::memory::Use;

/// Approximate size of a chunk of a long response.
const CHUNK_BYTES: usize = 64 * 1024;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Header with the content type of the gRPC response, which etcd's gateway passes on.
const GRPC_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// The response of a call that failed.
pub(crate) fn error(status: &Status) -> Response<ReplyBody> {
    let mut response = respond(ReplyBody::plain(error_json(status, Escapes::None)));
    *response.status_mut() = http_status(status.code());
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::try_from(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, message);
    }
    let reason =
        status.metadata().get(REASON).map(|reason| HeaderValue::from_bytes(reason.as_bytes()));
    if let Some(Ok(reason)) = reason {
        response.headers_mut().insert(REASON, reason);
    }
    response
}

/// The response of a call with a single message.
pub(super) async fn one(
    mut responses: Responses,
    message: &MessageDescriptor,
) -> Result<Response<ReplyBody>, Status> {
    let encoded = responses.next().await.transpose()?.ok_or_else(|| malformed(Malformed))?;
    // The final status comes after the message.
    responses.next().await.transpose()?;
    let mut writer = JsonWriter::new(encoded, message.clone(), Escapes::None);
    let mut json = String::new();
    let is_done = writer.write(&mut json, CHUNK_BYTES).map_err(malformed)?;
    let body = if is_done { ReplyBody::plain(json) } else { in_chunks(json, writer) };
    let mut response = respond(body);
    response.headers_mut().insert(GRPC_CONTENT_TYPE, GRPC);
    Ok(response)
}

/// A response that is written while it is sent, so that it takes no more memory than its message.
fn in_chunks(first: String, writer: JsonWriter) -> ReplyBody {
    let chunks = stream::unfold((Some(first), writer), |(first, mut writer)| async move {
        if let Some(first) = first {
            return Some((Bytes::from(first), (None, writer)));
        }
        let mut json = String::new();
        // Its client notices that a malformed message ends too early.
        writer.write(&mut json, CHUNK_BYTES).ok()?;
        (!json.is_empty()).then(|| (Bytes::from(json), (None, writer)))
    });
    ReplyBody::streamed(Box::pin(chunks))
}

/// The response of a call that streams messages. Returns when the first one is there, because the HTTP status depends
/// on it.
pub(super) async fn many(
    mut responses: Responses,
    message: &MessageDescriptor,
) -> Response<ReplyBody> {
    let first = match responses.next().await {
        Some(Ok(first)) => first,
        Some(Err(status)) => return stream_error(&status),
        None => return Response::new(ReplyBody::streamed(Box::pin(stream::empty()))),
    };
    let mut results =
        Results { responses, message: message.clone(), writing: None, is_over: false };
    results.begin(first);
    let mut response = respond(ReplyBody::streamed(Box::pin(results)));
    response.headers_mut().insert(GRPC_CONTENT_TYPE, GRPC);
    response
}

/// The response of a stream that failed before its first message.
pub(super) fn stream_error(status: &Status) -> Response<ReplyBody> {
    let line = Bytes::from(error_line(status));
    let mut response = respond(ReplyBody::streamed(Box::pin(stream::iter([line]))));
    *response.status_mut() = http_status(status.code());
    response
}

/// The messages of a stream as JSON, each in a line of its own.
struct Results {
    responses: Responses,
    message: MessageDescriptor,
    /// The message that is being written, and what stands before it.
    writing: Option<(&'static str, JsonWriter)>,
    is_over: bool,
}

impl Results {
    fn begin(&mut self, encoded: Bytes) {
        let writer = JsonWriter::new(encoded, self.message.clone(), Escapes::Html);
        self.writing = Some(("{\"result\":", writer));
    }

    /// Writes the rest of the line as one chunk, since clients take each HTTP chunk for a JSON object. If the connection
    /// has no memory for all of it, the line is sent in several.
    fn write(&mut self) -> Result<Option<Bytes>, Malformed> {
        let Some((before, writer)) = &mut self.writing else { return Ok(None) };
        let mut json = std::mem::take(before).to_owned();
        let mut charge = self.responses.account().empty(Use::Reserved);
        loop {
            let bytes_max = json.len() + CHUNK_BYTES;
            if writer.write(&mut json, bytes_max)? {
                json.push_str("}\n");
                self.writing = None;
                break;
            }
            // The text doubles its capacity when it grows.
            if charge.try_grow(2 * (json.len() + CHUNK_BYTES)).is_err() {
                break;
            }
        }
        // The response is charged by its length.
        json.shrink_to_fit();
        Ok(Some(json.into()))
    }

    fn end(&mut self, status: &Status) -> Option<Bytes> {
        self.is_over = true;
        Some(error_line(status).into())
    }
}

impl Stream for Results {
    type Item = Bytes;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let results = self.get_mut();
        if results.is_over {
            return Poll::Ready(None);
        }
        if results.writing.is_none() {
            match ready!(results.responses.poll_next(cx)) {
                Some(Ok(encoded)) => results.begin(encoded),
                Some(Err(status)) => return Poll::Ready(results.end(&status)),
                None => {
                    results.is_over = true;
                    return Poll::Ready(None);
                }
            }
        }
        let chunk = results.write().unwrap_or_else(|error| results.end(&malformed(error)));
        Poll::Ready(chunk)
    }
}

fn respond(body: ReplyBody) -> Response<ReplyBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

fn malformed(error: Malformed) -> Status {
    Status::internal(error.to_string())
}

fn error_line(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", error_json(status, Escapes::Html))
}

fn error_json(status: &Status, escapes: Escapes) -> String {
    let mut json = format!("{{\"code\":{}", status.code() as i32);
    if !status.message().is_empty() {
        json.push_str(",\"message\":");
        write_string(status.message(), escapes, &mut json);
    }
    json.push('}');
    json
}

/// The HTTP status for a gRPC code, as in Go's gRPC gateway.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // "Client closed request", which has no name of its own.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_status_and_the_body_of_gos_gateway() {
        for (code, status) in [(1, 499), (2, 500), (3, 400), (4, 504), (5, 404), (6, 409), (7, 403)]
            .into_iter()
            .chain([(8, 429), (9, 400), (10, 409), (11, 400), (12, 501), (13, 500), (14, 503)])
            .chain([(15, 500), (16, 401)])
        {
            assert_eq!(http_status(Code::from_i32(code)).as_u16(), status, "{code}");
        }
        let status = Status::invalid_argument("a \"b\" <c>");
        assert_eq!(error_json(&status, Escapes::None), r#"{"code":3,"message":"a \"b\" <c>"}"#);
        let line = "{\"error\":{\"code\":3,\"message\":\"a \\\"b\\\" \\u003cc\\u003e\"}}\n";
        assert_eq!(error_line(&status), line);
        assert_eq!(error_json(&Status::unknown(""), Escapes::None), r#"{"code":2}"#);
    }
}
