//! gRPC services of the embedding program, which are served on the member's client port.

use std::convert::Infallible;
use std::error::Error;

use bytes::Bytes;
use http::{Request, Response};
use tonic::body::Body;
use tonic::server::NamedService;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

/// Packages whose services are the member's own.
const RESERVED: [&str; 5] = ["etcdserverpb.", "grpc.", "kvorum.", "v3electionpb.", "v3lockpb."];

/// A service of the program, as tonic generates it.
pub(crate) type HostService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The services of the program, by name.
#[derive(Clone, Default)]
pub(crate) struct HostServices(Vec<(&'static str, HostService)>);

impl HostServices {
    /// Adds a service. Panics if its name is taken.
    pub(crate) fn add<S, B>(&mut self, service: S)
    where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let name = S::NAME;
        let is_reserved = RESERVED.iter().any(|package| name.starts_with(package));
        assert!(!is_reserved, "{name} is a service of kvorum: give yours a package of its own");
        assert!(self.0.iter().all(|(added, _)| *added != name), "{name} was added twice");
        let service = service.map_response(|response: Response<B>| response.map(Body::new));
        self.0.push((name, BoxCloneSyncService::new(service)));
    }

    /// The service with the method at this path: `/package.Service/Method`.
    pub(crate) fn find(&self, path: &str) -> Option<HostService> {
        if self.0.is_empty() {
            return None;
        }
        let (name, _) = path.strip_prefix('/')?.split_once('/')?;
        self.0.iter().find(|(added, _)| *added == name).map(|(_, service)| service.clone())
    }

    /// True if no program can add a service with the method at this path.
    #[cfg(test)]
    pub(crate) fn is_reserved(path: &str) -> bool {
        let name = path.trim_start_matches('/');
        RESERVED.iter().any(|package| name.starts_with(package))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};
    use std::task::{Context, Poll};

    use super::*;

    #[derive(Clone)]
    struct Named<const RESERVED_NAME: bool>;

    impl<const RESERVED_NAME: bool> NamedService for Named<RESERVED_NAME> {
        const NAME: &'static str =
            if RESERVED_NAME { "etcdserverpb.KV" } else { "example.Greeter" };
    }

    impl<const RESERVED_NAME: bool> Service<Request<Body>> for Named<RESERVED_NAME> {
        type Response = Response<Body>;
        type Error = Infallible;
        type Future = Ready<Result<Response<Body>, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Request<Body>) -> Self::Future {
            ready(Ok(Response::new(Body::empty())))
        }
    }

    #[test]
    fn a_service_is_found_by_its_whole_name() {
        let mut services = HostServices::default();
        assert!(services.find("/example.Greeter/Greet").is_none());
        services.add(Named::<false>);
        assert!(services.find("/example.Greeter/Greet").is_some());
        for path in ["/example.Greeter", "/example.Greeters/Greet", "/example/Greet", "", "/"] {
            assert!(services.find(path).is_none(), "{path}");
        }
    }

    #[test]
    #[should_panic(expected = "etcdserverpb.KV is a service of kvorum")]
    fn a_service_of_kvorum_cannot_be_replaced() {
        HostServices::default().add(Named::<true>);
    }

    #[test]
    #[should_panic(expected = "example.Greeter was added twice")]
    fn a_name_cannot_be_used_twice() {
        let mut services = HostServices::default();
        services.add(Named::<false>);
        services.add(Named::<false>);
    }
}
