//! Recovery of a member that has lost its state but not its log.
//!
//! The member's votes and acknowledgements are in its log, so it can continue under its id. It only lacks the state that
//! the purged part of the log had built. This is fetched from any other member before Raft starts, as a snapshot
//! that ends at or after the last purged entry. The log stays as it is, unless it disagrees with the snapshot: then its
//! end was never committed, and is truncated.
//!
//! The member checks its peers as a running member does. It takes neither a snapshot nor a refusal from a peer with another
//! history, and the life cycle decides whether a refusal means that this member was removed.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use kvorum_disk::is_out_of_space;
use kvorum_machine::{Checkpoints, Leadership};
use kvorum_policy::lifecycle::{Action, Event, Exit, Flags, Force, Refusals, State, decide};
use kvorum_proto::peer::session_handshake::Refusal;
use kvorum_types::{MemberId, Position};
use kvorum_wal::Log;

use super::open;
use super::replay;
use super::startup_workers::StartupWorkers;
use crate::environment::{
    Channel, Clock, Divergence, Environment, FatalError, MemberSetup, Notifier, PipeRx, PipeTx,
    Settings, StartError, Stop, Transport, file_error, log_error,
};
use crate::member::files::Directory;
use crate::peers::messages::{Entry, Membership, Payload, membership};
use crate::peers::{History, PeerList, StatelessRx, refusal_in};
use crate::storage::{Incoming, Transfers, checkpoints, refuse, snapshot_receive};

/// The number of times all members are asked before the start fails.
const ROUNDS_MAX: u32 = 10;

/// Fetches a snapshot from another member and makes it one of this member's checkpoints. A member that was removed meanwhile
/// gets none, and fails with [`StartError::Removed`], so that the autopilot joins it anew.
pub(crate) async fn fetch<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    purged: u64,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<(), StartError> {
    let found = Checkpoints::find(setup.disk.clone(), &setup.data_dir, setup.mvcc.clone());
    let found = found.map_err(kvorum_machine::OpenError::from)?;
    let clock = Arc::new(setup.clock.clone().unwrap_or_else(Clock::start::<E::Runtime>));
    let (checkpointer, _, transfers) =
        checkpoints::new(found, None, clock, Notifier::default(), stop.clone());
    startup.checkpointer = Some(checkpointer);
    let directory = Directory::of(setup);
    let remains =
        Remains::read(&setup.settings, &directory, &transfers.checkpoints, log, startup).await?;
    let fetching = fetch_from_any::<E>(setup, purged, &remains, &transfers);
    let at = startup.drive(fetching).await.map_err(no_snapshot)??;
    truncate_conflicting_end(log, at, startup).await?;
    startup.checkpointer = None;
    Ok(())
}

/// Truncates the end of a log that holds another entry at the position where the state ends: that end was never
/// committed. Durable on return.
///
/// This happens if a snapshot became this member's newest checkpoint, and the power failed before Raft could
/// truncate the log.
pub(crate) async fn truncate_conflicting_end(
    log: &Log,
    at: Position,
    startup: &mut StartupWorkers,
) -> Result<(), StartError> {
    let Some(keep) = last_agreed(log, at) else { return Ok(()) };
    // A committed entry is never truncated: a conflict with one means that the state is of another history.
    if let Some(committed) = log.committed().filter(|committed| committed.index >= at.index) {
        let evidence = Divergence::StateConflictsWithLog { applied: at, committed };
        return Err(FatalError::SplitBrain(evidence).into());
    }
    tracing::warn!(
        state = %at,
        last_kept_index = keep,
        "the end of the log conflicts with the state and was never committed: truncating it, no action needed"
    );
    startup.write(|done| log.truncate_after(keep, done)).await.map_err(log_error)
}

/// The peers and the history that a member still knows after it has lost its state.
///
/// Both come from the log, from the headers of corrupt checkpoints, and from the small files beside them.
struct Remains {
    /// The other members, which may be asked for a snapshot.
    peers: PeerList,
    /// The voters. Empty if no configuration is left that names this member.
    voters: Vec<MemberId>,
    /// The history of the committed part of the log.
    history: History,
}

impl Remains {
    /// Reads all sources, the oldest first.
    async fn read(
        settings: &Settings,
        directory: &Directory,
        checkpoints: &Checkpoints,
        log: &Log,
        startup: &mut StartupWorkers,
    ) -> Result<Remains, StartError> {
        // A force has removed all the members that this one has started with. They may run on as another cluster.
        let mut peers = match directory.was_ever_forced()? {
            true => PeerList::new(),
            false => open::peer_list(directory, settings),
        };
        peers.extend(open::last_members(directory).map_err(file_error)?);
        let mut remains = Remains { peers, voters: Vec::new(), history: History::default() };
        let memberships =
            kvorum_upgrade::memberships(&*directory.disk, &directory.member_dir, checkpoints);
        for stored in memberships.into_iter().flat_map(membership::decode) {
            remains.take_configuration(settings.id, &stored);
        }

        // The first entry of a term may be purged, or be of a version that drew no leadership id. The id is 0 then.
        let mut leaderships = Vec::from_iter(log.purged().map(|first| Leadership { first, id: 0 }));
        let visit = |entry: Entry| {
            let first = entry.position();
            if leaderships.last().is_none_or(|last| last.first.term != first.term) {
                let id = if let Payload::Leadership(id) = entry.payload { id } else { 0 };
                leaderships.push(Leadership { first, id });
            }
            if let Payload::Membership(logged) = &entry.payload {
                remains.take_configuration(settings.id, logged);
            }
        };
        replay::scan(log, log.first_index().unwrap_or(u64::MAX), startup, visit).await?;
        let committed = log.committed().filter(|at| log.term_at(at.index) == Some(at.term));
        remains.history = History::new(committed.max(log.purged()), leaderships);
        remains.peers.remove(&settings.id);
        Ok(remains)
    }

    /// A configuration that names this member replaces all earlier knowledge of the peers. Any other may be from before this
    /// member has joined, so it only adds to that knowledge.
    fn take_configuration(&mut self, me: MemberId, configuration: &Membership) {
        if configuration.get_node(&me.0).is_some() {
            self.peers.clear();
            self.voters = membership::voters(configuration).collect();
        }
        let members = membership::members(configuration);
        self.peers.extend(members.map(|(id, node)| (MemberId(*id), node.peer_urls.clone())));
    }
}

fn no_snapshot(error: io::Error) -> StartError {
    StartError::NoSnapshot(error.to_string())
}

/// The last index of the log that is known to be right, if the log conflicts with the end of the snapshot; `Some(None)`
/// if there is no such index. None if they agree. Entries that are purged or recorded as committed agree with every
/// snapshot.
fn last_agreed(log: &Log, snapshot: Position) -> Option<Option<u64>> {
    let term = log.term_at(snapshot.index)?;
    if term == snapshot.term {
        return None;
    }
    let agreed = [log.purged(), log.committed()].into_iter().flatten().map(|at| at.index);
    Some(agreed.filter(|index| *index < snapshot.index).max())
}

/// Asks all peers in turn, for [`ROUNDS_MAX`] rounds.
async fn fetch_from_any<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    purged: u64,
    remains: &Remains,
    transfers: &Transfers,
) -> Result<Position, StartError> {
    let mut last_error = io::Error::other(
        "there is no other member. Restore a backup; `kvorum snapshot salvage DATA_DIR FILE` makes one of what is left",
    );
    if remains.peers.is_empty() {
        return Err(no_snapshot(last_error));
    }
    tracing::warn!(
        purged_index = purged,
        "this member's state is lost: fetching a snapshot from another member, no action needed"
    );
    let flags = Flags { election_timeout: setup.settings.election_timeout, ..Flags::default() };
    let mut answered = BTreeSet::from([setup.settings.id]);
    let mut forced_since = None;
    for _ in 0..ROUNDS_MAX {
        let mut refusals = Refusals { voters: remains.voters.clone(), ..Refusals::default() };
        let mut forced_peer = None;
        for (id, urls) in &remains.peers {
            let fetching = async {
                let (tx, rx) = setup.transport.connect(*id, urls, Channel::Snapshot).await?;
                answered.insert(*id);
                let rx = StatelessRx::new(rx, remains.history.clone());
                fetch_from::<E>(tx, rx, purged, transfers).await
            };
            last_error = match fetching.await {
                Ok(position) => return Ok(position),
                Err(error) => error,
            };
            log_failure(*id, &last_error, transfers);
            match refusal_in(&last_error) {
                Some(Refusal::Removed) => refusals.is_removed = true,
                Some(Refusal::RemovedByForce) => forced_peer = Some(*id),
                Some(Refusal::Split) => refusals.split.extend([*id]),
                Some(Refusal::Unspecified | Refusal::Duplicate) | None => continue,
            }
            // A peer that refuses this member is no part of its quorum.
            answered.remove(id);
        }
        let now = transfers.clock.now();
        forced_since = forced_peer.and(forced_since.or(Some(now)));
        refusals.force = forced_peer.zip(forced_since).map(|(by, since)| Force {
            by,
            age: now - since,
            answered: answered.clone(),
        });
        if let Action::Exit(Exit::Removed { by_force }) =
            decide(&State::Member, &flags, Event::Refusals(&refusals))
        {
            if by_force {
                // The log may have acknowledged writes that the forced member lacks. With this record it is never deleted.
                let Settings { cluster, id, .. } = setup.settings;
                Directory::of(setup).record_removal(cluster, id, true).map_err(file_error)?;
            }
            return Err(StartError::Removed);
        }
        E::sleep(flags.election_timeout).await;
    }
    Err(no_snapshot(last_error))
}

fn log_failure(peer: MemberId, error: &io::Error, transfers: &Transfers) {
    if let Some(suppressed) = transfers.warnings.pass(&format!("{peer}: {error}")) {
        tracing::warn!(
            %error,
            %peer,
            suppressed,
            "cannot fetch a snapshot from this member: trying the others, then all again"
        );
    }
}

async fn fetch_from<E: Environment>(
    mut tx: impl PipeTx,
    mut rx: impl PipeRx,
    purged: u64,
    transfers: &Transfers,
) -> io::Result<Position> {
    let header = snapshot_receive::request::<E::Runtime>(&mut tx, &mut rx, purged).await?;
    // An older snapshot would leave a gap between the state and the first entry of the log.
    if header.index < purged {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent no snapshot"));
    }
    let mut incoming = Incoming::default();
    let received = incoming.receive::<E::Runtime>(&mut tx, &mut rx, &header, 0, transfers).await;
    if let Err(error) = &received {
        refuse(&mut tx, error.to_string()).await;
        drop(incoming);
        let checkpoints = transfers.checkpoints.clone();
        let lacks_space = is_out_of_space(error.kind());
        // Without a manifest, segments are leftovers of a transfer, or of a state that was deleted for a snapshot.
        let free = move || match lacks_space && checkpoints.is_empty() {
            true => checkpoints.remove_all().map_err(io::Error::other),
            false => {
                checkpoints.free_all_unused();
                Ok(())
            }
        };
        transfers.run(free).await??;
    }
    let checkpoint = received?;
    snapshot_receive::confirm(&mut tx).await;
    Ok(checkpoint.position())
}
