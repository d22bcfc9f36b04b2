//! Builds the engine: openraft over this member's log, state machine and connections.

use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{self as machine, Machine};
use openraft::{Config, Raft, SnapshotPolicy};

use super::assembly::{Assembly, Parts};
use super::replay;
use super::startup_workers::StartupWorkers;
use crate::environment::{Environment, Settings, Start, StartError};
use crate::peers::{Greeter, Peers};
use crate::raft::Engine;
use crate::raft::adapters::{AppliedIndex, LogStore, NetworkFactory, PurgeLimit, StateMachine};

fn applied_index(reader: &machine::MachineReader) -> AppliedIndex {
    let reader = reader.clone();
    Arc::new(move || reader.applied().map(|applied| applied.index))
}

/// Builds the engine, which does nothing before it is told to run.
pub(super) async fn build_engine<E: Environment>(
    start: &Start<E::Transport>,
    parts: &Parts,
    assembly: &Assembly,
    machine: &Machine,
    startup: &mut StartupWorkers,
) -> Result<(Engine<E::Runtime>, Arc<Peers<E::Transport>>), StartError> {
    let settings = &start.settings;
    // openraft passes on only the text of an error of the log.
    let engine_error = |error: &dyn std::fmt::Display| {
        parts.stop.fatal().map_or_else(|| StartError::Engine(error.to_string()), StartError::Fatal)
    };
    let greeter = Greeter::new(
        parts.run_id,
        Some(parts.history.clone()),
        parts.transfers.warnings.clone(),
        assembly.clock.clone(),
        settings.election_timeout,
    );
    // A connection takes two round trips, and the election timeout is about ten.
    let connect_timeout = settings.election_timeout;
    let (transport, addresses) = (start.transport.clone(), assembly.addresses.clone());
    let peers = Arc::new(Peers::new(transport, addresses, greeter, connect_timeout));
    let proposals = assembly.proposals.clone();
    let network = NetworkFactory {
        peers: peers.clone(),
        transfers: parts.transfers.clone(),
        applier: assembly.applier.clone(),
        silence_max: settings.election_timeout,
        compress_bytes_min: settings.append_compression_bytes,
        has_proposals: Arc::new(move || proposals.has_work()),
    };
    let (log, voters) = (parts.log.clone(), assembly.voters.clone());
    let (applied, retention) = (applied_index(&assembly.reader), assembly.retention.clone());
    let purge_limit: PurgeLimit = Arc::new(move || retention.purge_limit());
    let mut log_store = LogStore::new(log, voters, applied, purge_limit, parts.stop.clone());
    // A run leads in a term once at most, so its id tells that leadership from any other.
    log_store.record_leaderships(parts.run_id, parts.history.clone());
    if replay::committed_end(&parts.log) > machine.applied().map_or(0, |applied| applied.index + 1)
    {
        // The replay has ended before an entry that needs a damaged record.
        log_store.hide_committed();
    }
    let state_machine = StateMachine::new(
        assembly.applier.clone(),
        parts.transfers.checkpoints.clone(),
        assembly.voters.clone(),
        machine.applied(),
        machine.membership(),
    )
    .map_err(|error| engine_error(&error))?;
    let config = Arc::new(config(settings).validate().map_err(|error| engine_error(&error))?);
    let building = Raft::build(settings.id.0, config, network, log_store, state_machine);
    // The workers can only fail because of the log.
    let built = startup.drive(building).await.map_err(replay::log_error)?;
    Ok((built.map_err(|error| engine_error(&error))?, peers))
}

/// The engine's configuration, derived from the two timings that the operator sets.
fn config(settings: &Settings) -> Config {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX / 16);
    let heartbeat = millis(settings.heartbeat_interval);
    let election = millis(settings.election_timeout);
    Config {
        cluster_name: settings.cluster.to_string(),
        // The engine also uses this as the time limit of a heartbeat, for the round trip and the syncs that it waits
        // for. So it gets as much time as an election allows, and `leader_publisher` sends them more often.
        heartbeat_interval: heartbeat.max(election * 3 / 10),
        heartbeat_min_interval: Some(heartbeat / 2),
        // A follower waits until its promise to the leader ends after `election_timeout_max`, then for a random time
        // between the two. Usually `elections::failover` comes first.
        election_timeout_min: election / 2,
        election_timeout_max: election,
        enable_pre_vote: Some(settings.pre_vote),
        enable_leader_restore: Some(false),
        // A follower that runs on an older copy of its disk, and was not detected at its start, is sent the missing
        // entries again.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(2 * election + heartbeat),
        // Snapshot transfers here time out for lack of progress; the engine's timeout would end even a good one.
        install_snapshot_timeout: 24 * 60 * 60 * 1000,
        max_payload_entries: 4096,
        snapshot_policy: SnapshotPolicy::Never,
        // The engine purges nothing by itself: it might ask for less than `retention` has asked for and a follower
        // still holds back.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        // More than can ever wait: a slow applier must not block the engine.
        state_machine_channel_size: Some(16 * 1024),
        broadcast_submitted_on_append: Some(true),
        backoff: "50ms, 100ms, 200ms, 400ms, ...1000ms".to_owned(),
        ..Config::default()
    }
}
