//! The commands on a backup location.

use std::env::temp_dir;
use std::fs;
use std::path::Path;

use chrono::{Local, TimeZone};
use kvorum_backup::{
    Access, Choice, Executor, Fetched, Identities, Line, Lines, Location, Selection, Span, Target,
    fetch, fetch_span,
};
use kvorum_client::times;
use kvorum_machine::InitialState;
use serde_json::json;

use super::source::unix_seconds;
use super::status::table_of;
use super::{Progress, Source, install};
use crate::config::{LocationCommand, RestoreArguments, SnapshotOutput, When};
use crate::migration::new_cluster::dirs;

const HEADINGS: [&str; 7] =
    ["CLUSTER", "FROM", "TO", "FROM REVISION", "TO REVISION", "SIZE", "RESTORED FROM"];

struct Opened {
    location: Location,
    selection: Selection,
}

impl Opened {
    fn of(LocationCommand { source, state, .. }: &LocationCommand) -> Result<Opened, String> {
        let executor = Executor::new().map_err(|error| error.to_string())?;
        let location =
            Location::open(source, &Access::of_process(state.uses_instance_credentials), executor);
        let identities = state.identity_file.as_deref().map(Identities::read).transpose();
        let target = match &state.when {
            None => Target::Newest,
            Some(When::Revision(revision)) => Target::Revision(*revision),
            Some(When::Time(text)) => Target::Time(unix_seconds(text)?),
        };
        let identities = identities.map_err(|error| error.to_string())?.unwrap_or_default();
        let selection = Selection {
            cluster: state.cluster.clone().map_or(Choice::Only, Choice::Named),
            target,
            identities,
        };
        Ok(Opened { location: location.map_err(|error| error.to_string())?, selection })
    }

    fn fetch(&self, dir: &Path, progress: &Progress) -> Result<Fetched, String> {
        fetch(&self.location, &self.selection, dir, &|done, all| progress.show(done, all))
            .map_err(self.failed())
    }

    fn failed(&self) -> impl Fn(kvorum_backup::Error) -> String {
        |error| format!("{}: {error}", self.location.url())
    }
}

pub(super) fn list(command: &LocationCommand, output: SnapshotOutput) -> Result<(), String> {
    let opened = Opened::of(command)?;
    let lines = Lines::read(&opened.location).map_err(opened.failed())?;
    let lines = match &opened.selection.cluster {
        Choice::Only => lines.all(),
        named => std::slice::from_ref(lines.choose(named).map_err(opened.failed())?),
    };
    let spans: Vec<(&Line, Span)> = lines
        .iter()
        .flat_map(|line| line.spans().into_iter().map(move |span| (line, span)))
        .collect();
    let parent = |line: &Line| line.origin.map(|it| format!("{}-{:x}", it.cluster, it.history));
    let row = |(line, span): &(&Line, Span)| {
        let (first, last) = (&span.first, span.last());
        let [from, to] = [first, last].map(|it| local(it.stamp.seconds));
        let size = indicatif::DecimalBytes(span.bytes()).to_string();
        let revisions = [first, last].map(|it| it.to.revision.to_string());
        [
            &[line.id.to_string(), from, to][..],
            &revisions,
            &[size, parent(line).unwrap_or_default()],
        ]
        .concat()
    };
    let described = |(line, span): &(&Line, Span)| {
        let [from, to] = [&span.first, span.last()]
            .map(|it| json!({"time": local(it.stamp.seconds), "revision": it.to.revision}));
        json!({"cluster": line.id.to_string(), "from": from, "to": to, "bytes": span.bytes(), "restored_from": parent(line)})
    };
    let text = match output {
        SnapshotOutput::Json => {
            format!("{}\n", spans.iter().map(described).collect::<serde_json::Value>())
        }
        _ if spans.is_empty() => return Err(opened.failed()(kvorum_backup::Error::Empty)),
        SnapshotOutput::Table => table_of(&HEADINGS, &spans.iter().map(row).collect::<Vec<_>>()),
        SnapshotOutput::Simple | SnapshotOutput::Fields => {
            spans.iter().map(|it| row(it).join(", ") + "\n").collect()
        }
    };
    out!("{text}");
    lines
        .iter()
        .filter_map(|line| line.covering_spans().err())
        .for_each(|error| errln!("Warning: {error}"));
    Ok(())
}

pub(super) fn restore(
    command: &LocationCommand,
    settings: &RestoreArguments,
) -> Result<(), String> {
    settings.member.check_bootstrap().map_err(|error| error.to_string())?;
    let (opened, (data_dir, _)) = (Opened::of(command)?, dirs(settings)?);
    // The disk of the new member is the one that has space for its data.
    fs::create_dir_all(&data_dir)
        .map_err(|error| format!("cannot create {}: {error}", data_dir.display()))?;
    let progress = Progress::of_bytes(0);
    let state = opened.fetch(&data_dir, &progress)?;
    let (line, index) = (state.line(), state.restored_from().map_or(0, |it| it.index));
    let marks = [
        line.cluster.0,
        line.history,
        index,
        state.revision().cast_unsigned(),
        settings.bump_revision,
    ];
    let described = install(settings, &state, &marks, &progress)?;
    drop(progress);
    err!("restored {}\n  backup     {}\n{described}", command.source, describe(&state));
    errln!("  auth       {}", if state.auth().is_enabled() { "enabled" } else { "disabled" });
    Ok(())
}

pub(super) fn source(command: &LocationCommand) -> Result<Source, String> {
    let state = Opened::of(command)?.fetch(&temp_dir(), &Progress::of_bytes(0))?;
    errln!("reading {}", describe(&state));
    Ok(Source::Kvorum(Box::new(state)))
}

/// Passes on the chosen state with its description. Without a choice, those are states that together need every object.
pub(in crate::cli) fn each_state(
    command: &LocationCommand,
    take: &mut dyn FnMut(String, Source) -> Result<(), String>,
) -> Result<(), String> {
    let opened = Opened::of(command)?;
    let mut take = |state: Fetched| take(describe(&state), Source::Kvorum(Box::new(state)));
    if opened.selection.target != Target::Newest {
        return take(opened.fetch(&temp_dir(), &Progress::of_bytes(0))?);
    }
    let spans =
        || Lines::read(&opened.location)?.choose(&opened.selection.cluster)?.covering_spans();
    for listed in spans().map_err(opened.failed())? {
        // The uploader has merged and deleted meanwhile.
        let current =
            spans().map_err(opened.failed())?.into_iter().find(|span| span.first == listed.first);
        let Some(span) = current else { continue };
        let progress = Progress::of_bytes(0);
        let state =
            fetch_span(&opened.location, &opened.selection, &span, &temp_dir(), &|done, all| {
                progress.show(done, all)
            });
        drop(progress);
        take(state.map_err(opened.failed())?)?;
    }
    Ok(())
}

fn describe(state: &Fetched) -> String {
    format!(
        "revision {} of cluster {}, {}",
        state.revision(),
        state.line(),
        local(state.unix_seconds())
    )
}

fn local(seconds: u64) -> String {
    let time =
        i64::try_from(seconds).ok().and_then(|seconds| Local.timestamp_opt(seconds, 0).single());
    time.as_ref().map(times::format).unwrap_or_default()
}
