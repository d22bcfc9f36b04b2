//! The commands that read a state from a backup location: `kvorum snapshot restore|dump|drill`.

use std::io;
use std::sync::Arc;

use kvorum_backup::{
    Current, Fetched, Location, Point, Target, TimelineId, Timelines, fetch, fetch_span,
};
use kvorum_machine::InitialState;

use super::new_cluster::{RestoreSettings, install, local_time, restored};
use super::opened::Opened;
use super::selection::LocationRequest;
use super::{Progress, Source, successor};
use crate::cli::process::Failure;
use crate::storage::staging::Staging;

pub(crate) use super::timelines::{list, prune, set_current};

impl Opened {
    fn fetch(&self, progress: &Arc<Progress>) -> Result<Fetched, Failure> {
        let state = fetch(&self.location, &self.selection, backup_progress(progress));
        let state = state.map_err(self.failed())?;
        for error in state.detours() {
            progress.say(&format!(
                "Warning: went around an object, and the state lacks nothing: {error}"
            ));
        }
        Ok(state)
    }

    /// `--restore-from` follows a named timeline to the current one, and the commands do not. So they say which one is current.
    fn warn_unless_current(&self, timelines: &Timelines) -> Result<(), Failure> {
        let chosen = timelines.choose(&self.selection.timeline).map_err(self.failed())?.timeline;
        let Ok(record) = timelines.record() else { return Ok(()) };
        let current = record.current;
        match record.current_timeline(timelines).and_then(|it| Some((it.id, it.end()?))) {
            _ if !record.has_ended(chosen) => {}
            Some((id, end)) => errln!(
                "Warning: cluster {id} has replaced the named one, and has backups until {end}"
            ),
            None => errln!(
                "Warning: cluster {current} has replaced {}, and has no backups here; that is expected if you are \
                 restoring one more of its members",
                chosen.id
            ),
        }
        Ok(())
    }
}

pub(crate) fn restore(
    request: &LocationRequest,
    settings: &RestoreSettings,
    is_successor: bool,
) -> Result<(), Failure> {
    settings.member.check_bootstrap()?;
    let opened = Opened::of(request)?;
    let mut staging = Staging::begin(&settings.member)?;
    let cluster_of =
        |timeline, point| restored(settings, &marks(settings, timeline, point)).cluster;
    let timelines = opened.timelines()?;
    let named = request.flags.timeline.as_deref();
    if named.is_none() {
        successor::refuse_second_cluster(&timelines, opened.selection.target, &cluster_of)?;
    }
    opened.warn_unless_current(&timelines)?;
    let progress = new_progress();
    let state = opened.fetch(&progress)?;
    let cluster = cluster_of(state.timeline(), state.point());
    let joined = successor::cluster_to_join(&state, named, cluster)?;
    if let Some(timeline) = joined {
        progress.say(&format!(
            "Warning: this is one more member of cluster {timeline}; a new cluster needs a new --initial-cluster-token"
        ));
    } else if let Err(error) = successor::check_bump(&state, cluster, settings.bump_revision) {
        match is_successor {
            true => return Err(error),
            false => progress.say(&format!("Warning: {error}")),
        }
    }
    if is_successor {
        let current =
            joined.map_or_else(|| state.successor(cluster, settings.bump_revision), Current::of);
        staging.end_with(record_as_current(opened.location.clone(), &state, current));
    }
    let marks = marks(settings, state.timeline(), state.point());
    let described =
        install(settings, staging, &state, &marks, Some(state.unix_seconds()), &progress)?;
    progress.finish();
    err!("restored {}\n  backup     {}\n{described}", request.url, describe(&state));
    errln!("  auth       {}", if state.auth().is_enabled() { "enabled" } else { "disabled" });
    errln!(
        "  others     restore them with --backup-cluster {}{}{}",
        state.timeline(),
        target_flag(state.fixed_target().unwrap_or(opened.selection.target)),
        if is_successor { " --as-successor" } else { "" }
    );
    if !is_successor && settings.prefixes.is_empty() {
        errln!(
            "  heir       no: if it uploads to this location, that becomes ambiguous; see --as-successor, and `kvorum snapshot set-current`"
        );
    }
    Ok(())
}

/// The step that makes the restored cluster current, unless the restore of another of its members has done that.
fn record_as_current(
    location: Location,
    state: &Fetched,
    current: Current,
) -> impl FnOnce() -> io::Result<()> + use<> {
    let listing = state.listing().clone();
    let source = state.timeline();
    move || {
        if listing.record().is_ok_and(|record| record.current.cluster == current.cluster) {
            return Ok(());
        }
        let recorded =
            listing.replace_record(&location, &listing.record_for(current, Some(source)));
        recorded.map_err(|error| {
            io::Error::other(format!("--as-successor cannot write its record: {error}"))
        })
    }
}

pub(crate) fn source(request: &LocationRequest) -> Result<Source, Failure> {
    let opened = Opened::of(request)?;
    opened.warn_unless_current(&opened.timelines()?)?;
    let progress = new_progress();
    let state = opened.fetch(&progress)?;
    progress.say(&format!("reading {}", describe(&state)));
    Ok(Source::Kvorum(Box::new(state)))
}

/// Passes on the chosen state with its description. Without a choice, those are states that together need every object.
pub(crate) fn each_state(
    request: &LocationRequest,
    take: &mut dyn FnMut(String, Source) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let opened = Opened::of(request)?;
    opened.warn_unless_current(&opened.timelines()?)?;
    let mut take = |state: Fetched| take(describe(&state), Source::Kvorum(Box::new(state)));
    let timelines = opened.timelines()?;
    let chosen = timelines.choose(&opened.selection.timeline).map_err(opened.failed())?;
    // A current timeline without backups stands for one state of its parent.
    if opened.selection.target != Target::Newest || chosen.newest != Target::Newest {
        let progress = new_progress();
        let state = opened.fetch(&progress)?;
        progress.finish();
        return take(state);
    }
    let id = chosen.timeline.id;
    let spans = || Timelines::read(&opened.location)?.named(&id.to_string())?.covering_spans();
    for listed in spans().map_err(opened.failed())? {
        // The uploader has merged and deleted meanwhile.
        let current =
            spans().map_err(opened.failed())?.into_iter().find(|span| span.first == listed.first);
        let Some(span) = current else { continue };
        let progress = new_progress();
        let identities = &opened.selection.identities;
        let state =
            fetch_span(&opened.location, &timelines, identities, &span, backup_progress(&progress));
        progress.finish();
        take(state.map_err(opened.failed())?)?;
    }
    Ok(())
}

fn new_progress() -> Arc<Progress> {
    Arc::new(Progress::of_bytes(0))
}

fn backup_progress(progress: &Arc<Progress>) -> kvorum_backup::Progress {
    let progress = progress.clone();
    Arc::new(move |done, all| progress.show(done, all))
}

fn describe(state: &Fetched) -> String {
    let time = local_time(state.unix_seconds());
    format!("revision {} of cluster {}, {time}", state.revision(), state.timeline())
}

/// Numbers that identify the restored state.
fn marks(settings: &RestoreSettings, timeline: TimelineId, point: Point) -> [u64; 5] {
    let revision = point.revision.cast_unsigned();
    [timeline.cluster.0, timeline.history, point.index, revision, settings.bump_revision]
}

/// The flag for a target, after a space.
fn target_flag(target: Target) -> String {
    match target {
        Target::Index(index) => format!(" --to-index {index}"),
        Target::Newest => String::new(),
        Target::Time(seconds) => format!(" --to-time {}", local_time(seconds)),
        Target::Revision(revision) => format!(" --to-revision {revision}"),
    }
}
