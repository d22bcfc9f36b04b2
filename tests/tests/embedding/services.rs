//! gRPC services of the embedding program, on the client port of a member.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::stream::{self, BoxStream, StreamExt};
use http::uri::PathAndQuery;
use kvorum_server::Server;
use kvorum_tests::Endpoint;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::{NamedService, ServerStreamingService, UnaryService};
use tonic::{Code, Request, Response, Status, client, server};
use tonic_prost::ProstCodec;

const SAY: &str = "/example.Echo/Say";
const REPEAT: &str = "/example.Echo/Repeat";

type Codec = ProstCodec<String, String>;

/// A service as tonic generates it. It panics when it is told to.
#[derive(Clone)]
pub struct Echo;

struct Say;

struct Repeat;

impl NamedService for Echo {
    const NAME: &'static str = "example.Echo";
}

impl Service<http::Request<Body>> for Echo {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<http::Response<Body>, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async move {
            let mut grpc = server::Grpc::new(Codec::default());
            Ok(match request.uri().path() {
                SAY => grpc.unary(Say, request).await,
                _ => grpc.server_streaming(Repeat, request).await,
            })
        })
    }
}

impl UnaryService<String> for Say {
    type Response = String;
    type Future = BoxFuture<Response<String>, Status>;

    fn call(&mut self, request: Request<String>) -> Self::Future {
        Box::pin(async move {
            let said = request.into_inner();
            assert_ne!(said, "panic", "by the test");
            Ok(Response::new(said))
        })
    }
}

impl ServerStreamingService<String> for Repeat {
    type Response = String;
    type ResponseStream = BoxStream<'static, Result<String, Status>>;
    type Future = BoxFuture<Response<Self::ResponseStream>, Status>;

    fn call(&mut self, request: Request<String>) -> Self::Future {
        let said = request.into_inner();
        let repeated = stream::iter(0..3).map(move |count| {
            assert!(count < 1 || said != "panic", "by the test");
            Ok(said.clone())
        });
        Box::pin(async move { Ok(Response::new(repeated.boxed())) })
    }
}

pub async fn say(endpoint: &Endpoint, text: &str) -> Result<String, Status> {
    let mut grpc = client::Grpc::new(endpoint.channel());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static(SAY);
    let answer = grpc.unary(Request::new(text.to_owned()), path, Codec::default()).await;
    answer.map(Response::into_inner)
}

/// The number of answers, and the error after them. Answers may be lost with the error that follows.
async fn repeat(endpoint: &Endpoint, text: &str) -> (usize, Option<Code>) {
    let mut grpc = client::Grpc::new(endpoint.channel());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::from_static(REPEAT);
    let answer = grpc.server_streaming(Request::new(text.to_owned()), path, Codec::default()).await;
    let mut answers = answer.unwrap().into_inner();
    let mut count = 0;
    loop {
        match answers.message().await {
            Ok(Some(_)) => count += 1,
            Ok(None) => return (count, None),
            Err(status) => return (count, Some(status.code())),
        }
    }
}

#[tokio::test]
async fn a_service_of_the_program_shares_the_port_and_its_panics_cost_one_call() {
    let server = Server::builder().in_memory().add_service(Echo).start().await.unwrap();
    server.ready().await.unwrap();
    let endpoint = Endpoint::new(&server.endpoints()[0]);
    assert_eq!(say(&endpoint, "hello").await.unwrap(), "hello");
    assert_eq!(repeat(&endpoint, "hello").await, (3, None));

    let waiting = endpoint.watch();
    assert_eq!(say(&endpoint, "panic").await.unwrap_err().code(), Code::Internal);
    assert_eq!(repeat(&endpoint, "panic").await.1, Some(Code::Internal));
    let page = server.metrics().await.unwrap();
    assert!(page.lines().any(|line| line == "kvorum_handler_panics_total 2"), "{page}");

    // The connection and its other calls continue.
    drop(waiting);
    assert_eq!(say(&endpoint, "still there").await.unwrap(), "still there");
    endpoint.put("a", "1").await.unwrap();
    server.stop().await.unwrap();
}
