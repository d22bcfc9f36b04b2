//! The account of one connection: all memory that its client causes.
//!
//! A connection beyond its [share](super::share) is slowed: its large requests wait, and its streams send no more than it
//! has read. Then it is refused. If others still lack memory, it is [closed](super::eviction).

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{AbortHandle, BoxFuture};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::charge::Charge;
use super::memory_limit::{MemoryLimit, Shortage, load};
use super::share::{ALLOWANCE_BYTES, Use};

/// A message of up to this size needs no charge: that of its stream covers it.
pub(crate) const COVERED_BYTES: usize = 1024;

/// Interval at which a slowed stream checks whether it may send again.
const SLOWED_INTERVAL: Duration = Duration::from_millis(20);

/// The account of one connection. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Account(pub(super) Arc<AccountState>);

#[derive(Debug)]
pub(super) struct AccountState {
    pub(super) memory_limit: MemoryLimit,
    /// `None` for the member's own account.
    connection: Option<Connection>,
    /// The sum of all charges.
    pub(super) held_bytes: AtomicI64,
    /// The parts of it for responses, for events, and from before the client signed in.
    pub(super) response_bytes: AtomicI64,
    pub(super) event_bytes: AtomicI64,
    pub(super) anonymous_bytes: AtomicI64,
    is_signed_in: AtomicBool,
    last_refusal: Mutex<Option<Shortage>>,
    /// Charges that wait for memory, and streams that wait for their client, queue up here. Only the first one polls.
    pub(super) waiting_charges: tokio::sync::Mutex<()>,
    slowed_streams: tokio::sync::Mutex<()>,
    slowed_watchers: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Connection {
    number: u64,
    /// Its memory while it is idle.
    bytes: u32,
    /// `None` for a Unix socket.
    from: Option<SocketAddr>,
    close: AbortHandle,
}

impl Default for Account {
    /// An account without a limit.
    fn default() -> Account {
        Account::new(MemoryLimit::default())
    }
}

impl Account {
    /// An account for the member's own work.
    pub(crate) fn new(memory_limit: MemoryLimit) -> Account {
        Account::with(memory_limit, None)
    }

    pub(super) fn of_connection(
        memory_limit: MemoryLimit,
        (number, bytes): (u64, u32),
        from: Option<SocketAddr>,
        close: AbortHandle,
    ) -> Account {
        Account::with(memory_limit, Some(Connection { number, bytes, from, close }))
    }

    fn with(memory_limit: MemoryLimit, connection: Option<Connection>) -> Account {
        Account(Arc::new(AccountState {
            memory_limit,
            is_signed_in: AtomicBool::new(connection.is_none()),
            connection,
            held_bytes: AtomicI64::new(0),
            response_bytes: AtomicI64::new(0),
            event_bytes: AtomicI64::new(0),
            anonymous_bytes: AtomicI64::new(0),
            last_refusal: Mutex::new(None),
            waiting_charges: tokio::sync::Mutex::new(()),
            slowed_streams: tokio::sync::Mutex::new(()),
            slowed_watchers: tokio::sync::Mutex::new(()),
        }))
    }

    /// A charge of no bytes, which can grow.
    pub(crate) fn empty(&self, purpose: Use) -> Charge {
        Charge::new(self.clone(), purpose)
    }

    /// Reserves memory for a call. It waits if there is too little.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Charge, Shortage> {
        let mut charge = self.empty(Use::Reserved);
        charge.grow_to(bytes).await?;
        Ok(charge)
    }

    /// Charges the state of a stream, or of a call that waits for other clients.
    pub(crate) fn lasting(&self, bytes: usize) -> Result<Charge, Shortage> {
        let mut charge = self.empty(Use::Lasting);
        charge.grow_now(bytes)?;
        Ok(charge)
    }

    /// Charges a response in any case, until its last byte has been sent.
    pub(crate) fn hold(&self, response: Bytes) -> Bytes {
        self.hold_as(Use::Response, response)
    }

    /// Charges `bytes` in any case, until their last slice is dropped.
    pub(crate) fn hold_as(&self, purpose: Use, bytes: Bytes) -> Bytes {
        if bytes.len() <= COVERED_BYTES {
            return bytes;
        }
        let mut charge = self.empty(purpose);
        charge.resize(bytes.len());
        charge.attach(bytes)
    }

    /// Returns an error if the client should get no more responses: it is beyond its share, and has unread ones besides
    /// that of `own_bytes`.
    pub(crate) fn admit_response(&self, own_bytes: usize) -> Result<(), Shortage> {
        self.check_responses(own_bytes).map_err(|shortage| self.refuse(shortage))
    }

    fn check_responses(&self, own_bytes: usize) -> Result<(), Shortage> {
        if load(&self.0.response_bytes) <= ALLOWANCE_BYTES + own_bytes as u64 {
            return Ok(());
        }
        self.empty(Use::Response).check(0)
    }

    /// Waits until a stream may make its next response.
    pub(crate) async fn wait_for_reader(&self) {
        if self.check_responses(0).is_ok() {
            return;
        }
        let _first = self.0.slowed_streams.lock().await;
        while self.check_responses(0).is_err() {
            sleep(SLOWED_INTERVAL).await;
        }
    }

    /// True if more events may be queued for the connection's watchers.
    pub(crate) fn admits_events(&self) -> bool {
        load(&self.0.event_bytes) == 0 && load(&self.0.response_bytes) <= ALLOWANCE_BYTES
            || self.empty(Use::Events).check(0).is_ok()
    }

    /// Waits until more events may be queued.
    pub(crate) async fn wait_for_events(&self) {
        let _first = self.0.slowed_watchers.lock().await;
        while !self.admits_events() {
            sleep(SLOWED_INTERVAL).await;
        }
    }

    /// True while authentication is on and no request of this connection has named a user.
    pub(crate) fn is_anonymous(&self) -> bool {
        !self.0.is_signed_in.load(Relaxed) && self.0.memory_limit.has_users()
    }

    /// Notes that the client has proved to be a user.
    pub(crate) fn sign_in(&self) {
        self.0.is_signed_in.store(true, Relaxed);
    }

    /// The last refusal, which is the reason if the body of a request breaks off on an open connection.
    pub(crate) fn last_refusal(&self) -> Option<Shortage> {
        *self.0.last_refusal.lock()
    }

    /// Reports a refusal, and returns it.
    pub(super) fn refuse(&self, shortage: Shortage) -> Shortage {
        *self.0.last_refusal.lock() = Some(shortage);
        self.0.memory_limit.refuse(self, shortage);
        shortage
    }

    pub(crate) fn held_bytes(&self) -> u64 {
        load(&self.0.held_bytes)
    }

    /// Closes the connection. Returns false if that was done before.
    pub(super) fn close(&self) -> bool {
        let open = self.0.connection.as_ref().filter(|it| !it.close.is_aborted());
        open.inspect(|connection| connection.close.abort()).is_some()
    }

    pub(super) fn downgrade(&self) -> Weak<AccountState> {
        Arc::downgrade(&self.0)
    }

    pub(super) fn upgrade(weak: &Weak<AccountState>) -> Option<Account> {
        weak.upgrade().map(Account)
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.connection.as_ref().map(|connection| connection.from) {
            Some(Some(from)) => from.fmt(f),
            Some(None) => f.write_str("unix"),
            None => f.write_str("another member"),
        }
    }
}

impl Drop for AccountState {
    fn drop(&mut self) {
        if let Some(Connection { number, bytes, .. }) = self.connection {
            self.memory_limit.disconnect(number, bytes);
        }
    }
}

/// [`Account::wait_for_reader`] for a stream that is polled by hand.
#[derive(Default)]
pub(crate) struct Throttle(Option<BoxFuture<'static, ()>>);

impl Throttle {
    /// Ready when the stream may make its next response.
    pub(crate) fn poll(&mut self, account: &Account, cx: &mut Context<'_>) -> Poll<()> {
        if self.0.is_none() && account.check_responses(0).is_ok() {
            return Poll::Ready(());
        }
        let account = account.clone();
        let wait =
            || -> BoxFuture<'_, ()> { Box::pin(async move { account.wait_for_reader().await }) };
        ready!(self.0.get_or_insert_with(wait).as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt;

    use super::super::memory_limit::tests::MIB;
    use super::*;

    #[tokio::test]
    async fn streams_beyond_the_share_go_on_when_the_client_has_read() {
        let account = Account::new(MemoryLimit::using(99));
        let unread = account.hold(vec![0; 9 * MIB].into());
        assert!(account.admit_response(0).is_err() && !account.admits_events());
        let mut throttle = Throttle::default();
        assert!(poll_fn(|cx| throttle.poll(&account, cx)).now_or_never().is_none());
        let last_byte = unread.slice(9 * MIB - 1..);
        drop(unread);
        assert_eq!(account.held_bytes(), 9 * MIB as u64);
        drop(last_byte);
        poll_fn(|cx| throttle.poll(&account, cx)).await;
        assert!(account.admit_response(0).is_ok() && account.admits_events());
    }

    #[test]
    fn a_client_that_reads_is_served_however_many_streams_it_has() {
        let account = Account::new(MemoryLimit::using(200));
        let mut streams = account.empty(Use::Lasting);
        streams.resize(50 * MIB);
        assert!(account.admit_response(0).is_ok() && account.admits_events());
        assert!(account.lasting(1).is_err());
    }

    #[tokio::test]
    async fn a_client_leaves_the_small_share_when_it_signs_in() {
        let memory_limit = MemoryLimit::using(10);
        memory_limit.set_has_users(true);
        let (account, _closed) = memory_limit.connect(None, 0).unwrap();
        let mut charge = account.reserve(10 * MIB).await.unwrap();
        let refused = charge.grow_to(20 * MIB).await.unwrap_err();
        assert!(refused.to_string().starts_with("clients that have not signed in"), "{refused}");
        account.sign_in();
        charge.grow_to(20 * MIB).await.unwrap();
        assert_eq!(memory_limit.totals().anonymous_bytes, 0);
    }
}
