//! A service that requests wait for until the member is open.

use std::sync::Arc;

use http::{Request, Response};
use tokio::sync::{Semaphore, SetOnce};

use super::service::is_grpc;
use crate::api::grpc::{JOIN_WAIT, ReplyBody, VIEW, early_view, still_joining};
use crate::api::http as plain;
use crate::net::caller::Caller;
use crate::net::listen::{Answer, Incoming};
use crate::telemetry::start_progress::StartProgress;

/// Maximum number of requests that wait for the member to open.
const WAITING_REQUESTS_MAX: usize = 16_384;

/// A service that is there once the member is open. Clones share everything.
#[derive(Clone)]
pub(crate) struct StartGate<S> {
    shared: Arc<Shared<S>>,
    caller: Caller,
    /// The service, if the member was open when the connection began.
    service: Option<S>,
}

struct Shared<S> {
    service: SetOnce<S>,
    member_name: String,
    progress: Arc<StartProgress>,
    permits: Semaphore,
}

impl<S> StartGate<S> {
    pub(crate) fn new(member_name: String, progress: Arc<StartProgress>) -> StartGate<S> {
        let permits = Semaphore::new(WAITING_REQUESTS_MAX);
        let shared = Arc::new(Shared { service: SetOnce::new(), member_name, progress, permits });
        StartGate { shared, caller: Caller::default(), service: None }
    }

    pub(crate) fn open(&self, service: S) {
        // A member opens once.
        let _ = self.shared.service.set(service);
    }
}

impl<S: Answer<Body = ReplyBody>> StartGate<S> {
    /// Answers a request on a connection that began before the member was open.
    async fn answer_early(&self, request: Request<Incoming>) -> Response<ReplyBody> {
        let Shared { service, member_name, progress, permits } = &*self.shared;
        if let Some(service) = service.get() {
            return service.on_connection(&self.caller).answer(request).await;
        }
        if let Some(answer) = plain::answer_early(&request, progress) {
            return answer;
        }
        if is_grpc(&request) && request.uri().path() == VIEW {
            return early_view(member_name, progress.describe());
        }
        let Ok(_permit) = permits.try_acquire() else { return plain::too_early() };
        // A member may wait for its peers for ever, so its clients are sent on to another.
        if progress.is_waiting() && is_grpc(&request) {
            drop(tokio::time::timeout(JOIN_WAIT, service.wait()).await);
            if progress.is_waiting() {
                return still_joining();
            }
        }
        service.wait().await.on_connection(&self.caller).answer(request).await
    }
}

impl<S: Answer<Body = ReplyBody>> Answer for StartGate<S> {
    type Body = ReplyBody;

    async fn answer(&self, request: Request<Incoming>) -> Response<ReplyBody> {
        match &self.service {
            Some(service) => service.answer(request).await,
            // Rare requests are boxed to keep every call's task small.
            None => Box::pin(self.answer_early(request)).await,
        }
    }

    fn on_connection(&self, caller: &Caller) -> StartGate<S> {
        let service = self.shared.service.get().map(|service| service.on_connection(caller));
        StartGate { shared: self.shared.clone(), caller: caller.clone(), service }
    }
}
