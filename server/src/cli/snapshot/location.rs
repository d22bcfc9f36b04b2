//! The commands on a backup location.

use std::sync::Arc;

use indicatif::DecimalBytes;
use kvorum_backup::{
    Access, Choice, Error, Executor, Fetched, Identities, Location, Point, Pruning, Selection,
    Span, Target, Timeline, TimelineId, Timelines, fetch, fetch_span,
};
use kvorum_machine::InitialState;
use kvorum_types::ClusterId;
use serde_json::json;

use super::new_cluster::{local_time, restored, unix_now};
use super::source::unix_seconds;
use super::status::table;
use super::{Progress, Source, install};
use crate::cli::process::Failure;
use crate::config::{LocationAction, LocationCommand, RestoreArguments, SnapshotOutput, When};
use crate::member::staging::Staging;

const HEADINGS: [&str; 7] =
    ["CLUSTER", "FROM", "TO", "FROM REVISION", "TO REVISION", "SIZE", "RESTORED FROM"];

struct Opened {
    location: Location,
    selection: Selection,
}

impl Opened {
    fn of(LocationCommand { source, state, action }: &LocationCommand) -> Result<Opened, Failure> {
        let executor = Executor::new()?;
        let location =
            Location::open(source, &Access::of_process(state.uses_instance_credentials), executor);
        let identities = state.identity_file.as_deref().map(Identities::read).transpose();
        let target = match &state.when {
            None => Target::Newest,
            Some(When::Revision(revision)) => Target::Revision(*revision),
            Some(When::Index(index)) => Target::Index(*index),
            Some(When::Time(text)) => Target::Time(unix_seconds(text)?),
        };
        let identities = identities?.unwrap_or_default();
        let selection = Selection {
            cluster: state.cluster.clone().map_or(Choice::Only, Choice::Named),
            target,
            identities,
            now: unix_now(),
            drops_history: match action {
                LocationAction::Restore(settings) => settings.mark_compacted,
                LocationAction::Dump(_) => true,
                _ => false,
            },
        };
        Ok(Opened { location: location?, selection })
    }

    fn fetch(&self, progress: &Arc<Progress>) -> Result<Fetched, Failure> {
        let state = fetch(&self.location, &self.selection, shown(progress));
        let state = state.map_err(self.failed())?;
        for error in state.detours() {
            progress.say(&format!(
                "Warning: went around an object, and the state lacks nothing: {error}"
            ));
        }
        Ok(state)
    }

    fn timelines(&self) -> Result<Timelines, Failure> {
        Timelines::read(&self.location).map_err(self.failed())
    }

    /// `--restore-from` takes the heir of a named cluster, and the commands do not. So they say that there is one.
    fn warn_of_heirs(&self, timelines: &Timelines) -> Result<(), Failure> {
        for heir in timelines.heirs(&self.selection.cluster).map_err(self.failed())? {
            let end = heir.end().unwrap_or_default();
            errln!(
                "Warning: cluster {} has replaced the named one, and has backups until {end}",
                heir.id
            );
        }
        Ok(())
    }

    fn failed(&self) -> impl Fn(Error) -> Failure {
        |error| format!("{}: {error}", self.location.url()).into()
    }
}

pub(crate) fn list(command: &LocationCommand, output: SnapshotOutput) -> Result<(), Failure> {
    let opened = Opened::of(command)?;
    let timelines = opened.timelines()?;
    let timelines = match &opened.selection.cluster {
        Choice::Only => timelines.all(),
        named => std::slice::from_ref(timelines.choose(named).map_err(opened.failed())?),
    };
    let spans: Vec<(&Timeline, Span)> = timelines
        .iter()
        .flat_map(|timeline| timeline.spans().into_iter().map(move |span| (timeline, span)))
        .collect();
    let parent = |timeline: &Timeline| {
        timeline.origin().map(|it| format!("{}-{:x}", it.cluster, it.history))
    };
    let row = |(timeline, span): &(&Timeline, Span)| {
        let ends = [span.first.end(), span.end];
        let [from, to] = ends.map(|it| local_time(it.stamp.seconds));
        let size = DecimalBytes(span.bytes()).to_string();
        let [first, last] = ends.map(|it| it.point.revision.to_string());
        vec![
            timeline.id.to_string(),
            from,
            to,
            first,
            last,
            size,
            parent(timeline).unwrap_or_default(),
        ]
    };
    let described = |(timeline, span): &(&Timeline, Span)| {
        let [from, to] = [span.first.end(), span.end]
            .map(|it| json!({"time": local_time(it.stamp.seconds), "revision": it.point.revision}));
        json!({"cluster": timeline.id.to_string(), "from": from, "to": to, "bytes": span.bytes(), "restored_from": parent(timeline)})
    };
    let text = match output {
        SnapshotOutput::Json => {
            format!("{}\n", spans.iter().map(described).collect::<serde_json::Value>())
        }
        _ if spans.is_empty() => return Err(opened.failed()(Error::Empty)),
        SnapshotOutput::Table => table(&HEADINGS, &spans.iter().map(row).collect::<Vec<_>>()),
        SnapshotOutput::Simple | SnapshotOutput::Fields => {
            spans.iter().map(|it| row(it).join(", ") + "\n").collect()
        }
    };
    out!("{text}");
    for error in timelines.iter().filter_map(|timeline| timeline.covering_spans().err()) {
        errln!("Warning: {error}");
    }
    Ok(())
}

pub(crate) fn restore(
    command: &LocationCommand,
    settings: &RestoreArguments,
) -> Result<(), Failure> {
    settings.member.check_bootstrap()?;
    let opened = Opened::of(command)?;
    let staging = Staging::begin(settings)?;
    let cluster_of =
        |timeline, point| restored(settings, &marks(settings, timeline, point)).cluster;
    let timelines = opened.timelines()?;
    // An operator who repeats the flags of an earlier restore wants one more member of that cluster. Without a name the
    // newest backups are chosen, which are by now its own, and they would make a second cluster.
    if command.state.cluster.is_none() {
        let checked = timelines.refuse_second_cluster(opened.selection.target, &cluster_of);
        checked.map_err(opened.failed())?;
    }
    opened.warn_of_heirs(&timelines)?;
    let progress = new_progress();
    let state = opened.fetch(&progress)?;
    let cluster = cluster_of(state.timeline(), state.point());
    // The opposite mistake: the chosen state gives the id of a cluster that exists. That needs its parent by name.
    let joined = timelines.cluster_to_join(&opened.selection.cluster, state.timeline(), cluster);
    let joined = joined.map_err(opened.failed())?;
    if let Some(timeline) = joined {
        progress.say(&format!(
            "Warning: this is one more member of cluster {timeline}; a new cluster needs a new --initial-cluster-token"
        ));
    } else if let Err(error) = check_bump(&state, cluster, settings.bump_revision) {
        match command.state.is_heir {
            true => return Err(error),
            false => progress.say(&format!("Warning: {error}")),
        }
    }
    let chosen = timelines.choose(&opened.selection.cluster).map_err(opened.failed())?;
    let has_backups = |heir| timelines.all().iter().any(|timeline| timeline.id.cluster == heir);
    for heir in chosen.recorded_heirs().filter(|heir| *heir != cluster && !has_backups(*heir)) {
        progress.say(&format!(
            "Warning: cluster {heir} has replaced {}, perhaps with an earlier state, and has no backups here", chosen.id
        ));
    }
    // No member may start without its record. If the rest fails, the record only makes an automatic restore ask.
    if command.state.is_heir {
        let recorded = state.record_heir(&opened.location, cluster, settings.bump_revision);
        recorded.map_err(|error| format!("--as-heir cannot write its record: {error}"))?;
    }
    let marks = marks(settings, state.timeline(), state.point());
    let described =
        install(settings, staging, &state, &marks, Some(state.unix_seconds()), &progress)?;
    progress.finish();
    err!("restored {}\n  backup     {}\n{described}", command.source, describe(&state));
    errln!("  auth       {}", if state.auth().is_enabled() { "enabled" } else { "disabled" });
    errln!(
        "  others     restore them with --backup-cluster {}{}{}",
        state.timeline(),
        target_flag(state.fixed_target().unwrap_or(opened.selection.target)),
        if command.state.is_heir { " --as-heir" } else { "" }
    );
    if !command.state.is_heir && settings.prefixes.is_empty() {
        errln!(
            "  heir       no: if it uploads to this location, later restores need --backup-cluster; see --as-heir"
        );
    }
    Ok(())
}

pub(crate) fn prune(command: &LocationCommand, is_confirmed: bool) -> Result<(), Failure> {
    let opened = Opened::of(command)?;
    let pruning =
        Pruning::of(&opened.timelines()?, &opened.selection.cluster, opened.selection.now)
            .map_err(opened.failed())?;
    let show = |verdict: &str, timeline: &Timeline| {
        let end = timeline.end().unwrap_or_default();
        let time = local_time(end.stamp.seconds);
        let size = DecimalBytes(timeline.bytes());
        outln!(
            "{}: {verdict} (until revision {}, {time}; {size})",
            timeline.id,
            end.point.revision
        );
    };
    show("kept", &pruning.kept);
    pruning.spared.iter().for_each(|timeline| show("kept, since it may still run", timeline));
    if is_confirmed {
        pruning.run(&opened.location).map_err(opened.failed())?;
    }
    let verdict = if is_confirmed { "removed" } else { "to remove" };
    pruning.removed.iter().for_each(|timeline| show(verdict, timeline));
    if pruning.removed.is_empty() {
        outln!("There is no earlier cluster to remove.");
    } else if !is_confirmed {
        outln!(
            "Nothing was removed. To remove them, repeat this with --yes. Their times cannot be restored afterwards."
        );
    }
    Ok(())
}

pub(crate) fn source(command: &LocationCommand) -> Result<Source, Failure> {
    let opened = Opened::of(command)?;
    opened.warn_of_heirs(&opened.timelines()?)?;
    let progress = new_progress();
    let state = opened.fetch(&progress)?;
    progress.say(&format!("reading {}", describe(&state)));
    Ok(Source::Kvorum(Box::new(state)))
}

/// Passes on the chosen state with its description. Without a choice, those are states that together need every object.
pub(crate) fn each_state(
    command: &LocationCommand,
    take: &mut dyn FnMut(String, Source) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let opened = Opened::of(command)?;
    opened.warn_of_heirs(&opened.timelines()?)?;
    let mut take = |state: Fetched| take(describe(&state), Source::Kvorum(Box::new(state)));
    if opened.selection.target != Target::Newest {
        let progress = new_progress();
        let state = opened.fetch(&progress)?;
        progress.finish();
        return take(state);
    }
    let spans =
        || Timelines::read(&opened.location)?.choose(&opened.selection.cluster)?.covering_spans();
    for listed in spans().map_err(opened.failed())? {
        // The uploader has merged and deleted meanwhile.
        let current =
            spans().map_err(opened.failed())?.into_iter().find(|span| span.first == listed.first);
        let Some(span) = current else { continue };
        let progress = new_progress();
        let identities = &opened.selection.identities;
        let state = fetch_span(&opened.location, identities, &span, shown(&progress));
        progress.finish();
        take(state.map_err(opened.failed())?)?;
    }
    Ok(())
}

fn new_progress() -> Arc<Progress> {
    Arc::new(Progress::of_bytes(0))
}

fn shown(progress: &Arc<Progress>) -> kvorum_backup::Progress {
    let progress = progress.clone();
    Arc::new(move |done, all| progress.show(done, all))
}

/// Fails if a bump is too small for its purpose: clients of the replaced cluster have seen higher revisions.
fn check_bump(state: &Fetched, cluster: ClusterId, bump: u64) -> Result<(), Failure> {
    let raised = state.revision().saturating_add_unsigned(bump);
    match state.replaced_revision(cluster) {
        Some(used) if bump > 0 && raised <= used => Err(format!(
            "--bump-revision {bump} gives revision {raised}, but revisions up to {used} may have been used: take --bump-revision {}",
            used.abs_diff(state.revision()).saturating_add(bump)
        ).into()),
        Some(_) | None => Ok(()),
    }
}

fn describe(state: &Fetched) -> String {
    let time = local_time(state.unix_seconds());
    format!("revision {} of cluster {}, {time}", state.revision(), state.timeline())
}

/// Numbers that identify the restored state.
fn marks(settings: &RestoreArguments, timeline: TimelineId, point: Point) -> [u64; 5] {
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
