//! The handshake between members: each end of a connection names its run and its history, and the other decides whether to talk to it.
//!
//! This session handshake follows the transport's own, which has checked the ids of the cluster and the
//! members. It is a prefix of the first message in each direction, and of the first one after each new leadership. So it costs
//! no round trip. Only a member that has lost its state sends none, when it asks for a snapshot: it has no run yet.
//!
//! | the other end | this member |
//! |---|---|
//! | is a second process of a peer that is in touch (`runs`) | refuses it, and records nothing |
//! | has a history that has diverged from this member's: a split brain (`history`) | refuses it |
//! | was removed | tells it so, and whether that was by force |
//! | runs a release before 0.5.0 | closes the connection, and logs the upgrade step |
//!
//! A refusal is a handshake without a message, and closes the connection. A release that is too old would not understand one.
//! Such a release sends no handshake, or announces a cluster version below `PEER_VERSION_MIN` in its first probe.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::peer;
use kvorum_proto::peer::session_handshake::Refusal as WireRefusal;
use kvorum_types::MemberId;
use parking_lot::Mutex;
use prost::Message;

use super::history::{History, OwnHistory};
use super::refusals::{Refusal, Refusals};
use super::runs::{OpenedBy, Run, Runs};
use crate::environment::{Clock, OtherCluster, RepeatLimit};

/// The first bytes of a message with a handshake: the key of the field `Envelope.session_handshake`.
const KEY: [u8; 2] = [0xa2, 0x06];

/// The number of election timeouts for which a refusal counts.
const REFUSAL_ELECTIONS: u32 = 3;

/// The handshake with which a message begins, if it has one.
pub(super) fn of(message: &Bytes) -> io::Result<Option<peer::SessionHandshake>> {
    if !message.starts_with(&KEY) {
        return Ok(None);
    }
    Ok(peer::Envelope::decode(message.clone())?.session_handshake)
}

/// Makes this member's handshakes, and checks those of its peers.
pub(crate) struct Handshaker {
    /// A random number, never 0.
    pub(crate) run_id: u64,
    /// None in fuzz tests, which have no state.
    history: Option<Arc<OwnHistory>>,
    runs: Mutex<Runs>,
    pub(super) refusals: Arc<Refusals>,
    pub(super) warnings: Arc<RepeatLimit>,
    pub(super) clock: Arc<Clock>,
}

impl Handshaker {
    pub(crate) fn new(
        run_id: u64,
        history: Option<Arc<OwnHistory>>,
        warnings: Arc<RepeatLimit>,
        clock: Arc<Clock>,
        election_timeout: Duration,
    ) -> Handshaker {
        Handshaker {
            run_id,
            history,
            runs: Mutex::new(Runs::new(election_timeout)),
            refusals: Arc::new(Refusals::new(REFUSAL_ELECTIONS * election_timeout)),
            warnings,
            clock,
        }
    }

    /// A number that changes when the peers need a new handshake.
    pub(super) fn version(&self) -> u64 {
        self.history.as_ref().map_or(0, |history| history.version())
    }

    fn history(&self) -> History {
        self.history.as_ref().map(|history| history.current()).unwrap_or_default()
    }

    pub(super) fn encode(&self, refusal: Option<WireRefusal>) -> Bytes {
        let forced = self.history.as_ref().filter(|_| refusal == Some(WireRefusal::RemovedByForce));
        let handshake = peer::SessionHandshake {
            run_id: self.run_id,
            history: Some(self.history().to_wire()),
            refusal: refusal.unwrap_or_default().into(),
            members: forced.map(|history| history.members()).unwrap_or_default(),
        };
        peer::Envelope { session_handshake: Some(handshake) }.encode_to_vec().into()
    }

    /// Returns the run of a peer that this member talks to, or the reason why it does not.
    pub(super) fn check(
        &self,
        peer: MemberId,
        handshake: peer::SessionHandshake,
        opened_by: OpenedBy,
    ) -> Result<Arc<Run>, WireRefusal> {
        let now = self.clock.now();
        let refusal = handshake.refusal();
        let mut runs = self.runs.lock();
        if runs.is_duplicate(peer, handshake.run_id, opened_by, now) {
            self.log_duplicate(peer);
            return Err(WireRefusal::Duplicate);
        }
        // Any copy of a peer can call. Only the process at its listed address speaks for it.
        let is_listed = opened_by == OpenedBy::ThisMember;
        let theirs = History::from_wire(handshake.history.unwrap_or_default());
        if self.history().has_split_from(&theirs) {
            if is_listed {
                self.refusals.record(peer, Refusal::Split, now);
            }
            self.log_split(peer);
            return Err(WireRefusal::Split);
        }
        if is_listed && refusal == WireRefusal::RemovedByForce {
            let members = handshake.members.into_iter().map(|it| (MemberId(it.id), it.peer_urls));
            *self.refusals.forced_peers.lock() = members.collect();
        }
        match refusal {
            WireRefusal::Unspecified if is_listed => self.refusals.clear(peer),
            WireRefusal::Unspecified => {}
            _ if !is_listed => return Err(refusal),
            WireRefusal::Duplicate => self.refusals.record(peer, Refusal::Duplicate, now),
            WireRefusal::Removed => self.refusals.record_removal(peer),
            WireRefusal::RemovedByForce => self.refusals.record(peer, Refusal::RemovedByForce, now),
            // This member does not see the split itself.
            WireRefusal::Split => {}
        }
        match refusal {
            WireRefusal::Unspecified => Ok(runs.admit(peer, handshake.run_id, opened_by)),
            refusal => Err(refusal),
        }
    }

    /// Records that the transport's handshake has reached a member of another cluster.
    pub(super) fn record_connect_error(&self, by: MemberId, error: &io::Error) {
        if OtherCluster::is_in(error) {
            self.refusals.record(by, Refusal::OtherCluster, self.clock.now());
        }
    }

    pub(super) fn log_too_old(&self, peer: MemberId) {
        if let Some(suppressed) = self.warnings.pass(&format!("old release of {peer}")) {
            tracing::warn!(
                %peer,
                suppressed,
                "refusing a member that runs a release before 0.5.0: upgrade all members to 0.5.0 first; see \
                 docs/operate/upgrades.md"
            );
        }
    }

    fn log_duplicate(&self, peer: MemberId) {
        if let Some(suppressed) = self.warnings.pass(&format!("second run of {peer}")) {
            tracing::warn!(
                %peer,
                suppressed,
                "refusing a second process with the id of a running member: it runs on a copy of that member's disk; \
                 stop the copy"
            );
        }
    }

    fn log_split(&self, peer: MemberId) {
        if let Some(suppressed) = self.warnings.pass(&format!("split from {peer}")) {
            tracing::error!(
                %peer,
                suppressed,
                "refusing a member with another history: one of the two was forced, or continued from a stale \
                 disk; decide whose data counts, and stop the other"
            );
        }
    }
}
