//! Starts a member: opens the log and the state, applies committed entries beyond the state, and starts the engine.
//!
//! ```text
//! log opened -> state opened -(lost, and the log is purged)-> snapshot from a peer -> state opened
//!            -> old layout removed -> committed entries beyond the state applied
//!            -> engine built -> tasks started -> workers returned
//! ```
//!
//! Until the workers are returned, no thread runs them, so code here that needs a worker steps it itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{self as machine, LogExtent, OpenError, RejectedState};
use kvorum_wal::{Log, Wal};

use super::assembly::{Assembly, Bells, Parts, build_workers};
use super::raft_setup::build_engine;
use super::replay::{self, Replayed};
use super::startup_workers::StartupWorkers;
use super::{force_new_cluster, rebuild};
use crate::environment::{
    Clock, Environment, FatalError, Settings, Start, StartError, Stop, Transport, Workers, random,
};
use crate::member::background::{store_step, tasks};
use crate::member::components::Shared;
use crate::member::directory::conversion;
use crate::member::directory::open::{self, Directory};
use crate::membership::admission::old_copy::{self, OutdatedFile};
use crate::membership::admission::{first_start, moved};
use crate::membership::removal;
use crate::peers::OwnHistory;
use crate::snapshots::{replace, retention};
use crate::storage::checkpoints;

/// The result of [`start`].
pub(crate) struct Started<E: Environment> {
    pub(crate) shared: Arc<Shared<E>>,
    pub(crate) workers: Workers,
}

pub(crate) async fn start<E: Environment>(
    start: Start<E::Transport>,
) -> Result<Started<E>, StartError> {
    check(&start.settings)?;
    let Directory { wal: opened, starts, peer_list, is_unused } = open::open::<E>(&start)?;
    let stop = Arc::new(stop_of(&start.settings));
    let bells = Bells::default();
    let Start { settings, transport, .. } = &start;
    let Wal { log, writer, reader, recovered } = opened;
    let incarnation = recovered.identity.incarnation;
    transport.opened(incarnation);

    let mut startup = StartupWorkers::new::<E::Runtime>(writer, reader);
    let opened = open_and_replay::<E>(&start, &log, &stop, &mut startup).await?;
    let machine::Opened { machine, maintainer, checkpoints, .. } = opened;
    removal::check_state(&machine, settings.id)?;
    let run_id = random::<E::Runtime>().max(1);
    let forced =
        force_new_cluster::force_entry(settings, run_id, &machine, &log, &mut startup).await?;
    let outdated = OutdatedFile::load(start.disk.clone(), &start.data_dir, forced.is_some());
    let outdated = outdated.map_err(replay::log_error)?;
    let logged = replay::unapplied_leaderships(&machine, &log, &mut startup).await?;
    let history = Arc::new(OwnHistory::new(machine.reader(), log.clone(), logged));
    let known_urls = open::known_urls(&start, forced.is_some())?;
    let clock = Arc::new(start.clock.clone().unwrap_or_else(Clock::start::<E::Runtime>));
    let (checkpointer, schedule, transfers) = checkpoints::new(
        checkpoints,
        Some(log.clone()),
        clock,
        bells.checkpointer.clone(),
        stop.clone(),
    );
    startup.checkpointer = Some(checkpointer);

    let parts = Parts {
        stop,
        bells,
        log,
        incarnation,
        run_id,
        history,
        is_unused,
        starts,
        known_urls,
        schedule,
        transfers,
        forced,
    };
    let member = Assembly::new::<E>(&start, peer_list, &parts, &machine);
    let engine = build_engine::<E>(&start, &parts, &member, &machine, &mut startup).await?;
    let shared = member.build_contexts::<E>(start, &parts, engine);
    let workers = build_workers(&shared, &parts, startup, machine, maintainer, &member);
    run(&shared, &parts, outdated);
    Ok(Started { shared, workers })
}

/// Starts the engine and all tasks. One of them decides when the member may vote.
fn run<E: Environment>(shared: &Arc<Shared<E>>, parts: &Parts, outdated: OutdatedFile) {
    let is_checked = parts.forced.is_none() && !shared.is_admitted();
    let old_urls = moved::old_urls(shared).filter(|_| is_checked && !parts.is_unused);
    if old_urls.is_some() || parts.forced.is_some() {
        shared.peers.dialer.forbid_calls();
    }
    shared.engine.runtime_config().elect(!is_checked);
    shared.engine.run();
    tasks::spawn_all(shared);
    if parts.is_unused {
        E::spawn(first_start::run(shared.health.clone()));
    } else if is_checked {
        E::spawn(old_copy::check(
            shared.health.clone(),
            old_urls,
            outdated,
            parts.transfers.clone(),
        ));
    }
    E::spawn(retention::run(shared.snapshots.clone()));
    if shared.budget.reserve_bytes > 0 {
        E::spawn(replace::run(shared.snapshots.clone()));
    }
    if let Some(last) = parts.forced {
        E::spawn(force_new_cluster::run(shared.raft.clone(), last));
    }
}

fn stop_of(settings: &Settings) -> Stop {
    let mut stop = Stop::new(settings.id);
    if settings.autopilot.as_ref().is_some_and(|it| it.others().next().is_some()) {
        // The texts of these errors tell an operator to replace the member.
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
    start: &Start<E::Transport>,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<machine::Opened, StartError> {
    let mut damaged_index = None;
    loop {
        let mut opened = open_machine::<E>(start, log, stop, startup).await?;
        store_step::keep_space(&mut opened.maintainer, &start.wal);
        conversion::finish(&*start.disk, &start.data_dir, &start.wal_dir)?;
        let end = damaged_index.unwrap_or_else(|| replay::committed_end(log));
        match replay::up_to(end, (&mut opened.machine, &mut opened.maintainer), log, startup)
            .await?
        {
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
    start: &Start<E::Transport>,
    log: &Log,
    stop: &Arc<Stop>,
    startup: &mut StartupWorkers,
) -> Result<machine::Opened, StartError> {
    let open = || {
        let purged = log.purged().map(|position| position.index);
        machine::open(start.disk.clone(), &start.data_dir, start.mvcc.clone(), LogExtent { purged })
    };
    let opened = match open() {
        Err(OpenError::NeedsSnapshot { purged, refused }) => {
            log_rejected(&refused);
            rebuild::fetch::<E>(start, purged, log, stop, startup).await?;
            open()?
        }
        opened => opened?,
    };
    if let Some(applied) = opened.machine.applied() {
        let cut = rebuild::truncate_conflicting_end(log, applied, startup).await;
        cut.map_err(replay::log_error)?;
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
