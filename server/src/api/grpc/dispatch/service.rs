//! Entry point of the gRPC methods: every call arrives here.

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use http::{HeaderMap, HeaderValue, Request, Response};
use parking_lot::Mutex;
use tonic::Code;
use tonic::body::Body as TonicBody;

use super::method::{Handler, Method};
use super::reflection::{self, Reflection};
use super::table::{self, METHODS};
use super::{admission, host, starting};
use crate::api::audit::Audited;
use crate::api::auth::Credentials;
use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::context::{Access, CLIENT_API_VERSION, Context, Keys, Permit, Requester};
use crate::api::grpc::services::{lease, watch};
use crate::api::grpc::wire::decode::decoded_txn_bytes;
use crate::api::grpc::wire::framing::CallBody;
use crate::api::grpc::wire::reply::{self, Answered, Messages, ReplyBody};
use crate::api::grpc::wire::requests::Requests;
use crate::api::grpc::wire::{deadline, gzip, receive};
use crate::api::host_services::HostServices;
use crate::config::version::VERSIONS;
use crate::limits::memory::{Account, COVERED_BYTES, Charge};
use crate::net::caller::Caller;
use crate::telemetry::metrics::{MethodMetrics, Metrics, OpenCall};

/// The header of a status response that has this member's version of kvorum. etcd's message has no field for it.
const VERSION_HEADER: &str = "kvorum-version";

/// The header of a snapshot or a hash that was made without a quorum.
pub(crate) const MAY_BE_STALE_HEADER: &str = "kvorum-may-be-stale";

/// Estimated memory of a streaming call, beyond that of its HTTP/2 stream: its state, and the task and queue of a watch.
const STREAM_BYTES: usize = 4 << 10;

/// Number of copies that a streaming call may keep of its only request.
const REQUEST_COPIES: usize = 4;

/// The service of the gRPC methods, for one client.
#[derive(Clone)]
pub(crate) struct GrpcService {
    shared: Arc<Shared>,
    caller: Caller,
    /// The user of the last call that had one.
    user: Arc<Mutex<Option<User>>>,
}

/// A token, and the caller as the user that it names.
struct User {
    token: Vec<u8>,
    caller: Caller,
}

struct Shared {
    context: Arc<Context>,
    reflection: Reflection,
    /// Services of the embedding program.
    host: HostServices,
    /// All methods, in the order of [`METHODS`].
    methods: Vec<CountedMethod>,
}

/// The request message of a call, before its permission is checked.
struct Received {
    encoded: Bytes,
    /// The memory of the decoded request, where that is much more than `encoded`.
    _decoded: Option<Charge>,
}

/// A method with its metrics.
struct CountedMethod {
    method: &'static Method,
    /// `None` if its calls are not counted.
    metrics: Option<MethodMetrics>,
    /// True for reads, writes and transactions.
    is_kv: bool,
}

impl GrpcService {
    /// The service for clients that nothing is known about.
    pub(crate) fn new(context: Arc<Context>, host: HostServices) -> GrpcService {
        let calls = &context.telemetry.metrics.calls;
        let counted = |method: &'static Method| {
            let is_counted = method.is_counted();
            let metrics = is_counted.then(|| calls.method(method.path, method.streams()));
            CountedMethod { method, metrics, is_kv: method.path.starts_with("/etcdserverpb.KV/") }
        };
        let methods = METHODS.iter().map(counted).collect();
        let reflection = Reflection::new();
        let shared = Arc::new(Shared { context, reflection, host, methods });
        GrpcService { shared, caller: Caller::default(), user: Arc::default() }
    }

    /// The service for the requests of `caller`.
    pub(crate) fn with_caller(&self, caller: Caller) -> GrpcService {
        let context = self.context();
        let name = caller.name(context.config.external.user_from_uri);
        let caller = caller.with_client(context.resources.clients.named(name));
        GrpcService { shared: self.shared.clone(), caller, user: Arc::default() }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn context(&self) -> &Arc<Context> {
        &self.shared.context
    }

    /// Moves the connection out of the memory share of anonymous clients, if a request has valid credentials.
    pub(crate) fn record_user(&self, headers: &HeaderMap) {
        let GrpcService { shared, caller, .. } = self;
        let context = &shared.context;
        let auth = context.reader().auth();
        context.resources.memory_limit.set_has_users(auth.is_enabled());
        if caller.account.is_anonymous()
            && let Ok(Some(_)) =
                context.authenticator.identify(&Credentials::of(headers, caller), &auth.state())
        {
            caller.account.log_in();
        }
    }

    /// The caller as the user that a request's token names. None without a valid token.
    fn as_user(&self, headers: &HeaderMap) -> Option<Caller> {
        let context = self.context();
        let auth = context.reader().auth();
        let credentials = auth.is_enabled().then(|| Credentials::of(headers, &self.caller))?;
        let token = credentials.token()?;
        let mut last = self.user.lock();
        if last.as_ref().is_none_or(|last| last.token != token) {
            let user = context.authenticator.identify(&credentials, &auth.state()).ok()??;
            let client = context.resources.clients.named(format!("user {}", user.name()));
            *last = Some(User { token: token.to_vec(), caller: self.caller.with_client(client) });
        }
        last.as_ref().map(|last| last.caller.clone())
    }

    /// Answers one gRPC request, also one that the JSON gateway has made. A panic in its handler fails only this
    /// request.
    ///
    /// Dropping the future cancels the call; commands that it has proposed may still be applied.
    pub(crate) async fn call<B>(&self, request: Request<B>) -> Response<ReplyBody>
    where
        B: CallBody,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let GrpcService { shared, caller, .. } = self;
        let (head, body) = request.into_parts();
        self.record_user(&head.headers);
        // Services built with tonic are not in the table, and reach no data.
        if Reflection::takes(head.uri.path()) {
            let answer = shared.reflection.answer(Request::from_parts(head, TonicBody::new(body)));
            return Box::pin(charged(&caller.account, reflection::CALL_BYTES, answer)).await;
        }
        if let Some(service) = shared.host.find(head.uri.path()) {
            let answer = host::answer(
                &shared.context,
                service,
                Request::from_parts(head, TonicBody::new(body)),
            );
            return Box::pin(charged(&caller.account, STREAM_BYTES, answer)).await;
        }
        // Fair admission counts by user where there is one, and otherwise by address.
        let user = self.as_user(&head.headers);
        let caller = user.as_ref().unwrap_or(caller);
        let answered = AssertUnwindSafe(shared.call(head.uri.path(), &head.headers, caller, body));
        let answered = answered.catch_unwind().await;
        let answered = answered.unwrap_or_else(|_| Err(shared.context.record_panic()));
        match answered {
            Ok(response) if gzip::is_used(&head.headers) => {
                reply::compressed(response, &caller.account)
            }
            Ok(response) => response,
            Err(error) => reply::with_error(error),
        }
    }
}

/// Answers a call of a service built with tonic, which is charged `bytes` until its response ends.
async fn charged(
    account: &Account,
    bytes: usize,
    answer: impl Future<Output = Response<ReplyBody>>,
) -> Response<ReplyBody> {
    let charge = match account.lasting(bytes) {
        Ok(charge) => charge,
        Err(shortage) => return reply::with_error(shortage.into()),
    };
    let mut response = answer.await;
    response.body_mut().keep(charge);
    response
}

impl Shared {
    /// Finds the method, and answers its call within a trace.
    async fn call(
        &self,
        path: &str,
        headers: &HeaderMap,
        caller: &Caller,
        body: impl CallBody,
    ) -> Result<Response<ReplyBody>, CallError> {
        let context = &self.context;
        let timeout = deadline::timeout(headers)?;
        let found = self.methods.iter().find(|counted| counted.method.path == path);
        let counted = found.ok_or_else(|| table::unknown(path))?;
        let method = counted.method;
        let may_be_stale = &AtomicBool::new(false);
        let call = &IncomingCall { context, method, counted, headers, caller, may_be_stale };
        let tracer = context.telemetry.tracer.as_ref();
        let Some(trace) = tracer.and_then(|tracer| tracer.begin(method.path, headers)) else {
            return call.answer(body, timeout).await;
        };
        // Boxed, to keep the tasks of other calls small.
        let answered = trace.follow(Box::pin(call.answer(body, timeout))).await;
        trace.end(answered.as_ref().err().map_or(Code::Ok, CallError::code));
        answered
    }
}

/// A call whose headers have arrived, on its way to its handler.
pub(super) struct IncomingCall<'a> {
    pub(super) context: &'a Arc<Context>,
    pub(super) method: &'static Method,
    counted: &'a CountedMethod,
    pub(super) headers: &'a HeaderMap,
    pub(super) caller: &'a Caller,
    /// Set for a snapshot or a hash that is made without a quorum.
    may_be_stale: &'a AtomicBool,
}

impl<'a> IncomingCall<'a> {
    /// Answers the call until its deadline, and records it in the metrics and the audit log.
    async fn answer(
        &self,
        body: impl CallBody,
        timeout: Option<Duration>,
    ) -> Result<Response<ReplyBody>, CallError> {
        let IncomingCall { context, method, counted, headers, caller, may_be_stale } = *self;
        let telemetry = &context.telemetry;
        let open = counted.begin_call(&telemetry.metrics, headers);
        context.resources.clients.count_call(caller.account.client(), open.since());
        let client = || (Credentials::of(headers, caller), caller.address);
        let audited = Audited::begin(telemetry.audit.as_ref(), method.path, client);
        // Biased, so that a finished call is answered even if its deadline has passed too.
        let answered = tokio::select! {
            biased;
            answered = self.dispatch(body, &open, &audited) => answered,
            () = deadline::passed(timeout) => Err(CallError::DeadlineExceeded),
        };
        audited.end(answered.as_ref().err());
        let mut response = match answered {
            Ok(Answered::One(message)) => {
                let took = open.took();
                telemetry.slow_requests.call(method.path, took, message.len());
                caller.account.client().count_bytes(message.len());
                if counted.is_kv {
                    telemetry.doctor.observe_call(took);
                }
                open.answered(&message);
                reply::with_message(message)
            }
            // A stream is counted when it ends.
            Ok(Answered::Many(messages)) => {
                reply::with_messages(Box::pin(open.messages(messages, CallError::code)))
            }
            Err(error) => {
                if let Some(limit) = admission::uncounted_limit(method, &error) {
                    telemetry.metrics.limits.count(limit);
                }
                open.failed(error.code());
                return Err(error);
            }
        };
        if method.path == table::STATUS {
            let version = HeaderValue::from_static(VERSIONS.kvorum);
            response.headers_mut().insert(VERSION_HEADER, version);
        }
        if may_be_stale.load(Ordering::Relaxed) {
            response.headers_mut().insert(MAY_BE_STALE_HEADER, HeaderValue::from_static("true"));
        }
        Ok(response)
    }

    /// Runs the handler. Rare steps are boxed, to keep the tasks of other calls small.
    async fn dispatch(
        &self,
        body: impl CallBody,
        open: &OpenCall,
        audited: &Audited,
    ) -> Result<Answered, CallError> {
        let IncomingCall { context, method, headers, caller, .. } = *self;
        // A joining member may learn only by catching up that its cluster is an unfinished restore, so the wait comes first.
        if starting::must_wait(context, headers, method) && context.member.restore_wait().is_none()
        {
            Box::pin(starting::wait(context)).await?;
        }
        if let Some(reason) = context.member.restore_wait() {
            return Box::pin(starting::answer_before_service(context, method.path, reason)).await;
        }
        if context.awaits_auth() {
            let reason = starting::AWAITS_AUTH.to_owned();
            return Box::pin(starting::answer_before_service(context, method.path, reason)).await;
        }
        let account = &caller.account;
        let start_stream = match &method.handler {
            Handler::Unary(handler) => {
                let message = self.receive(body, open, audited).await?;
                return self.route(handler, &message.encoded, audited).await;
            }
            Handler::ResponseStream(handler) => {
                let message = self.receive(body, open, audited).await?;
                let call = self.permit(message.encoded, audited).await?;
                let charge = account.lasting(STREAM_BYTES + call.encoded.len() * REQUEST_COPIES)?;
                return Ok(self.stream(handler(call).await?, charge));
            }
            Handler::Watch => watch::watch,
            Handler::LeaseKeepAlive => lease::keep_alive,
        };
        // The client streams its requests, and the handler gets a permit for each.
        let charge = account.lasting(STREAM_BYTES)?;
        let bytes_max = context.config.clients.limits.message_bytes_max();
        let requests = Requests::new(body, headers, bytes_max, account)
            .counted(self.counted.metrics.as_ref(), &context.resources.traffic);
        let requester = Requester::new(method.path, method.access, headers, caller);
        Ok(self.stream(start_stream(context.clone(), headers, requests, requester)?, charge))
    }

    /// The response of a streaming call, which holds `charge` until it ends. A panic ends only this stream.
    fn stream(&self, messages: Messages, charge: Charge) -> Answered {
        let context = self.context.clone();
        Answered::Many(Box::pin(AssertUnwindSafe(messages).catch_unwind().map(move |polled| {
            let _held = &charge;
            polled.unwrap_or_else(|_| Err(context.record_panic()))
        })))
    }

    /// Receives the only request message of a call.
    async fn receive(
        &self,
        body: impl CallBody,
        open: &OpenCall,
        audited: &Audited,
    ) -> Result<Received, CallError> {
        let IncomingCall { context, method, headers, caller, .. } = *self;
        context.resources.traffic.record();
        let bytes_max = context.config.clients.limits.message_bytes_max();
        let encoded = receive::message(body, headers, bytes_max, &caller.account).await?;
        // A transaction of tiny operations takes far more memory decoded than encoded.
        let is_txn = method.access == Access::Keys(Keys::Txn);
        let decoded = match is_txn.then(|| decoded_txn_bytes(&encoded)) {
            Some(bytes) if bytes > 2 * COVERED_BYTES => {
                Some(Box::pin(caller.account.reserve(bytes)).await?)
            }
            _ => None,
        };
        open.count_received(encoded.len());
        caller.account.client().count_bytes(encoded.len());
        audited.received(|| encoded.clone());
        Ok(Received { encoded, _decoded: decoded })
    }

    /// Checks that the client may send a request.
    pub(super) async fn permit(
        &self,
        encoded: Bytes,
        audited: &Audited,
    ) -> Result<Call<'a>, CallError> {
        let IncomingCall { context, method, headers, caller, may_be_stale, .. } = *self;
        if let Some(barrier) = admission::barrier_of(method, headers) {
            // A learner, or a member without the leader that the client requires, refuses without waiting.
            context.admit(headers, method.serves_learner)?;
            may_be_stale.store(Box::pin(context.pass(barrier)).await?, Ordering::Relaxed);
        }
        let permit = match Permit::while_open(context) {
            Some(permit) => permit,
            // Boxed, to keep the tasks small where authentication is off.
            None => Box::pin(admission::admit(context, method, headers, caller, &encoded)).await?,
        };
        audited.permitted(|| permit.user());
        let serves_learner = method.serves_learner;
        let audit = audited.recorder();
        Ok(Call { context, serves_learner, headers, caller, encoded, permit, audit })
    }
}

impl CountedMethod {
    /// Counts the start of a call.
    fn begin_call(&self, metrics: &Metrics, headers: &HeaderMap) -> OpenCall {
        let Some(method) = &self.metrics else { return OpenCall::uncounted() };
        let version = headers.get(CLIENT_API_VERSION).map(|version| version.as_bytes());
        metrics.calls.count_client(method.is_stream(), version);
        method.begin()
    }
}
