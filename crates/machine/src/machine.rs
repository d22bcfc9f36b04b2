//! The state machine of one member: applies log entries and returns their outcomes.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_mvcc::{Maintainer, MissingRecord, ReadError, Store, Wake};
use kvorum_types::{Incarnation, MemberId, Position, Revision};

use crate::checkpoint::{Contents, Loaded, PendingCheckpoint};
use crate::command::{self, CommandObserver, Cursor, Target};
use crate::deferred::{self, PartialReply, ReadList};
use crate::fatal::FatalError;
use crate::leadership::Leadership;
use crate::leases::{LeaseListener, Leases};
use crate::member::MemberSeed;
use crate::outcome::BatchOutcome;
use crate::pin::Pin;
use crate::quota_counts::QuotaCounts;
use crate::reader::{Counts, MachineReader};
use crate::state::{Metadata, State};

/// The replicated state machine of one member: the single writer of its store.
///
/// - Entries are applied in index order, each exactly once.
/// - Applied changes become visible to readers, and may become durable, only after [`Machine::publish`].
/// - While an entry is suspended, nothing else is applied, and nothing is published.
/// - After an error nothing more is applied or published.
pub struct Machine {
    pub(crate) store: Store,
    pub(crate) state: State,
    pub(crate) leases: Leases,
    pub(crate) counts: Counts,
    pub(crate) quotas: QuotaCounts,
    pub(crate) published: Published,
    pub(crate) reader: MachineReader,
    observer: Option<Box<dyn CommandObserver>>,
    /// True after an error stopped this machine.
    pub(crate) stopped: bool,
    suspended: Option<Unfinished>,
}

/// The result of applying an entry that may meet a corrupt record.
#[derive(Debug)]
pub enum Applying {
    /// The entry is applied. These are the outcomes of this member's batches.
    Done(Vec<BatchOutcome<PartialReply>>),
    /// A command needs the corrupt record of this revision. Call [`Machine::resume`] when it is repaired, or
    /// [`Machine::abort`] if it is lost.
    Suspended(Revision),
}

/// An entry with commands that is being applied.
struct Unfinished {
    position: Position,
    bytes: Bytes,
    mine: Option<(MemberId, Incarnation)>,
    cursor: Cursor,
}

/// The part of an entry that the machine applies.
#[derive(Clone, Debug)]
pub enum Payload {
    /// The empty entry with which a leader before version 0.4.0 begins its term.
    Blank,
    /// The first entry of a leader, with the [id](Leadership::id) of its leadership.
    Leadership(u64),
    /// An encoded `Entry`.
    Commands(Bytes),
    /// A change of the Raft membership.
    Membership {
        /// The membership in openraft's own encoding, returned by [`Machine::membership`].
        encoded: Bytes,
        /// All members in it. Used only when the cluster has no members yet; later changes are made by commands.
        members: Vec<MemberSeed>,
    },
}

/// The state as of the last publish.
#[derive(Clone, Default)]
pub(crate) struct Published {
    pub(crate) position: Option<Position>,
    pub(crate) metadata: Metadata,
    pub(crate) auth: Arc<AuthState>,
}

impl Published {
    pub(crate) fn of(state: &mut State) -> Published {
        Published { position: state.applied, metadata: state.metadata(), auth: state.auth.clone() }
    }
}

impl Machine {
    pub(crate) fn new(loaded: Loaded) -> (Machine, Maintainer) {
        let Loaded { store: opened, mut state, leases } = loaded;
        let store = opened.store;
        let leases = Leases::new(leases);
        let published = Published::of(&mut state);
        let reader = MachineReader::new(store.reader(), &state, leases.view());
        reader.auth().publish(&state.auth);
        let machine = Machine {
            quotas: QuotaCounts::new(&state.quotas, &store.reader().view()),
            store,
            state,
            leases,
            counts: Counts::default(),
            published,
            reader,
            observer: None,
            stopped: false,
            suspended: None,
        };
        (machine, opened.maintainer)
    }

    /// The last entry applied, published or not.
    pub fn applied(&self) -> Option<Position> {
        self.state.applied
    }

    /// The last membership applied: the position of its entry, and openraft's own encoding.
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.state.membership.clone()
    }

    /// A handle for reading the published state from other threads.
    pub fn reader(&self) -> MachineReader {
        self.reader.clone()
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
        match self.try_apply(position, payload, mine)? {
            Applying::Done(outcomes) => Ok(outcomes),
            Applying::Suspended(revision) => {
                self.stopped = true;
                self.suspended = None;
                Err(FatalError::Store(ReadError::Corrupt { revision }))
            }
        }
    }

    /// Like [`Machine::apply_deferred`], but a corrupt record only suspends the entry.
    pub fn try_apply(
        &mut self,
        position: Position,
        payload: Payload,
        mine: Option<(MemberId, Incarnation)>,
    ) -> Result<Applying, FatalError> {
        if self.stopped || self.store.is_discarded() {
            return Err(FatalError::Stopped);
        }
        assert!(!self.is_suspended(), "entry {position} is applied within the one before it");
        let applied = self.apply_next(position, payload, mine);
        self.stopped = applied.is_err();
        applied
    }

    /// Resumes the suspended entry, at the command that met the corruption. Panics if there is none.
    pub fn resume(&mut self) -> Result<Applying, FatalError> {
        let entry = self.suspended.take().expect("an entry is suspended");
        let applied = self.apply_commands(entry);
        self.stopped = applied.is_err();
        applied
    }

    /// Stops the machine, because the suspended entry needs a record that is lost. Panics if there is none.
    pub fn abort(&mut self, record: MissingRecord) -> FatalError {
        let Unfinished { position, .. } = self.suspended.take().expect("an entry is suspended");
        self.stopped = true;
        FatalError::RecordLost { position, record }
    }

    /// True while an entry is applied in part.
    pub(crate) fn is_suspended(&self) -> bool {
        self.suspended.is_some()
    }

    fn apply_next(
        &mut self,
        position: Position,
        payload: Payload,
        mine: Option<(MemberId, Incarnation)>,
    ) -> Result<Applying, FatalError> {
        let expected = self.state.applied.map_or(0, |applied| applied.index + 1);
        if position.index != expected {
            return Err(FatalError::OutOfOrder { expected, found: position });
        }
        if self.state.applied.is_some_and(|applied| applied.term != position.term) {
            // The new leader may be one that names no times.
            self.state.second = 0;
            let id = if let Payload::Leadership(id) = payload { id } else { 0 };
            self.state.leaderships.begin(Leadership { first: position, id });
            self.state.touch();
        }
        self.store.set_second(self.state.second);
        match payload {
            Payload::Blank | Payload::Leadership(_) => {}
            Payload::Commands(bytes) => {
                let cursor = Cursor::default();
                return self.apply_commands(Unfinished { position, bytes, mine, cursor });
            }
            Payload::Membership { encoded, members } => {
                self.state.membership = Some((position, Bytes::copy_from_slice(&encoded)));
                self.state.members.bootstrap(members);
                self.state.touch();
            }
        }
        self.state.applied = Some(position);
        Ok(Applying::Done(Vec::new()))
    }

    fn apply_commands(&mut self, mut entry: Unfinished) -> Result<Applying, FatalError> {
        let Machine { store, state, leases, counts, quotas, observer, .. } = self;
        let position = entry.position;
        let reads = ReadList::default();
        let target = Target { store, state, leases, counts, quotas, position, observer, reads };
        let applied =
            command::apply_entry(target, entry.bytes.clone(), entry.mine, &mut entry.cursor);
        if let Err(error) = applied {
            let revision = error.corrupt_revision().ok_or(error)?;
            self.suspended = Some(entry);
            return Ok(Applying::Suspended(revision));
        }
        let before = self.state.applied.replace(position);
        let expected = before.map_or(0, |before| before.index + 1);
        assert_eq!(position.index, expected, "nothing is applied while an entry is suspended");
        Ok(Applying::Done(entry.cursor.outcomes))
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

    /// Sets the observer that is called around each applied command.
    pub fn set_command_observer(&mut self, observer: Box<dyn CommandObserver>) {
        self.observer = Some(observer);
    }

    /// Makes everything applied so far visible to readers: first the keys, then the position.
    pub fn publish(&mut self) {
        if self.stopped || self.is_suspended() || self.state.applied == self.published.position {
            return;
        }
        let applied = self.state.applied.map(|position| position.index);
        let published = self.published.position.map(|position| position.index);
        assert!(applied > published, "index {applied:?} is published after {published:?}");
        self.published = Published::of(&mut self.state);
        // Before the keys: whoever sees a key is checked against the auth state under which it was written, or newer ones.
        self.reader.auth().publish(&self.state.auth);
        self.store.publish();
        self.reader.publish(&self.state, self.leases.view(), self.counts);
        self.leases.notify_listener();
    }

    /// Pins the last published state, for a backup. None before the first entry is applied.
    pub fn pin(&self) -> Option<Pin> {
        let Published { position, metadata, auth } = self.published.clone();
        let view = self.reader.store().view().kept();
        let leases = self.reader.leases();
        position.map(|position| Pin { view, position, state: metadata.encode(), leases, auth })
    }

    /// Begins a checkpoint of the last published state, and abandons one that is still sealing. `wake` is called when its
    /// writer can continue. None before the first entry is applied, and after an error.
    pub fn checkpoint(&mut self, wake: Wake) -> Option<PendingCheckpoint> {
        let Published { position, metadata, auth } = self.published.clone();
        let position = position.filter(|_| !self.stopped)?;
        self.state.assert_cached_encoding_is_current();
        let state = metadata.encode();
        let leases = self.reader.leases();
        let contents = Contents { position, state, leases, auth };
        Some(PendingCheckpoint { contents, sealing: self.store.seal(wake) })
    }
}
