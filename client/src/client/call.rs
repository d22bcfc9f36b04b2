//! The retry loop behind every call.

use std::future::Future;
use std::time::Duration;

use prost::Message;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Response, Status};

use super::Client;
use crate::channel::Channel;
use crate::error::Error;
use crate::retry::{Attempts, Class, Decision};

impl Client {
    /// Calls a method of a generated gRPC client, with the retries of [`Client::call`]. `service` creates that client.
    pub(crate) async fn unary<Service, Req: Message + Clone, Reply>(
        &self,
        class: Class,
        service: impl Fn(Channel) -> Service + Copy,
        method: impl AsyncFn(&mut Service, Request<Req>) -> Result<Response<Reply>, Status> + Copy,
        message: Req,
    ) -> Result<Reply, Error> {
        let send =
            move |channel, request| async move { method(&mut service(channel), request).await };
        self.call(class, message, send).await
    }

    /// Sends one request, and retries it as [`retry`](crate::retry) allows, until it is answered, refused, or past its
    /// deadline. `send` makes the call on a connection.
    pub(crate) async fn call<Req, Reply, F, Fut>(
        &self,
        class: Class,
        message: Req,
        send: F,
    ) -> Result<Reply, Error>
    where
        Req: Message + Clone,
        F: Fn(Channel, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Reply>, Status>>,
    {
        self.check_size(&message)?;
        let deadline = Instant::now() + self.timeout;
        let attempts = async {
            self.session.start(self).await?;
            self.attempt(class, &message, deadline, &send).await
        };
        timeout_at(deadline, attempts).await.unwrap_or(Err(Error::DeadlineExceeded))
    }

    /// The retry loop of [`Client::call`], without its deadline and without the first sign-in.
    pub(crate) async fn attempt<Req, Reply, F, Fut>(
        &self,
        class: Class,
        message: &Req,
        deadline: Instant,
        send: &F,
    ) -> Result<Reply, Error>
    where
        Req: Clone,
        F: Fn(Channel, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Reply>, Status>>,
    {
        let begin = || {
            let endpoint_count = self.connections.endpoint_count();
            Attempts::new(class, endpoint_count, self.session.can_renew_token())
                .with_token(self.session.uses_token())
        };
        // Most calls succeed at once, and need none of this.
        let mut attempts = None;
        loop {
            let connection = match self.options.fails_fast {
                true => self.connections.try_each().await.map_err(|_| self.unreachable())?,
                false => self.connections.next().await,
            };
            let token = self.session.token();
            let request = self.request(message.clone(), token.clone(), deadline);
            let status = match send(connection.channel.clone(), request).await {
                Ok(response) => {
                    self.session.record_success();
                    return Ok(response.into_inner());
                }
                Err(status) => status,
            };
            match attempts.get_or_insert_with(begin).decide(&status, rand::random()) {
                Decision::GiveUp => return Err(status.into()),
                Decision::AnotherEndpoint => self.connections.lost(&connection).await,
                Decision::Again(pause) => sleep(pause).await,
                Decision::NewToken => self.session.replace(self, token, deadline).await?,
            }
        }
    }

    /// Wraps a message in a request with this client's metadata and the time left until `deadline`.
    fn request<Req>(
        &self,
        message: Req,
        token: Option<MetadataValue<Ascii>>,
        deadline: Instant,
    ) -> Request<Req> {
        let mut request = self.request_without_end(message, token);
        let left = deadline.saturating_duration_since(Instant::now());
        // Whole milliseconds make the header equal for most calls, and HTTP/2 sends one that it knows as a single byte.
        let millis = u64::try_from(left.as_micros().div_ceil(1000)).unwrap_or(u64::MAX);
        request.set_timeout(Duration::from_millis(millis));
        request
    }

    /// Wraps a message in a request with this client's metadata and no deadline, for streams.
    pub(crate) fn request_without_end<Req>(
        &self,
        message: Req,
        token: Option<MetadataValue<Ascii>>,
    ) -> Request<Req> {
        let mut request = Request::new(message);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token);
        } else {
            self.session.add_password(request.metadata_mut());
        }
        if self.require_leader {
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        }
        if let Some(version) = self.options.api_version {
            request
                .metadata_mut()
                .insert("client-api-version", MetadataValue::from_static(version));
        }
        if self.options.is_proxy {
            // The header of etcd's own JSON gateway, which calls with the server's certificate.
            request.metadata_mut().insert("grpcgateway-accept", MetadataValue::from_static("*/*"));
        }
        request
    }

    fn check_size(&self, message: &impl Message) -> Result<(), Error> {
        let bytes = message.encoded_len();
        let max = self.config.request_bytes_max;
        if bytes <= max {
            return Ok(());
        }
        let text = format!("trying to send message larger than max ({bytes} vs. {max})");
        Err(Error::Status(Status::resource_exhausted(text)))
    }
}
