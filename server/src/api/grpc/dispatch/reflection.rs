//! gRPC server reflection, for clients without `.proto` files.

use std::convert::Infallible;

use http::{Request, Response};
use kvorum_proto::FILE_DESCRIPTOR_SET;
use tonic::body::Body;
use tonic_reflection::server::Builder;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use crate::api::grpc::wire::reply::{self, ReplyBody};

/// Estimated memory of a call: its task, the library's buffers, and one request.
pub(super) const CALL_BYTES: usize = 64 << 10;

/// Maximum size of a request, which holds the name of a file or a symbol.
const REQUEST_BYTES_MAX: usize = 16 << 10;

const BUILT_IN: &str = "the descriptors are part of the program";

type Service = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The reflection service for etcd's services and gRPC's own, in both versions of the protocol.
#[derive(Clone)]
pub(super) struct Reflection {
    v1: Service,
    v1alpha: Service,
}

impl Reflection {
    pub(super) fn new() -> Reflection {
        let describe = || {
            Builder::configure()
                .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        let reflection =
            describe().build_v1().expect(BUILT_IN).max_decoding_message_size(REQUEST_BYTES_MAX);
        let reflection_alpha = describe()
            .build_v1alpha()
            .expect(BUILT_IN)
            .max_decoding_message_size(REQUEST_BYTES_MAX);
        Reflection { v1: Service::new(reflection), v1alpha: Service::new(reflection_alpha) }
    }

    /// True if the path belongs to the reflection service.
    pub(super) fn takes(path: &str) -> bool {
        path.starts_with("/grpc.reflection.")
    }

    pub(super) async fn answer(&self, request: Request<Body>) -> Response<ReplyBody> {
        // Each version answers the paths that it does not know with `Unimplemented`.
        let is_alpha = request.uri().path().starts_with("/grpc.reflection.v1alpha.");
        let service = if is_alpha { &self.v1alpha } else { &self.v1 };
        let Ok(response) = service.clone().oneshot(request).await;
        reply::from_tonic(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_descriptors_that_reflection_shows_can_be_read() {
        Reflection::new();
    }
}
