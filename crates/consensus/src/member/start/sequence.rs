//! The start of a member, from its directory to its running tasks. Read this file from top to bottom.
//!
//! ```text
//!  start        1 examine the directory <----------------------------+
//!               2 decide: kvorum_policy::lifecycle::decide           |
//!               3 carry the action out -- the directory has changed -+
//!                   | an identity                                    |
//!                   v                                                |
//!  open_member  4 open the log ---------- corrupt, or removed -------+
//!               5 open the state, and apply the committed entries
//!               6 append the entries of --force-new-cluster
//!               7 build Raft, and the components around it
//!               8 run Raft and the tasks
//! ```
//!
//! The server and the simulation both run this sequence, each with its own [`StartInputs`]. No step lets the member vote: a task of
//! step 8 decides that, after it has asked the peers (`member/admission`).
//!
//! Until the workers are returned, no thread runs them, so code here that needs a worker steps it itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::{self as machine, LogExtent, OpenError, RejectedState};
use kvorum_policy::lifecycle::{Action, Event, Flags, State, decide};
use kvorum_types::Position;
use kvorum_wal::{Log, Wal};

use super::assembly::{BaseComponents, assemble};
use super::flags;
use super::force::{make_only_member, pending_force_entry};
use super::identity::{self, Next};
use super::inputs::{Identity, MakeSetup, NotStarted, StartEvent, StartInputs};
use super::open::{self, OpenLog};
use super::raft_setup::build_raft;
use super::rebuild;
use super::replay::{self, Replayed};
use super::startup_workers::StartupWorkers;
use super::workers::build_workers;
use crate::environment::{
    Clock, Environment, FatalError, MemberSetup, Runtime, Settings, StartError, Stop, Transport,
    Workers, file_error, random,
};
use crate::member::admission::{Admission, Saver};
use crate::member::background::{store_step, tasks};
use crate::member::components::{Components, Notifiers};
use crate::member::files::{Directory, Found, state_after_failed_start};
use crate::member::offline;
use crate::snapshots::Retention;
use crate::storage::{ApplierHandle, checkpoints};
use crate::writes::Proposals;

/// A member that runs, and what its caller needs beside it.
pub(crate) struct Outcome<E: Environment> {
    pub(crate) components: Arc<Components<E>>,
    pub(crate) workers: Workers,
    pub(crate) transport: Arc<E::Transport>,
    pub(crate) is_joining: bool,
}

/// Starts the member in a directory. With autopilot that takes until its peers agree on its id, which may be forever.
pub(crate) async fn start<E: Environment>(
    inputs: &StartInputs<'_>,
    make_setup: &MakeSetup<'_, E::Transport>,
) -> Result<Outcome<E>, NotStarted> {
    // 1. Examine the directory. This changes nothing.
    let directory = &inputs.directory;
    let flags = flags::read(inputs)?;
    for path in directory.corrupt_files() {
        tracing::warn!(
            path = %path.display(),
            "a file of this member is corrupt: treating its content as unknown; check the disk"
        );
    }
    let mut found = directory.examine()?;
    flags::warn_of_ignored_force(inputs, &flags, &found.state);

    let mut takeover = None;
    loop {
        // 2. Decide what a member in this state does.
        let action = decide(&found.state, &flags, Event::Start);
        let is_forced = action == Action::Force;

        // 3. Carry the action out, until the member knows its identity.
        let identity =
            match Box::pin(carry_out::<E::Runtime>(action, inputs, flags, &mut found)).await? {
                Next::Examine => {
                    found = directory.examine()?;
                    continue;
                }
                Next::Open(identity) => identity,
                Next::OpenRestored(identity, last_step) => {
                    takeover = Some(last_step);
                    identity
                }
            };

        // 4 to 8. Open the member under that identity.
        let is_joining = !identity.initialise;
        let setup = make_setup(identity, is_forced);
        let transport = setup.transport.clone();
        match Box::pin(open_member::<E>(setup)).await {
            Ok((components, workers)) => {
                if let Some(takeover) = takeover {
                    components.raft.attempt.takeover.get_or_init(|| takeover);
                }
                flags::record_force(inputs)?;
                return Ok(Outcome { components, workers, transport, is_joining });
            }
            Err(error) => {
                (inputs.report)(StartEvent::OpenFailed(&error));
                found = examine_after_failure(directory, &found, error)?;
            }
        }
    }
}

/// Carries out an action of the life cycle, and those that the peers' answers lead to.
async fn carry_out<R: Runtime>(
    action: Action,
    inputs: &StartInputs<'_>,
    flags: Flags,
    found: &mut Found,
) -> Result<Next, NotStarted> {
    let action = match action {
        Action::AskForMemberList => {
            let asking = identity::ask_for_member_lists(inputs.discovery, &found.state, &flags);
            asking.await.map_err(NotStarted::Discovery)?
        }
        action => action,
    };
    match (action, &inputs.autopilot) {
        (Action::Open | Action::Force, _) => {
            Ok(Next::Open(identity::from_log(inputs, &found.state)?))
        }
        (Action::Bootstrap, _) => {
            // Only the check of `--initial-cluster` matters here.
            inputs.discovery.listed_urls().map_err(NotStarted::Discovery)?;
            let Identity { cluster, member, .. } = inputs.configured;
            tracing::info!(%cluster, %member, "starting a member of a new cluster");
            Ok(Next::Open(inputs.configured.clone()))
        }
        (Action::Join(joined), _) => {
            let identity = Identity::of(joined);
            let Identity { cluster, member, .. } = identity;
            tracing::info!(%cluster, %member, "joining a cluster");
            Ok(Next::Open(identity))
        }
        (Action::AskForId, Some(autopilot)) => {
            identity::search::<R>(inputs, autopilot, flags, found).await
        }
        (Action::FinishSettingAside, _) => {
            inputs.directory.finish_setting_aside().map_err(file_error)?;
            Ok(Next::Examine)
        }
        (Action::DiscardRestore, _) => {
            inputs.directory.discard_restore().map_err(file_error)?;
            Ok(Next::Examine)
        }
        (Action::Exit(exit), _) => Err(identity::refusal(exit, found)),
        (action, _) => unreachable!("{action:?} before the log is open, in {:?}", found.state),
    }
}

/// The state of a directory whose member could not be opened. Corruption in the middle of the log, or a removal in it, shows only
/// then. Any other error ends the start. So does a second such failure, which is one of the new log.
fn examine_after_failure(
    directory: &Directory,
    before: &Found,
    error: StartError,
) -> Result<Found, StartError> {
    let Some(state) = state_after_failed_start(&error).filter(|_| before.error.is_none()) else {
        return Err(error);
    };
    let mut found = Found { error: Some(error), ..directory.examine()? };
    // A recorded removal also says whether it was by force, which the error does not.
    if !matches!(found.state, State::Removed { .. }) {
        found.state = state;
    }
    Ok(found)
}

/// Opens a member whose identity is known.
pub(crate) async fn open_member<E: Environment>(
    setup: MemberSetup<E::Transport>,
) -> Result<(Arc<Components<E>>, Workers), StartError> {
    // 4. Open the log, or create it.
    check(&setup.settings)?;
    let directory = Directory::of(&setup);
    let OpenLog { wal: opened, mut state, starts } = open::open_log::<E>(&directory, &setup)?;
    let stop = Arc::new(stop_of(&setup.settings));
    let notifiers = Notifiers::default();
    let MemberSetup { settings, transport, .. } = &setup;
    let Wal { log, writer, reader, recovered } = opened;
    let incarnation = recovered.identity.incarnation;
    transport.opened(incarnation);

    // 5. Open the state, and apply the committed entries after it.
    let mut startup = StartupWorkers::new::<E::Runtime>(writer, reader);
    let opened = open_and_replay::<E>(&setup, &log, &stop, &mut startup).await?;
    let machine::Opened { machine, maintainer, checkpoints, .. } = opened;
    open::check_not_removed(&machine, settings.id)?;

    // 6. Append the entries of a force. An earlier start with the flag may have been interrupted before its entry was applied.
    let run_id = random::<E::Runtime>().max(1);
    let forced = match settings.force_new_cluster {
        true => make_only_member(settings, run_id, &machine, &log, &mut startup).await?,
        false => pending_force_entry(settings.id, &machine, &log, &mut startup).await?,
    };
    if forced.is_some() || settings.force_new_cluster {
        open::record_force(&directory).map_err(file_error)?;
        state = State::Forced;
    }

    // 7. Build Raft, and the components around it.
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
    let saver = saver.map_err(file_error)?;
    let workers = build_workers(&components, startup, machine, maintainer);

    // 8. Run Raft and the tasks.
    let admission = Admission::new(&components.changes, &saver, state);
    run(&components, admission, saver, forced);
    Ok((components, workers))
}

/// Starts Raft and all tasks. The admission decides when the member may vote.
fn run<E: Environment>(
    components: &Arc<Components<E>>,
    admission: Admission<E>,
    saver: Saver<E>,
    force_entry: Option<Position>,
) {
    let Components { raft, snapshots, budget, .. } = &**components;
    let admission_task = admission.begin(force_entry);
    raft.openraft.run();
    tasks::spawn_all(components);
    raft.spawn(admission_task);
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
