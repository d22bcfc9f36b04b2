//! Starts a member: opens the log and the state, applies committed entries beyond the state, and starts Raft.
//!
//! ```text
//! log opened -> state opened -(lost, and the log is purged)-> snapshot from a peer -> state opened
//!            -> old layout removed -> committed entries beyond the state applied
//!            -> Raft built -> tasks started -> workers returned
//! ```
//!
//! Until the workers are returned, no thread runs them, so code here that needs a worker steps it itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{self as machine, LogExtent, OpenError, RejectedState};
use kvorum_types::Position;
use kvorum_wal::{Log, Wal};

use super::assembly::{Parts, assemble};
use super::force_new_cluster::{self, make_only_member, pending_force_entry};
use super::raft_setup::build_raft;
use super::rebuild;
use super::replay::{self, Replayed};
use super::startup_workers::StartupWorkers;
use super::workers::build_workers;
use crate::environment::{
    Clock, Environment, FatalError, MemberSetup, Settings, SmallFile, StartError, Stop, Transport,
    Workers, disk_error, random,
};
use crate::member::background::{store_step, tasks};
use crate::member::components::{Components, Notifiers};
use crate::member::directory::conversion;
use crate::member::directory::open::{self, Directory};
use crate::membership::admission::StartCheck;
use crate::membership::admission::old_copy::{self, OutdatedFile};
use crate::membership::autopilot::known_urls::KnownUrls;
use crate::membership::forced_peers::{self, ForcedPeers};
use crate::membership::removal;
use crate::raft::RaftMember;
use crate::snapshots::Retention;
use crate::storage::{ApplierHandle, checkpoints};
use crate::writes::Proposals;

pub(crate) async fn start<E: Environment>(
    setup: MemberSetup<E::Transport>,
) -> Result<(Arc<Components<E>>, Workers), StartError> {
    check(&setup.settings)?;
    let Directory { wal: opened, starts, peer_list, is_unused } = open::open::<E>(&setup)?;
    let stop = Arc::new(stop_of(&setup.settings));
    let notifiers = Notifiers::default();
    let MemberSetup { settings, transport, .. } = &setup;
    let Wal { log, writer, reader, recovered } = opened;
    let incarnation = recovered.identity.incarnation;
    transport.opened(incarnation);

    let mut startup = StartupWorkers::new::<E::Runtime>(writer, reader);
    let opened = open_and_replay::<E>(&setup, &log, &stop, &mut startup).await?;
    let machine::Opened { machine, maintainer, checkpoints, .. } = opened;
    removal::check_state(&machine, settings.id)?;
    let run_id = random::<E::Runtime>().max(1);
    // An earlier start with the flag may have been interrupted before its entry was applied.
    let forced = match settings.force_new_cluster {
        true => make_only_member(settings, run_id, &machine, &log, &mut startup).await?,
        false => pending_force_entry(settings.id, &machine, &log, &mut startup).await?,
    };
    let outdated = OutdatedFile::load(setup.file(old_copy::FILE), forced.is_some());
    let outdated = outdated.map_err(disk_error)?;
    let forced_peers = ForcedPeers::load(setup.file(forced_peers::FILE)).map_err(disk_error)?;
    let is_forced = forced.is_some() || settings.force_new_cluster;
    let known_urls = KnownUrls::load(setup.disk.clone(), &setup.data_dir, is_forced);

    let clock = Arc::new(setup.clock.clone().unwrap_or_else(Clock::start::<E::Runtime>));
    let notifier = notifiers.checkpointer.clone();
    let (checkpointer, schedule, transfers) =
        checkpoints::new(checkpoints, Some(log.clone()), clock.clone(), notifier, stop.clone());
    startup.checkpointer = Some(checkpointer);

    let proposals = Proposals::new::<E>(&setup, incarnation, log.clone(), clock);
    let parts = Parts {
        known_urls: Arc::new(known_urls.map_err(disk_error)?),
        proposals: Arc::new(proposals),
        applier: ApplierHandle::new(notifiers.applier.clone()),
        retention: Retention::new(log.clone(), &transfers, settings),
        stop,
        notifiers,
        log,
        incarnation,
        run_id,
        starts,
        schedule,
        transfers,
    };
    let raft = build_raft::<E>(&setup, &parts, peer_list, &machine, &mut startup).await?;
    let components = Arc::new(assemble(&setup, parts, Arc::new(raft)));
    let workers = build_workers(&components, startup, machine, maintainer);
    run(&components, is_unused, forced, outdated, setup.file(removal::MARKER), forced_peers);
    Ok((components, workers))
}

/// Starts Raft and all tasks. One of them decides when the member may vote.
fn run<E: Environment>(
    components: &Arc<Components<E>>,
    is_unused: bool,
    forced: Option<Position>,
    outdated: OutdatedFile,
    marker: SmallFile,
    forced_peers: ForcedPeers,
) {
    let Components { raft, health, snapshots, budget, .. } = &**components;
    // A member without others has nobody to ask. A forced one elects itself, but answers no peer yet.
    let is_checked = forced.is_none() && (is_unused || has_others(raft));
    raft.admitted.send_replace(forced.is_none() && !is_checked);
    let peers = raft.peers.clone();
    let check = StartCheck { raft: raft.clone(), health: health.clone(), peers };
    // A member that may be a copy must not disturb the peers of its original.
    let old_urls = check.old_urls().filter(|_| is_checked && !is_unused);
    if old_urls.is_some() || forced.is_some() {
        raft.peers.dialer.forbid_calls();
    }
    // No election before the start check has passed: a wiped or outdated disk may have forgotten a vote.
    raft.openraft.runtime_config().elect(!is_checked);
    raft.openraft.run();
    tasks::spawn_all(components, marker, forced_peers);
    if is_unused {
        raft.spawn(check.admit_first_start());
    } else if is_checked {
        raft.spawn(check.admit_restart(old_urls, outdated, snapshots.transfers.clone()));
    }
    raft.spawn(snapshots.clone().purge_after_checkpoints());
    raft.spawn(snapshots.clone().purge_after_catch_ups());
    raft.spawn(snapshots.delete_abandoned_partials());
    if budget.reserve_bytes > 0 {
        raft.spawn(snapshots.clone().replace_when_stuck());
    }
    if let Some(last) = forced {
        raft.spawn(force_new_cluster::run(raft.clone(), last));
    }
}

/// True if there are other members that may have seen this one. Before the first entry is applied, only the operator's
/// list names others.
fn has_others<E: Environment>(raft: &RaftMember<E>) -> bool {
    let members = raft.reader.members();
    match members.is_empty() {
        true => raft.peers.addresses.known().iter().any(|id| !raft.is_me(*id)),
        false => members.iter().any(|member| !raft.is_me(member.id)),
    }
}

fn stop_of(settings: &Settings) -> Stop {
    let mut stop = Stop::new(settings.id);
    if settings.autopilot.as_ref().is_some_and(|it| it.others().next().is_some()) {
        // These errors ask an operator to replace the member, which autopilot does by itself.
        stop.is_cured =
            |error| matches!(error, FatalError::LogLost { .. } | FatalError::Outdated { .. });
    }
    stop
}

fn check(settings: &Settings) -> Result<(), StartError> {
    let is_initial = settings.initial_members.iter().any(|member| member.id == settings.id);
    if settings.initialise && !is_initial {
        return Err(StartError::Settings("this member is not among the initial members"));
    }
    let ids: BTreeSet<_> = settings.initial_members.iter().map(|member| member.id).collect();
    if ids.len() < settings.initial_members.len() {
        return Err(StartError::Settings("two initial members have the same id"));
    }
    if settings.heartbeat_interval < Duration::from_millis(1)
        || settings.election_timeout < 5 * settings.heartbeat_interval
    {
        return Err(StartError::Settings("the election timeout is under five heartbeat intervals"));
    }
    Ok(())
}

/// Opens the state, and applies the committed entries after it.
///
/// An entry that needs a damaged record is left to the running member, which can ask its peers. The state is then opened
/// again, since the commands of that entry that are applied already cannot be undone.
async fn open_and_replay<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<machine::Opened, StartError> {
    let mut damaged_index = None;
    loop {
        let mut opened = open_machine::<E>(setup, log, stop, startup).await?;
        store_step::keep_space(&mut opened.maintainer, &setup.wal);
        conversion::finish(&*setup.disk, &setup.data_dir, &setup.wal_dir)?;
        let end = damaged_index.unwrap_or_else(|| replay::committed_end(log));
        match replay::up_to(end, &mut opened.machine, &mut opened.maintainer, log, startup).await? {
            Replayed::All => return Ok(opened),
            Replayed::Damaged { index } => {
                tracing::info!(
                    index,
                    "an entry needs a damaged record: it is applied after the start"
                );
                damaged_index = Some(index);
            }
        }
    }
}

async fn open_machine<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<machine::Opened, StartError> {
    let open = || {
        let purged = log.purged().map(|position| position.index);
        machine::open(setup.disk.clone(), &setup.data_dir, setup.mvcc.clone(), LogExtent { purged })
    };
    let opened = match open() {
        Err(OpenError::NeedsSnapshot { purged, refused }) => {
            log_rejected(&refused);
            // No usable checkpoint reaches the start of the log, so only a peer can supply the state.
            rebuild::fetch::<E>(setup, purged, log, stop, startup).await?;
            open()?
        }
        opened => opened?,
    };
    if let Some(applied) = opened.machine.applied() {
        let cut = rebuild::truncate_conflicting_end(log, applied, startup).await;
        cut.map_err(disk_error)?;
        if log.last().is_none_or(|last| last.index < applied.index) {
            tracing::info!(
                position = %applied,
                "snapshot installed: the stored state is ahead of the log, and replaces it"
            );
        }
    }
    log_rejected(&opened.refused);
    if let count @ 1.. = opened.machine.reader().store().damaged_segment_count() {
        tracing::warn!(
            count,
            "segments have a damaged key table: rebuilt it, no data is lost; check this member's disk"
        );
    }
    tracing::info!(origin = %opened.origin, "opened the state");
    Ok(opened)
}

fn log_rejected(rejected: &[RejectedState]) {
    for reason in rejected {
        tracing::warn!(
            %reason,
            "cannot use a stored state: rebuilding it from the log and the checkpoints; check the disk if the reason is \
             damage"
        );
    }
}
