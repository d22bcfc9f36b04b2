//! The state machine of one member: applies log entries and returns their outcomes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::Rules;
use kvorum_mvcc::{Store, Wake};
use kvorum_types::{Incarnation, MemberId, Position};
use parking_lot::Mutex;

use crate::command::{self, Target};
use crate::counts::Counts;
use crate::deferred::{self, PartialReply, ReadList};
use crate::defragment::Defragmenter;
use crate::fatal::FatalError;
use crate::leases::{LeaseListener, Leases};
use crate::member::MemberSeed;
use crate::observer::CommandObserver;
use crate::outcome::BatchOutcome;
use crate::pin::Pin;
use crate::reader::MachineReader;
use crate::state::State;
use crate::stores::Stores;

/// The replicated state machine of one member: the single writer of its store.
///
/// - Entries are applied in index order, each exactly once.
/// - Applied changes become visible to readers, and may become durable, only after [`Machine::publish`]. The data that
///   the store writes behind always matches the position stored with it.
/// - After an error nothing more is applied or published.
pub struct Machine {
    pub(crate) store: Store,
    pub(crate) stores: Arc<Mutex<Stores>>,
    defragmenter: Defragmenter,
    pub(crate) state: State,
    pub(crate) leases: Leases,
    pub(crate) counts: Counts,
    pub(crate) published: Published,
    pub(crate) reader: MachineReader,
    observer: Option<Box<dyn CommandObserver>>,
    /// True after an error stopped this machine.
    pub(crate) stopped: bool,
}

/// The part of an entry that the machine applies.
#[derive(Clone, Debug)]
pub enum Payload {
    /// The empty entry with which a new leader begins its term.
    Blank,
    /// An encoded `Entry`.
    Commands(Bytes),
    /// A change of the Raft membership.
    Membership {
        /// The membership in the consensus engine's own encoding, returned by [`Machine::membership`].
        encoded: Bytes,
        /// All members in it. Used only when the cluster has no members yet; later changes are made by commands.
        members: Vec<MemberSeed>,
    },
}

/// The state as of the last publish.
#[derive(Clone, Default)]
pub(crate) struct Published {
    pub(crate) position: Option<Position>,
    /// The small state, encoded.
    pub(crate) state: Bytes,
    pub(crate) auth: Arc<Rules>,
}

impl Published {
    pub(crate) fn of(state: &mut State) -> Published {
        Published { position: state.applied, state: state.encode(), auth: state.auth.clone() }
    }
}

impl Machine {
    pub(crate) fn new(store: Store, stores: Stores, mut state: State, leases: Leases) -> Machine {
        let published = Published::of(&mut state);
        let reader = MachineReader::new(store.reader(), &state, leases.view());
        if leases.pending_replay().is_none() {
            reader.auth().publish(&state.auth);
        }
        let stores = Arc::new(Mutex::new(stores));
        let defragmenter = Defragmenter::new(stores.clone(), store.reader());
        Machine {
            store,
            stores,
            defragmenter,
            state,
            leases,
            counts: Counts::default(),
            published,
            reader,
            observer: None,
            stopped: false,
        }
    }

    /// The last entry applied, published or not.
    pub fn applied(&self) -> Option<Position> {
        self.state.applied
    }

    /// The last membership applied: the position of its entry, and the consensus engine's own encoding.
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.state.membership.clone()
    }

    /// A handle for reading the published state from other threads.
    pub fn reader(&self) -> MachineReader {
        self.reader.clone()
    }

    /// A handle for defragmenting the store and deleting replaced stores.
    pub fn defragmenter(&self) -> Defragmenter {
        self.defragmenter.clone()
    }

    /// The entries to pass to [`Machine::replay_leases`] before any other entry, because the store is ahead of the
    /// lease table loaded from a checkpoint. None if there are none.
    pub fn leases_to_replay(&self) -> Option<Range<u64>> {
        self.leases.pending_replay()
    }

    /// Replays the commands of the next such entry that concern leases, users and roles. After the last one these are
    /// complete and visible to readers.
    pub fn replay_leases(
        &mut self,
        position: Position,
        payload: Payload,
    ) -> Result<(), FatalError> {
        if self.stopped {
            return Err(FatalError::Stopped);
        }
        let replayed = self.replay_next(position, payload);
        self.stopped = replayed.is_err();
        replayed
    }

    fn replay_next(&mut self, position: Position, payload: Payload) -> Result<(), FatalError> {
        let next = self.state.applied.map_or(0, |applied| applied.index + 1);
        let expected = self.leases.pending_replay().map_or(next, |entries| entries.start);
        if self.leases.pending_replay().is_none() || position.index != expected {
            return Err(FatalError::OutOfOrder { expected, found: position });
        }
        match payload {
            Payload::Commands(bytes) => command::replay_leases(&mut self.leases, position, bytes)?,
            Payload::Membership { members, .. } => self.leases.replay_founding(members),
            Payload::Blank => {}
        }
        let caught_up = self.leases.mark_replayed(position.index);
        if let Some(auth) = caught_up.map_err(|lease| FatalError::UnknownLease { lease })? {
            self.state.auth = auth;
            self.published = Published::of(&mut self.state);
            self.reader.auth().publish(&self.state.auth);
            self.reader.publish(&self.state, self.leases.view(), self.counts);
        }
        Ok(())
    }

    /// Applies the next entry. Returns the outcomes of the batches that the run `mine` of this member proposed, in
    /// order. Call [`Machine::publish`] before answering clients. If a reply has values, this publishes and reads them.
    pub fn apply(
        &mut self,
        position: Position,
        payload: Payload,
        mine: Option<(MemberId, Incarnation)>,
    ) -> Result<Vec<BatchOutcome>, FatalError> {
        let batches = self.apply_deferred(position, payload, mine)?;
        if batches.iter().flat_map(|batch| &batch.outcomes).flatten().any(|it| it.reads.is_some()) {
            self.publish();
        }
        let completed: Result<_, _> = batches.into_iter().map(deferred::complete_batch).collect();
        self.stopped = completed.is_err();
        completed
    }

    /// Like [`Machine::apply`], but reads no values for replies. They can be read after [`Machine::publish`], on any
    /// thread.
    pub fn apply_deferred(
        &mut self,
        position: Position,
        payload: Payload,
        mine: Option<(MemberId, Incarnation)>,
    ) -> Result<Vec<BatchOutcome<PartialReply>>, FatalError> {
        if self.stopped {
            return Err(FatalError::Stopped);
        }
        let applied = self.apply_next(position, payload, mine);
        self.stopped = applied.is_err();
        applied
    }

    fn apply_next(
        &mut self,
        position: Position,
        payload: Payload,
        mine: Option<(MemberId, Incarnation)>,
    ) -> Result<Vec<BatchOutcome<PartialReply>>, FatalError> {
        let next = self.state.applied.map_or(0, |applied| applied.index + 1);
        let expected = self.leases.pending_replay().map_or(next, |entries| entries.start);
        if position.index != expected {
            return Err(FatalError::OutOfOrder { expected, found: position });
        }
        let outcomes = match payload {
            Payload::Blank => Vec::new(),
            Payload::Commands(bytes) => self.apply_commands(position, bytes, mine)?,
            Payload::Membership { encoded, members } => {
                self.state.membership = Some((position, Bytes::copy_from_slice(&encoded)));
                self.state.members.found(members);
                self.state.touch();
                Vec::new()
            }
        };
        self.state.applied = Some(position);
        Ok(outcomes)
    }

    fn apply_commands(
        &mut self,
        position: Position,
        bytes: Bytes,
        mine: Option<(MemberId, Incarnation)>,
    ) -> Result<Vec<BatchOutcome<PartialReply>>, FatalError> {
        let Machine { store, state, leases, counts, observer, .. } = self;
        let reads = ReadList::default();
        let target = Target { store, state, leases, counts, position, observer, reads };
        command::apply_entry(target, bytes, mine)
    }

    /// Sets the callback that wakes the store's maintainer when it has work, for this store and all later ones.
    pub fn set_wake(&mut self, wake: Wake) {
        self.store.set_wake(wake);
    }

    /// Sets the callback for lease changes. It runs at each publish, after the changes are visible and before any
    /// client is answered. It is not called for an install, which replaces all leases.
    pub fn set_lease_listener(&mut self, listener: LeaseListener) {
        self.leases.listen(listener);
    }

    /// Sets who is told how commands are applied.
    pub fn set_command_observer(&mut self, observer: Box<dyn CommandObserver>) {
        self.observer = Some(observer);
    }

    /// Makes everything applied so far visible to readers: first the keys, then the position.
    pub fn publish(&mut self) {
        if self.stopped || self.state.applied == self.published.position {
            return;
        }
        let Some(position) = self.state.applied else { return };
        self.published = Published::of(&mut self.state);
        // Before the keys: whoever sees a key is checked against the rules under which it was written, or newer ones.
        self.reader.auth().publish(&self.state.auth);
        self.store.publish(position.index, self.published.state.clone());
        self.reader.publish(&self.state, self.leases.view(), self.counts);
        self.leases.notify_listener();
    }

    /// Pins the last published state, to write a checkpoint from it. None before the first entry is applied, and while
    /// lease commands must be replayed.
    pub fn pin(&self) -> Option<Pin> {
        if self.leases.pending_replay().is_some() {
            return None;
        }
        let Published { position, state, auth } = self.published.clone();
        let (view, leases) = (self.reader.store().view().kept(), self.reader.leases());
        position.map(|position| Pin { view, position, state, leases, auth })
    }
}
