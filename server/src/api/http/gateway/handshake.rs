//! The handshake of a WebSocket (RFC 6455, 4.2). The connection then makes a POST request to the same path.
//!
//! A browser cannot set headers on a WebSocket. So a token may also come as the subprotocols `Bearer, TOKEN`, or in the
//! cookie `token`, as in etcd.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT,
    SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, Method, Request, Response, StatusCode, Version};
use sha1::{Digest, Sha1};
use tonic::Status;

use super::reply;
use crate::api::grpc::ReplyBody;
use crate::net::listen::WebSocketCall;

/// The text that the protocol appends to the client's key.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const VERSION: HeaderValue = HeaderValue::from_static("13");
const BEARER: &str = "Bearer";

/// True if the request asks for a WebSocket.
pub(super) fn is_handshake<B>(request: &Request<B>) -> bool {
    let has = |name, word: &str| {
        items(request.headers(), name, ',').any(|item| item.eq_ignore_ascii_case(word))
    };
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && has(CONNECTION, "upgrade")
        && has(UPGRADE, "websocket")
}

/// Answers the handshake. The other arguments are those of [`WebSocketCall`].
pub(super) fn accept(
    mut request: Request<()>,
    takes_many: bool,
    message_bytes_max: usize,
) -> Response<ReplyBody> {
    let headers = request.headers();
    let has_version = headers.get(SEC_WEBSOCKET_VERSION) == Some(&VERSION);
    let Some(proof) = headers.get(SEC_WEBSOCKET_KEY).filter(|_| has_version).and_then(proof) else {
        let text = "a WebSocket needs Sec-WebSocket-Version 13 and a Sec-WebSocket-Key";
        let mut refusal = reply::error(&Status::invalid_argument(text));
        refusal.headers_mut().insert(SEC_WEBSOCKET_VERSION, VERSION);
        return refusal;
    };
    let mut response = Response::new(ReplyBody::plain(Bytes::new()));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().extend([
        (UPGRADE, HeaderValue::from_static("websocket")),
        (CONNECTION, HeaderValue::from_static("Upgrade")),
        (SEC_WEBSOCKET_ACCEPT, proof),
    ]);
    if items(headers, SEC_WEBSOCKET_PROTOCOL, ',').next() == Some(BEARER) {
        response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    if let Some(token) = token(headers) {
        request.headers_mut().insert(AUTHORIZATION, token);
    }
    *request.method_mut() = Method::POST;
    response.extensions_mut().insert(WebSocketCall { request, takes_many, message_bytes_max });
    response
}

/// The answer to the client's key. `None` if the key is not 16 bytes in base64.
fn proof(key: &HeaderValue) -> Option<HeaderValue> {
    STANDARD.decode(key).ok().filter(|nonce| nonce.len() == 16)?;
    let digest = Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize();
    STANDARD.encode(digest).try_into().ok()
}

fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookie = items(headers, COOKIE, ';').find_map(|cookie| cookie.strip_prefix("token="));
    let mut protocols = items(headers, SEC_WEBSOCKET_PROTOCOL, ',');
    let protocol = protocols.find(|protocol| *protocol == BEARER).and_then(|_| protocols.next());
    cookie.or(protocol)?.try_into().ok()
}

/// The items of a header that holds a list.
fn items(headers: &HeaderMap, name: HeaderName, separator: char) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(move |value| value.split(separator)).map(str::trim)
}
