//! Builds openraft over this member's log, state machine and connections.

use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{self as machine, Machine};
use kvorum_wal::Log;
use openraft::{Config, Raft, SnapshotPolicy};
use tokio::sync::{Notify, watch};

use super::assembly::BaseComponents;
use super::replay;
use super::startup_workers::StartupWorkers;
use crate::environment::{Environment, MemberSetup, Settings, StartError, log_error};
use crate::peers::messages::{Entry, Payload, vote_from_log};
use crate::peers::{Addresses, Handshaker, OwnHistory, PeerList, Peers};
use crate::raft::adapters::{
    AppliedIndex, LogStore, NetworkFactory, PurgeLimit, SoleMember, StateMachine,
};
use crate::raft::witness::Witness;
use crate::raft::{
    AuthChanges, Confirmations, LeadershipTracker, Progress, RaftMember, RestoreAttempt,
    RoundTrips, SyncReports, WithdrawnReport,
};
use crate::storage::Transfers;

/// Builds Raft, which does nothing before it is told to run.
pub(super) async fn build_raft<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    base: &BaseComponents,
    peer_list: PeerList,
    machine: &Machine,
    startup: &mut StartupWorkers,
) -> Result<RaftMember<E>, StartError> {
    let settings = &setup.settings;
    let BaseComponents { log, stop, applier, transfers, .. } = base;
    // openraft passes on only the text of an error of the log.
    let raft_error = |error: &dyn std::fmt::Display| {
        stop.fatal().map_or_else(|| StartError::Raft(error.to_string()), StartError::Fatal)
    };
    let (history, auth_changes) = scan_unapplied(machine, log, startup).await?;
    let addresses = peer_addresses(settings, machine, peer_list).into();
    let timeout = settings.election_timeout;
    let Transfers { warnings, clock, checkpoints, .. } = transfers.clone();
    let handshaker = Handshaker::new(base.run_id, Some(history.clone()), warnings, clock, timeout);
    let peers = Arc::new(Peers::new(setup.transport.clone(), addresses, handshaker, timeout));

    let sole = Arc::new(SoleMember::new(settings.id, log.vote().as_ref().map(vote_from_log)));
    let log_store = log_store(base, sole.clone(), machine, history.clone(), auth_changes.clone());
    let sync_reports = Arc::new(SyncReports::new(log_store.events.clone()));
    let witness = Arc::new(Witness::new(settings, base.run_id, transfers.clock.clone()));
    let round_trips = Arc::new(RoundTrips::new(timeout));
    let longer_log_seen = Arc::new(Notify::new());
    let network = NetworkFactory {
        me: settings.id,
        peers: peers.clone(),
        transfers: transfers.clone(),
        applier: applier.clone(),
        election_timeout: timeout,
        round_trips: round_trips.clone(),
        compress_bytes_min: settings.append_compression_bytes,
        sync_reports: sync_reports.clone(),
        witness: witness.clone(),
        longer_log_seen: longer_log_seen.clone(),
    };

    let state = StateMachine::new(applier.clone(), checkpoints, sole.clone(), machine);
    let state = state.map_err(|error| raft_error(&error))?;
    let config = Arc::new(config(settings).validate().map_err(|error| raft_error(&error))?);
    let building = Raft::build(settings.id.0, config, Arc::new(network), log_store, state);
    // The workers can only fail because of the log.
    let built = startup.drive(building).await.map_err(log_error)?;
    Ok(RaftMember {
        id: settings.id,
        settings: settings.clone(),
        incarnation: base.incarnation,
        openraft: built.map_err(|error| raft_error(&error))?,
        log: log.clone(),
        reader: machine.reader(),
        peers,
        history,
        auth_changes,
        sole_member: sole,
        leadership: LeadershipTracker::new(transfers.clock.clone()),
        confirmations: Confirmations::default(),
        sync_reports,
        withdrawn_report: WithdrawnReport::default(),
        progress: Progress::default(),
        round_trips,
        longer_log_seen,
        witness,
        attempt: RestoreAttempt::default(),
        stop: stop.clone(),
        admitted: watch::Sender::new(false),
    })
}

fn peer_addresses(settings: &Settings, machine: &Machine, peer_list: PeerList) -> Addresses {
    let listed = settings.autopilot.as_ref().map(|it| it.listed.clone()).unwrap_or_default();
    Addresses::new(Some(machine.reader()), peer_list).with_listed(listed)
}

fn log_store(
    base: &BaseComponents,
    sole: Arc<SoleMember>,
    machine: &Machine,
    history: Arc<OwnHistory>,
    auth_changes: Arc<AuthChanges>,
) -> LogStore {
    let reader = machine.reader();
    let applied: AppliedIndex = Arc::new(move || reader.applied().map(|at| at.index));
    let retention = base.retention.clone();
    let limit: PurgeLimit = Arc::new(move || retention.purge_limit());
    let mut store = LogStore::new(base.log.clone(), sole, applied, limit, base.stop.clone());
    // A run leads in a term once at most, so its id tells that leadership from any other.
    store.record_leaderships(base.run_id, history);
    store.auth_changes = auth_changes;
    if replay::committed_end(&base.log) > replay::next_index(machine) {
        // The replay has ended before an entry that needs a corrupt record.
        store.hide_committed();
    }
    store
}

/// Reads the log after the state. Returns the leaderships of the state with those that begin there, and the changes of the auth state.
async fn scan_unapplied(
    machine: &Machine,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<(Arc<OwnHistory>, Arc<AuthChanges>), StartError> {
    let mut leaderships = Vec::new();
    let auth_changes = AuthChanges::default();
    let visit = |entry: Entry| match &entry.payload {
        Payload::Leadership(id) => {
            leaderships.push(machine::Leadership { first: entry.position(), id: *id });
        }
        Payload::Commands(proposal) => {
            auth_changes.appended(entry.position().index, &proposal.entry);
        }
        Payload::Blank | Payload::Membership(_) => {}
    };
    replay::scan(log, replay::next_index(machine), startup, visit).await?;
    let history = OwnHistory::new(machine.reader(), log.clone(), leaderships);
    Ok((Arc::new(history), Arc::new(auth_changes)))
}

/// Raft's configuration, derived from the two timings that the operator sets.
fn config(settings: &Settings) -> Config {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX / 16);
    let heartbeat = millis(settings.heartbeat_interval);
    let election = millis(settings.election_timeout);
    Config {
        cluster_name: settings.cluster.to_string(),
        // `leader_publisher` sends the heartbeats. This is the longest time for which one waits for a reply before the
        // next is sent (`raft::adapters::heartbeats`).
        heartbeat_interval: heartbeat.max(election * 3 / 10),
        heartbeat_min_interval: Some(heartbeat / 2),
        // A follower waits until its promise to the leader ends after `election_timeout_max`, then for a random time
        // between the two. Usually `elections::failover` comes first.
        election_timeout_min: election / 2,
        election_timeout_max: election,
        enable_pre_vote: Some(settings.pre_vote),
        enable_leader_restore: Some(false),
        // A follower that runs on a stale copy of its disk, and was not detected at its start, is sent the missing
        // entries again.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(2 * election + heartbeat),
        // openraft only passes this on to the network layer, which checks the progress of a snapshot instead.
        install_snapshot_timeout: 24 * 60 * 60 * 1000,
        max_payload_entries: 4096,
        snapshot_policy: SnapshotPolicy::Never,
        // Raft purges nothing by itself: it might ask for less than `retention` has asked for and a follower
        // still holds back.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        // More than can ever wait: a slow applier must not block Raft.
        state_machine_channel_size: Some(16 * 1024),
        broadcast_submitted_on_append: Some(true),
        backoff: "50ms, 100ms, 200ms, 400ms, ...1000ms".to_owned(),
        ..Config::default()
    }
}
