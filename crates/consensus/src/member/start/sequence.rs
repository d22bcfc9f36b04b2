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
use kvorum_policy::lifecycle::State;
use kvorum_types::Position;
use kvorum_wal::{Log, Wal};

use super::assembly::{BaseComponents, assemble};
use super::force::{make_only_member, pending_force_entry};
use super::open::{self, OpenLog};
use super::raft_setup::build_raft;
use super::rebuild;
use super::replay::{self, Replayed};
use super::startup_workers::StartupWorkers;
use super::workers::build_workers;
use crate::environment::{
    Clock, Environment, FatalError, MemberSetup, Settings, StartError, Stop, Transport, Workers,
    disk_error, random,
};
use crate::member::admission::{Lifecycle, Saver};
use crate::member::background::{store_step, tasks};
use crate::member::components::{Components, Notifiers};
use crate::member::files::Directory;
use crate::member::offline;
use crate::snapshots::Retention;
use crate::storage::{ApplierHandle, checkpoints};
use crate::writes::Proposals;

pub(crate) async fn start<E: Environment>(
    setup: MemberSetup<E::Transport>,
) -> Result<(Arc<Components<E>>, Workers), StartError> {
    check(&setup.settings)?;
    let directory = Directory::of(&setup);
    let OpenLog { wal: opened, mut state, starts } = open::open_log::<E>(&directory, &setup)?;
    let stop = Arc::new(stop_of(&setup.settings));
    let notifiers = Notifiers::default();
    let MemberSetup { settings, transport, .. } = &setup;
    let Wal { log, writer, reader, recovered } = opened;
    let incarnation = recovered.identity.incarnation;
    transport.opened(incarnation);

    let mut startup = StartupWorkers::new::<E::Runtime>(writer, reader);
    let opened = open_and_replay::<E>(&setup, &log, &stop, &mut startup).await?;
    let machine::Opened { machine, maintainer, checkpoints, .. } = opened;
    open::check_not_removed(&machine, settings.id)?;
    let run_id = random::<E::Runtime>().max(1);
    // An earlier start with the flag may have been interrupted before its entry was applied.
    let forced = match settings.force_new_cluster {
        true => make_only_member(settings, run_id, &machine, &log, &mut startup).await?,
        false => pending_force_entry(settings.id, &machine, &log, &mut startup).await?,
    };
    if forced.is_some() || settings.force_new_cluster {
        open::record_force(&directory).map_err(disk_error)?;
        state = State::Forced;
    }

    let clock = Arc::new(setup.clock.clone().unwrap_or_else(Clock::start::<E::Runtime>));
    let notifier = notifiers.checkpointer.clone();
    let (checkpointer, schedule, transfers) =
        checkpoints::new(checkpoints, Some(log.clone()), clock.clone(), notifier, stop.clone());
    startup.checkpointer = Some(checkpointer);

    let proposals = Proposals::new::<E>(&setup, incarnation, log.clone(), clock);
    let base = BaseComponents {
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
    let peer_list = open::peer_list(&directory, settings);
    let raft = build_raft::<E>(&setup, &base, peer_list, &machine, &mut startup).await?;
    let components = Arc::new(assemble(&setup, base, Arc::new(raft)));
    let transfers = components.snapshots.transfers.clone();
    let saver =
        Saver::load(directory, components.pilot.clone(), transfers, open::is_in_attempt(&machine));
    let saver = saver.map_err(disk_error)?;
    let workers = build_workers(&components, startup, machine, maintainer);
    let lifecycle = Lifecycle::new(&components.changes, &saver, state);
    run(&components, lifecycle, saver, forced);
    Ok((components, workers))
}

/// Starts Raft and all tasks. The life cycle decides when the member may vote.
fn run<E: Environment>(
    components: &Arc<Components<E>>,
    lifecycle: Lifecycle<E>,
    saver: Saver<E>,
    force_entry: Option<Position>,
) {
    let Components { raft, snapshots, budget, .. } = &**components;
    let lifecycle_task = lifecycle.begin(force_entry);
    raft.openraft.run();
    tasks::spawn_all(components);
    raft.spawn(lifecycle_task);
    raft.spawn(saver.run());
    raft.spawn(snapshots.clone().purge_after_checkpoints());
    raft.spawn(snapshots.clone().purge_after_catch_ups());
    raft.spawn(snapshots.delete_abandoned_partials());
    if budget.reserve_bytes > 0 {
        raft.spawn(snapshots.clone().replace_when_stuck());
    }
}

fn stop_of(settings: &Settings) -> Stop {
    let mut stop = Stop::new(settings.id);
    if settings.autopilot.as_ref().is_some_and(|it| it.lists_peers()) {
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
/// An entry that needs a corrupt record is left to the running member, which can ask its peers. The state is then opened
/// again, since the commands of that entry that are applied already cannot be undone.
async fn open_and_replay<E: Environment>(
    setup: &MemberSetup<E::Transport>,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<machine::Opened, StartError> {
    let mut corrupt_index = None;
    loop {
        let mut opened = open_machine::<E>(setup, log, stop, startup).await?;
        store_step::keep_space(&mut opened.maintainer, &setup.wal);
        offline::finish_conversion(&*setup.disk, &setup.data_dir, &setup.wal_dir)?;
        let end = corrupt_index.unwrap_or_else(|| replay::committed_end(log));
        match replay::up_to(end, &mut opened.machine, &mut opened.maintainer, log, startup).await? {
            Replayed::All => return Ok(opened),
            Replayed::Corrupt { index } => {
                tracing::info!(
                    index,
                    "an entry needs a corrupt record: it is applied after the start"
                );
                corrupt_index = Some(index);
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
        kvorum_upgrade::open(
            setup.disk.clone(),
            &setup.data_dir,
            setup.mvcc.clone(),
            LogExtent { purged },
        )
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
        rebuild::truncate_conflicting_end(log, applied, startup).await?;
        if log.last().is_none_or(|last| last.index < applied.index) {
            tracing::info!(
                position = %applied,
                "snapshot installed: the stored state is ahead of the log, and replaces it"
            );
        }
    }
    log_rejected(&opened.refused);
    if let count @ 1.. = opened.machine.reader().store().corrupt_segment_count() {
        tracing::warn!(
            count,
            "segments have a corrupt key table: rebuilt it, no data is lost; check this member's disk"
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
             corruption"
        );
    }
}
