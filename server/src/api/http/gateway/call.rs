//! Answers a request of the gateway by a gRPC call.

use std::sync::Arc;

use http::{Method, Request, Response, Uri, Version};
use tonic::Status;

use super::decode::decode;
use super::requests::{Failure, Requests};
use super::responses::Responses;
use super::routes::Route;
use super::values::{Values, invalid, value_bytes_max};
use super::{handshake, headers, reply};
use crate::api::grpc::{CallBody, GrpcService, ReplyBody};

/// Answers a request below `/v3/`. `path` is its path without extra slashes.
pub(crate) async fn answer(
    service: &GrpcService,
    path: &str,
    request: Request<impl CallBody>,
) -> Response<ReplyBody> {
    if handshake::is_handshake(&request) {
        let takes_many = Route::of(path).is_some_and(|route| route.streams_requests);
        let bytes_max = value_bytes_max(service.context());
        return handshake::accept(request.map(drop), takes_many, bytes_max);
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

async fn call(
    service: &GrpcService,
    route: &'static Route,
    request: Request<impl CallBody>,
) -> Result<Response<ReplyBody>, Status> {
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
    let (response, failure) = if route.streams_requests {
        let failure = Arc::<Failure>::default();
        let requests = Requests::many(values, &route.request, failure.clone());
        (service.call(to_method(requests)).await, Some(failure))
    } else {
        let value = values.only().await?.unwrap_or_default();
        let message = decode(&value, &route.request).map_err(invalid)?;
        // The call charges the message.
        drop(value);
        (service.call(to_method(Requests::One(Some(message)))).await, None)
    };
    let metadata = headers::of_response(response.headers());
    let responses = Responses::new(response, account, failure);
    let mut answer = match (route.streams_responses, responses) {
        (false, responses) => reply::one(responses?, &route.response).await?,
        (true, Ok(responses)) => reply::many(responses, &route.response).await,
        (true, Err(status)) => reply::stream_error(&status),
    };
    answer.headers_mut().extend(metadata);
    Ok(answer)
}
