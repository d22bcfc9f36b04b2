//! The comparison of two clusters' history after a take-over. It comes this late only if the one before took long, so the
//! source is behind a slow connection here.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use kvorum_tests::{Cluster, Endpoint, Port};
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::codegen::{Body, BoxFuture, Service, StdError};
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};

use super::follower::Follower;
use super::following::{hash, text};

/// Delay of each range. Longer comparisons than 300 ms are not repeated while nobody accepts writes.
const DELAY: Duration = Duration::from_millis(400);

/// Passes requests on: those for hashes to one cluster, all others to another.
#[derive(Clone)]
struct Proxy {
    source: Channel,
    hashes: Channel,
}

impl<B> Service<http::Request<B>> for Proxy
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let is_hash = request.uri().path().ends_with("/HashKV");
        let is_range = request.uri().path().ends_with("/Range");
        let mut channel = if is_hash { self.hashes.clone() } else { self.source.clone() };
        Box::pin(async move {
            if is_range {
                tokio::time::sleep(DELAY).await;
            }
            let passed = async {
                std::future::poll_fn(|context| channel.poll_ready(context)).await?;
                channel.call(request.map(tonic::body::Body::new)).await
            };
            let error = |error: tonic::transport::Error| Status::unavailable(error.to_string());
            Ok(passed.await.unwrap_or_else(|failed| error(failed).into_http()))
        })
    }
}

/// A proxy that runs.
struct Proxied {
    port: Port,
    serving: JoinHandle<()>,
}

impl Proxied {
    fn start(source: &Endpoint, hashes: &Endpoint) -> Proxied {
        let proxy = Proxy { source: source.channel(), hashes: hashes.channel() };
        let port = Port::reserve();
        let listener = port.listen();
        listener.set_nonblocking(true).unwrap();
        let incoming = TcpIncoming::from(tokio::net::TcpListener::from_std(listener).unwrap());
        let routes = Routes::from(Routes::default().into_axum_router().fallback_service(proxy));
        let serving = Server::builder().add_routes(routes).serve_with_incoming(incoming);
        Proxied { port, serving: tokio::spawn(async { serving.await.unwrap() }) }
    }
}

impl Drop for Proxied {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// Takes over from a cluster behind a slow connection, and returns what the operator is told.
async fn take_over(source: &Endpoint, hashes: &Endpoint) -> String {
    let proxied = Proxied::start(source, hashes);
    let mut new = Follower::of(&Endpoint::new(&proxied.port.url()));
    new.start();
    new.wait_until_ready().await;
    let taken = tokio::task::block_in_place(|| new.ask("take-over --force"));
    assert!(taken.status.success(), "{taken:?}");
    assert_eq!(hash(&new.endpoint).await, hash(source).await);
    new.endpoint.put("after", "1").await.unwrap();
    text(&taken.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn history_that_took_long_to_compare_is_compared_after_the_take_over() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    for value in 0..5 {
        source.put("a", value.to_string()).await.unwrap();
    }
    let printed = take_over(&source, &source).await;
    let places =
        ["nobody accepted writes for", "comparing the history", "the history is equal too"]
            .map(|line| printed.find(line));
    assert!(places.is_sorted() && places[0].is_some(), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_that_differs_is_reported_after_the_take_over() {
    let (cluster, other) = (Cluster::of(1).start().await, Cluster::of(1).start().await);
    let (source, hashes) = (cluster.endpoint(0), other.endpoint(0));
    for value in 0..5 {
        source.put("a", value.to_string()).await.unwrap();
        hashes.put("a", format!("other {value}")).await.unwrap();
    }
    let printed = take_over(&source, &hashes).await;
    assert!(printed.contains("the hashes of their history are not"), "{printed}");
}
