//! The connections to the other members, shared by all callers in this one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_types::MemberId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::addresses::Addresses;
use super::calls::Calls;
use super::dialer::Dialer;
use super::handshake::Handshaker;
use super::refusals::Refusals;
use super::versions::Versions;
use crate::environment::{Channel, Clock, RepeatLimit, Transport};

/// The most rounds that confirm reads at a time. Under load a read waits for a part of a round trip before its round begins.
pub(crate) const ROUNDS_MAX: usize = 4;

/// The connections to one peer.
pub(crate) struct Peer<T: Transport> {
    /// For votes, heartbeats, leadership transfers and probes.
    pub(crate) control: Calls<T>,
    /// For read barriers, lease requests and changes of members.
    pub(crate) forward: Calls<T>,
    /// For forwarded writes. They pile up while the leader cannot append, so they have a connection of their own on the forward
    /// channel.
    pub(crate) writes: Calls<T>,
    /// For copies of corrupt records. They may be large, so they have a connection of their own on the forward channel.
    pub(crate) repair: Calls<T>,
    /// A permit for each unanswered request to confirm this leader, so that they do not pile up at a suspended peer.
    pub(crate) confirmations: Semaphore,
    /// The first index whose entry the log still keeps for this peer.
    retained_from: AtomicU64,
    /// The progress of a long append to or from this peer.
    pub(crate) append_progress: AppendProgress,
}

impl<T: Transport> Peer<T> {
    /// Closes the connections for requests. The next request opens a new one.
    pub(crate) fn close(&self) {
        self.control.close();
        self.forward.close();
        self.writes.close();
        self.repair.close();
    }

    /// Ends the peer's append stream if it still needs an entry up to `last`. False if that was requested before.
    pub(crate) fn drop_entries_up_to(&self, last: u64) -> bool {
        let retained_from = last.saturating_add(1);
        self.retained_from.fetch_max(retained_from, Ordering::Relaxed) < retained_from
    }

    /// True if an append stream that needs the entry at `index` has to end, because the log no longer keeps it for the
    /// peer.
    pub(crate) fn is_left_behind(&self, index: u64) -> bool {
        index < self.retained_from.load(Ordering::Relaxed)
    }
}

/// The connections to all peers, each created on first use.
pub(crate) struct Peers<T: Transport> {
    pub(crate) dialer: Arc<Dialer<T>>,
    pub(crate) addresses: Arc<Addresses>,
    /// The peers that refuse this member.
    pub(crate) refusals: Arc<Refusals>,
    /// The cluster version that each peer understands.
    pub(crate) versions: Versions,
    /// Limits the member's repeated warnings.
    pub(crate) warnings: Arc<RepeatLimit>,
    known: Mutex<BTreeMap<MemberId, Arc<Peer<T>>>>,
}

impl<T: Transport> Peers<T> {
    pub(crate) fn new(
        transport: Arc<T>,
        addresses: Arc<Addresses>,
        handshaker: Handshaker,
        election_timeout: Duration,
    ) -> Peers<T> {
        let dialer =
            Arc::new(Dialer::new(transport, addresses.clone(), handshaker, election_timeout));
        Peers {
            refusals: dialer.handshaker.refusals.clone(),
            warnings: dialer.handshaker.warnings.clone(),
            versions: Versions::default(),
            dialer,
            addresses,
            known: Mutex::default(),
        }
    }

    pub(crate) fn get(&self, id: MemberId) -> Arc<Peer<T>> {
        let mut known = self.known.lock();
        known.entry(id).or_insert_with(|| Arc::new(self.new_peer(id))).clone()
    }

    fn new_peer(&self, id: MemberId) -> Peer<T> {
        let calls = |channel| Calls::new(self.dialer.clone(), id, channel);
        Peer {
            control: calls(Channel::Control),
            forward: calls(Channel::Forward),
            writes: calls(Channel::Forward),
            repair: calls(Channel::Forward),
            confirmations: Semaphore::new(ROUNDS_MAX),
            retained_from: AtomicU64::new(0),
            append_progress: AppendProgress::new(self.dialer.handshaker.clock.clone()),
        }
    }

    /// Closes all connections.
    pub(crate) fn close(&self) {
        self.dialer.retain(&[]);
        let known = std::mem::take(&mut *self.known.lock());
        for peer in known.into_values() {
            peer.close();
        }
    }
}

/// The times at which parts of an append have crossed a link.
///
/// While an append crosses a narrow link, no log index moves for seconds, and other messages are delayed. So any check of a
/// member's indexes or responsiveness must also count the parts of that append.
pub(crate) struct AppendProgress {
    clock: Arc<Clock>,
    /// The first part since entries last arrived in full. An append that is sent again keeps this time.
    first_part_at: Mutex<Option<Duration>>,
    last_part_at: Mutex<Option<Duration>>,
}

impl AppendProgress {
    pub(super) fn new(clock: Arc<Clock>) -> AppendProgress {
        AppendProgress { clock, first_part_at: Mutex::new(None), last_part_at: Mutex::new(None) }
    }

    /// Records that a further part of an append has arrived.
    pub(crate) fn record_part(&self) {
        let now = self.clock.now();
        self.first_part_at.lock().get_or_insert(now);
        *self.last_part_at.lock() = Some(now);
    }

    /// Records that an append with entries has arrived in full.
    pub(crate) fn record_completion(&self) {
        *self.first_part_at.lock() = None;
    }

    /// The time since the last part of any append. `Duration::MAX` if there was none.
    pub(crate) fn time_since_part(&self) -> Duration {
        self.last_part_at.lock().map_or(Duration::MAX, |at| self.clock.now().saturating_sub(at))
    }

    /// The time that the incomplete append has taken so far. Zero if there is none.
    pub(crate) fn transfer_time(&self) -> Duration {
        self.first_part_at.lock().map_or(Duration::ZERO, |at| self.clock.now().saturating_sub(at))
    }
}
