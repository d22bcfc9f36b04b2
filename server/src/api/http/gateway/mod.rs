//! The JSON gateway: all methods of etcd's API for clients without gRPC, as POST requests below `/v3/`.
//!
//! ```text
//! POST /v3/kv/put {"key":"Zm9v","value":"YmFy"}
//!   routes      the gRPC method, and the types of its messages
//!   values      the JSON values of the body: syntax (ends, errors), limits
//!   decode      JSON -> message (token, scalar)
//!   requests  ==> the service of the gRPC methods ==> responses
//!   reply       message -> JSON (encode), status, headers
//! ```
//!
//! - Nothing is known about single methods: types come from the protobuf descriptors, and a request takes the path of
//!   a gRPC call. So limits, metrics and permissions are those of gRPC.
//! - Names, numbers, errors and status codes are those of etcd's gateway, which is Go's grpc-gateway.
//! - A watch or a keep-alive takes any number of requests in one body, and answers in lines of `{"result":...}`.
//! - A WebSocket at any path carries the same requests and lines as messages ([`handshake`]).
//!
//! One difference is meant: where a stream of requests ends with invalid JSON, etcd leaves the client waiting. Here it
//! gets the error.

mod decode;
mod encode;
mod error;
mod fuzz;
mod handshake;
mod headers;
mod reply;
mod requests;
mod responses;
mod routes;
mod scalar;
mod syntax;
mod token;
mod values;

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, Response, Uri, Version};
use http_body::Body;
use tonic::Status;

use crate::api::grpc::{GrpcService, ReplyBody};
use decode::decode;
pub(crate) use fuzz::round_trip;
use requests::{Failure, Requests};
use responses::Responses;
use routes::Route;
use values::{Values, invalid, value_bytes_max};

/// Answers a request below `/v3/`. `path` is its path without extra slashes.
pub(super) async fn answer<B>(
    service: &GrpcService,
    path: &str,
    request: Request<B>,
) -> Response<ReplyBody>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    if handshake::is_handshake(&request) {
        let takes_many = Route::of(path).is_some_and(|route| route.streams_requests);
        return handshake::accept(
            request.map(drop),
            takes_many,
            value_bytes_max(service.context()),
        );
    }
    let answered = match Route::of(path) {
        None => Err(Status::not_found("Not Found")),
        Some(_) if request.method() != Method::POST => {
            Err(Status::unimplemented("Method Not Allowed"))
        }
        Some(route) => call(service, route, request).await,
    };
    answered.unwrap_or_else(|status| reply::error(&status))
}

/// The response to a request that was refused before it was read.
pub(super) fn refuse(status: &Status) -> Response<ReplyBody> {
    reply::error(status)
}

async fn call<B>(
    service: &GrpcService,
    route: &'static Route,
    request: Request<B>,
) -> Result<Response<ReplyBody>, Status>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let headers = headers::translate(request.headers())?;
    service.note_user(&headers);
    let account = &service.caller().account;
    let values = Values::new(request.into_body(), service.context(), account);
    let to_method = |requests: Requests| {
        let mut request = Request::new(requests);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_static(route.method);
        *request.version_mut() = Version::HTTP_2;
        *request.headers_mut() = headers;
        request
    };
    if route.streams_requests {
        let failure = Arc::<Failure>::default();
        let requests = Requests::many(values, &route.request, failure.clone());
        let response = service.call(to_method(requests)).await;
        return Ok(match Responses::new(response, account, Some(failure)) {
            Ok(responses) => reply::many(responses, &route.response).await,
            Err(status) => reply::stream_error(&status),
        });
    }
    let value = values.only().await?.unwrap_or_default();
    let message = decode(&value, &route.request).map_err(invalid)?;
    // The call charges the message.
    drop(value);
    let response = service.call(to_method(Requests::One(Some(message)))).await;
    if !route.streams_responses {
        return reply::one(Responses::new(response, account, None)?, &route.response).await;
    }
    Ok(match Responses::new(response, account, None) {
        Ok(responses) => reply::many(responses, &route.response).await,
        Err(status) => reply::stream_error(&status),
    })
}
