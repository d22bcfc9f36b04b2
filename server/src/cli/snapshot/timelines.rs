//! `kvorum snapshot list|set-current|prune`: the commands on the timelines of a location.

use indicatif::DecimalBytes;
use kvorum_backup::{Choice, Current, Error, Pruning, Record, Span, Timeline, Timelines};
use kvorum_types::format_table;
use serde_json::json;

use super::new_cluster::local_time;
use super::opened::Opened;
use super::output::SnapshotOutput;
use super::selection::LocationRequest;
use crate::cli::process::Failure;

const HEADINGS: [&str; 7] =
    ["CLUSTER", "FROM", "TO", "FROM REVISION", "TO REVISION", "SIZE", "RESTORED FROM"];

/// The status of a timeline in the record.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Role {
    Current,
    Ended,
    /// It is missing from the record, or has grown since.
    Ambiguous,
}

impl Role {
    fn of(timeline: &Timeline, timelines: &Timelines, record: Option<&Record>) -> Role {
        match record {
            Some(it) if it.current_timeline(timelines).is_some_and(|it| it.id == timeline.id) => {
                Role::Current
            }
            Some(record) if record.has_ended(timeline) => Role::Ended,
            Some(_) | None => Role::Ambiguous,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Role::Current => "current",
            Role::Ended => "ended",
            Role::Ambiguous => "ambiguous",
        }
    }
}

pub(crate) fn list(request: &LocationRequest, output: SnapshotOutput) -> Result<(), Failure> {
    let opened = Opened::of(request)?;
    let timelines = opened.timelines()?;
    let record = timelines.record().ok();
    let listed = match &opened.selection.timeline {
        Choice::Named(name) => {
            std::slice::from_ref(timelines.named(name).map_err(opened.failed())?)
        }
        _ => timelines.all(),
    };
    let spans: Vec<(&Timeline, Span)> = listed
        .iter()
        .flat_map(|timeline| timeline.spans().into_iter().map(move |span| (timeline, span)))
        .collect();
    let parent = |timeline: &Timeline| timeline.parent().map(|id| id.to_string());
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
        json!({
            "cluster": timeline.id.to_string(),
            "from": from,
            "to": to,
            "bytes": span.bytes(),
            "restored_from": parent(timeline),
            "timeline": Role::of(timeline, &timelines, record.as_ref()).name(),
        })
    };
    let text = match output {
        SnapshotOutput::Json => {
            format!("{}\n", spans.iter().map(described).collect::<serde_json::Value>())
        }
        _ if spans.is_empty() => return Err(opened.failed()(Error::Empty)),
        SnapshotOutput::Table => {
            let rows: Vec<_> = spans.iter().map(row).collect();
            format_table(&HEADINGS, &rows) + &tree(&timelines, record.as_ref())
        }
        SnapshotOutput::Simple | SnapshotOutput::Fields => {
            spans.iter().map(|it| row(it).join(", ") + "\n").collect()
        }
    };
    out!("{text}");
    let corruption = listed.iter().filter_map(|timeline| timeline.covering_spans().err());
    let ambiguity =
        timelines.choose(&Choice::Current).err().filter(|it| !matches!(it, Error::Empty));
    corruption.chain(ambiguity).for_each(|error| errln!("Warning: {error}"));
    Ok(())
}

/// A line for each timeline, below its parent.
fn tree(timelines: &Timelines, record: Option<&Record>) -> String {
    let has_parent = |it: &Timeline| {
        // Two timelines that name each other as their parent would otherwise be left out.
        it.parent()
            .is_some_and(|id| timelines.get(id).is_some() && !timelines.descends_from(id, it.id))
    };
    let roots = timelines.all().iter().rev().filter(|it| !has_parent(it));
    let mut stack: Vec<(&Timeline, usize)> = roots.map(|root| (root, 0)).collect();
    let mut text = "Timelines:\n".to_owned();
    while let Some((timeline, depth)) = stack.pop() {
        let branch = depth.checked_sub(1).map(|it| "   ".repeat(it) + "`- ").unwrap_or_default();
        let end = match (&timeline.listing_error, timeline.end()) {
            (Some(error), _) => format!("cannot be listed: {error}"),
            (None, Some(end)) => {
                format!("until revision {}, {}", end.point.revision, local_time(end.stamp.seconds))
            }
            (None, None) => "no full backup yet".to_owned(),
        };
        let role = Role::of(timeline, timelines, record);
        let mark = if role == Role::Current { '*' } else { ' ' };
        text += &format!("{mark} {branch}{}  {}, {end}\n", timeline.id, role.name());
        let is_child = |it: &&Timeline| has_parent(it) && it.parent() == Some(timeline.id);
        stack.extend(timelines.all().iter().rev().filter(is_child).map(|it| (it, depth + 1)));
    }
    if let Some(record) = record.filter(|it| it.current_timeline(timelines).is_none()) {
        text += &format!("* {}  current, no backups\n", record.current);
    }
    text
}

/// Makes the timeline of `--backup-cluster` current, and records all others as ended.
pub(crate) fn set_current(request: &LocationRequest) -> Result<(), Failure> {
    let opened = Opened::of(request)?;
    let timelines = opened.timelines()?;
    let timeline = timelines.choose(&opened.selection.timeline).map_err(opened.failed())?.timeline;
    let Some(span) = timeline.newest_span() else {
        return Err(format!(
            "timeline {} has no full backup yet: repeat this once it has one",
            timeline.id
        )
        .into());
    };
    let previous = timelines.record().ok();
    let record = timelines.record_for(Current::of(timeline.id), Some(timeline.id));
    timelines.replace_record(&opened.location, &record).map_err(opened.failed())?;
    let time = local_time(span.end.stamp.seconds);
    outln!("{}: current (until revision {}, {time})", timeline.id, span.end.point.revision);
    let has_ended_now = |it: &&Timeline| {
        it.id != timeline.id
            && record.has_ended(it)
            && !previous.as_ref().is_some_and(|was| was.has_ended(it))
    };
    for other in timelines.all().iter().filter(has_ended_now) {
        outln!(
            "{}: ended; if its cluster still uploads, the location becomes ambiguous again",
            other.id
        );
    }
    Ok(())
}

pub(crate) fn prune(request: &LocationRequest, is_confirmed: bool) -> Result<(), Failure> {
    let opened = Opened::of(request)?;
    let timelines = opened.timelines()?;
    let pruning = Pruning::of(&timelines, &opened.selection.timeline, opened.selection.now)
        .map_err(opened.failed())?;
    let show = |action: &str, timeline: &Timeline| {
        let end = timeline.end().unwrap_or_default();
        let time = local_time(end.stamp.seconds);
        let size = DecimalBytes(timeline.bytes());
        outln!("{}: {action} (until revision {}, {time}; {size})", timeline.id, end.point.revision);
    };
    show("kept", pruning.retained);
    pruning.spared.iter().for_each(|timeline| show("kept, since it may still run", timeline));
    if is_confirmed {
        pruning.run(&opened.location).map_err(opened.failed())?;
    }
    let action = if is_confirmed { "removed" } else { "to remove" };
    pruning.removed.iter().for_each(|timeline| show(action, timeline));
    if pruning.removed.is_empty() {
        outln!("There is no earlier cluster to remove.");
    } else if !is_confirmed {
        outln!(
            "Nothing was removed. To remove them, repeat this with --yes. Their times cannot be restored afterwards."
        );
    }
    Ok(())
}
