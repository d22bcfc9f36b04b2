//! Plain HTTP responses in the format of Go's standard library, which etcd's clients expect.

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ALLOW,
    CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue,
};
use http::{Method, Response, StatusCode};
use http_body::Body;

use crate::api::grpc::ReplyBody;

const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const CONTENT_TYPE_OPTIONS: HeaderName = HeaderName::from_static("x-content-type-options");
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");
const ALLOWED_METHODS: HeaderValue = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
const ALLOWED_HEADERS: HeaderValue =
    HeaderValue::from_static("accept, content-type, authorization");

pub(super) fn json(body: String) -> Response<ReplyBody> {
    with(StatusCode::OK, JSON, body)
}

pub(super) fn text(body: String) -> Response<ReplyBody> {
    with(StatusCode::OK, TEXT, body)
}

/// A response of the given content type.
pub(super) fn page(kind: &'static str, body: Bytes) -> Response<ReplyBody> {
    with(StatusCode::OK, HeaderValue::from_static(kind), body)
}

/// An error text with a final newline, and a header that forbids content sniffing.
pub(super) fn error(status: StatusCode, mut body: String) -> Response<ReplyBody> {
    body.push('\n');
    let mut response = with(status, TEXT, body);
    response.headers_mut().insert(CONTENT_TYPE_OPTIONS, NO_SNIFF);
    response
}

pub(super) fn not_found() -> Response<ReplyBody> {
    error(StatusCode::NOT_FOUND, "404 page not found".to_owned())
}

pub(super) fn method_not_allowed() -> Response<ReplyBody> {
    let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed".to_owned());
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET"));
    response
}

/// Adds the CORS headers that allow pages of any origin to read the response.
pub(super) fn to_any_origin(response: Response<ReplyBody>) -> Response<ReplyBody> {
    to_origin(HeaderValue::from_static("*"), response)
}

/// Adds the CORS headers that allow pages of `origin` to read the response.
pub(super) fn to_origin(
    origin: HeaderValue,
    mut response: Response<ReplyBody>,
) -> Response<ReplyBody> {
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, ALLOWED_METHODS);
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, ALLOWED_HEADERS);
    response
}

/// Leaves out the body if the method is `HEAD`. Over HTTP/2 clients take one for a protocol error.
pub(super) fn to_method(method: &Method, response: Response<ReplyBody>) -> Response<ReplyBody> {
    if *method != Method::HEAD {
        return response;
    }
    let (mut head, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        head.headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
    Response::from_parts(head, ReplyBody::plain(Bytes::new()))
}

fn with(status: StatusCode, kind: HeaderValue, body: impl Into<Bytes>) -> Response<ReplyBody> {
    let mut response = Response::new(ReplyBody::plain(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
