//! Accepts client connections and drives them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_consensus::RepeatLimit;
use kvorum_http2::Settings;
use kvorum_tls::{Refusal, Tls, is_tls};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, warn};

use super::opening::Opening;
use super::request::Answer;
use super::{HANDSHAKE_TIME_MAX, TLS_HANDSHAKES_MAX, http1, http2};
use crate::auth::Caller;
use crate::clock;
use crate::config::KeepAlive;
use crate::socket::{Handshake, Handshakes, Listener, Socket};

/// Pause after a failed accept, for example when the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Limits on client connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientPortLimits {
    /// Maximum number of connections, over all clients and listeners.
    pub(crate) connections_max: usize,
    /// Maximum number of streams of one HTTP/2 connection; `u32::MAX` for no limit.
    pub(crate) max_concurrent_streams: u32,
    /// Pings in both directions.
    pub(crate) keep_alive: KeepAlive,
}

/// State shared by all listeners and connections of one member.
pub(crate) struct ClientPort<S> {
    service: S,
    limits: ClientPortLimits,
    places: Arc<Semaphore>,
    handshakes: Arc<Handshakes>,
    warnings: RepeatLimit,
    closing: watch::Receiver<bool>,
}

impl<S: Answer> ClientPort<S> {
    /// Creates a port that serves `service` until `closing` becomes true.
    pub(crate) fn new(
        service: S,
        limits: ClientPortLimits,
        closing: watch::Receiver<bool>,
    ) -> Arc<ClientPort<S>> {
        let places = Arc::new(Semaphore::new(limits.connections_max));
        Arc::new(ClientPort {
            service,
            limits,
            places,
            handshakes: Handshakes::new(TLS_HANDSHAKES_MAX),
            warnings: clock::repeat_limit(),
            closing,
        })
    }

    /// Accepts connections on one listener. Once the port is closing, it accepts no more, lets open requests finish,
    /// and returns when the last connection has ended. Dropping the future closes all connections.
    pub(crate) async fn run(self: Arc<Self>, listener: Listener) {
        let mut tasks = JoinSet::new();
        let mut closing = self.closing.clone();
        loop {
            let accepted = tokio::select! {
                () = closed(&mut closing) => break,
                Some(_) = tasks.join_next(), if !tasks.is_empty() => continue,
                accepted = listener.accept() => accepted,
            };
            let socket = match accepted {
                Ok(socket) => socket,
                Err(error) => {
                    if let Some(suppressed) = self.warnings.pass(&error.to_string()) {
                        warn!(
                            %error,
                            suppressed,
                            "cannot accept a client connection, retrying; check the limit on open files (ulimit -n)"
                        );
                    }
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            match listener.tls() {
                Some(tls) => {
                    let handshake = self.handshakes.begin();
                    tasks.spawn(self.clone().secure(socket, tls.clone(), handshake));
                }
                None => {
                    if let Some(place) = self.place() {
                        tasks.spawn(self.clone().drive(socket, place));
                    }
                }
            }
        }
        drop(listener);
        while tasks.join_next().await.is_some() {}
    }

    /// A place for one more connection, if there is one.
    fn place(&self) -> Option<OwnedSemaphorePermit> {
        let place = self.places.clone().try_acquire_owned().ok();
        if place.is_none() {
            debug!("client connection closed: the limit on open connections is reached");
        }
        place
    }

    /// Performs the TLS handshake, and then drives the connection. It takes a place only then: connections that never
    /// finish their handshake keep nobody out.
    async fn secure(self: Arc<Self>, socket: Socket, tls: Arc<Tls>, handshake: Handshake) {
        let from = socket.remote_address();
        let mut closing = self.closing.clone();
        let shaken = tokio::select! {
            shaken = handshake.run(timeout(HANDSHAKE_TIME_MAX, socket.accept_tls(&tls))) => shaken,
            () = closed(&mut closing) => return,
        };
        let refusal = match shaken {
            Some(Ok(Ok(socket))) => {
                if let Some(place) = self.place() {
                    self.drive(socket, place).await;
                }
                return;
            }
            Some(Ok(Err(error))) => Refusal::of(&error),
            Some(Err(_)) => Refusal::Lost("no handshake in time".to_owned()),
            None => Refusal::Lost("too many handshakes are under way".to_owned()),
        };
        self.log_refusal(from, &refusal);
    }

    /// Logs why a client was refused, but not more often than once a minute for the same reason.
    fn log_refusal(&self, from: Option<SocketAddr>, refusal: &Refusal) {
        let from = from.map_or("unix".to_owned(), |from| from.to_string());
        if !refusal.is_worth_a_warning() {
            debug!(from, reason = %refusal, "TLS handshake of a client failed");
        } else if let Some(suppressed) = self.warnings.pass(&refusal.to_string()) {
            warn!(from, reason = %refusal, suppressed, "client connection refused: TLS handshake failed");
        }
    }

    /// Logs that a client speaks TLS on a plain URL.
    fn log_tls_on_plain(&self, from: Option<SocketAddr>) {
        if let Some(suppressed) = self.warnings.pass("plain") {
            let from = from.map_or("unix".to_owned(), |from| from.to_string());
            warn!(
                from,
                suppressed,
                "client connection refused: it speaks TLS, but this URL is http; use http in its endpoints, or https \
                 here"
            );
        }
    }

    async fn drive(self: Arc<Self>, mut socket: Socket, _place: OwnedSemaphorePermit) {
        if let Err(error) = socket.set_nodelay() {
            debug!(%error, "client connection lost before its first byte");
            return;
        }
        let from = socket.remote_address();
        let certificate = socket.peer_certificate().map(AsRef::as_ref);
        let caller = Caller::new(from, certificate, matches!(socket, Socket::Tls(_)));
        let service = self.service.on_connection(&caller);
        let mut closing = self.closing.clone();
        let handshake_end = Instant::now() + HANDSHAKE_TIME_MAX;
        let opening = tokio::select! {
            opening = timeout_at(handshake_end, Opening::read(&mut socket)) => opening,
            () = closed(&mut closing) => return,
        };
        let closing = closed(&mut closing);
        match opening {
            Ok(Ok(Opening::Http2)) => {
                let time_left = handshake_end.saturating_duration_since(Instant::now());
                http2::serve(socket, service, self.limits.http2(time_left), closing).await;
            }
            Ok(Ok(Opening::Other(bytes))) => {
                if is_tls(&bytes) {
                    self.log_tls_on_plain(from);
                }
                // Boxed, to keep the tasks of other connections small.
                Box::pin(http1::serve(socket, bytes, service, closing)).await;
            }
            Ok(Err(error)) => debug!(%error, "client connection lost before its first request"),
            Err(_) => debug!(
                "client connection closed: nothing valid received within the handshake timeout"
            ),
        }
    }
}

impl ClientPortLimits {
    fn http2(&self, handshake_time_max: Duration) -> Settings {
        Settings {
            streams_max: Some(self.max_concurrent_streams).filter(|count| *count != u32::MAX),
            handshake_time_max,
            client_ping_interval_min: self.keep_alive.client_interval_min,
            pings: self.keep_alive.pings,
        }
    }
}

/// Waits until the port is closing, or the member is gone.
async fn closed(closing: &mut watch::Receiver<bool>) {
    let _ = closing.wait_for(|is_closing| *is_closing).await;
}
