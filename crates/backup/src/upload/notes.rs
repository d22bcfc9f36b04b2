//! Keeps the notes that describe an uploader's folder.

use kvorum_machine::{Pin, RestoredFrom};

use super::source::UploadOptions;
use crate::error::Error;
use crate::lineage::Timelines;
use crate::name::Dated;
use crate::note::Note;
use crate::timeline::Timeline;

/// Writes the record that version 0.3.0 did not, while the timeline can still be told from those of later versions.
pub(super) fn record_older_heir(options: &UploadOptions, timeline: &Timeline) -> Result<(), Error> {
    if !timeline.is_of_version_0_3() || timeline.origin().is_none() {
        return Ok(());
    }
    let timelines = Timelines::read(&options.location)?;
    let Some(replaced) = timelines.predecessor(timeline) else { return Ok(()) };
    let revision = timeline.history().first().map_or(0, |first| first.point.revision);
    Note::Heir(replaced.succession(timeline.id.cluster, revision))
        .write(&options.location, replaced.id)
}

/// The term of a state, and the id of its leader; 0 if that is unknown.
pub(super) fn leader_of(pin: &Pin) -> (u64, u64) {
    let term = pin.position().term;
    (term, pin.leaderships().last().filter(|it| it.first.term == term).map_or(0, |it| it.id))
}

/// Notes a leader, before any state of its term is uploaded.
pub(super) fn write_leader(
    options: &UploadOptions,
    timeline: &Timeline,
    (term, id): (u64, u64),
) -> Result<(), Error> {
    match timeline.leaders().any(|(noted, _)| noted >= term) {
        true => Ok(()),
        false => Note::Leader { term, id }.write(&options.location, timeline.id),
    }
}

/// Writes the notes that a timeline lacks. Returns the first generation that has used the present recipients.
pub(super) fn write_missing(
    options: &UploadOptions,
    timeline: &Timeline,
    origin: Option<RestoredFrom>,
    generation: u64,
) -> Result<u64, Error> {
    let leader = leader_of(&options.source.pin()?);
    if leader.0 == generation {
        write_leader(options, timeline, leader)?;
    }
    let fingerprint = options.recipients.fingerprint();
    let since = match timeline.recipients() {
        Some((since, known)) if known == fingerprint => since,
        // A later leader has other keys.
        Some((since, _)) if since > generation => return Err(Error::Cancelled),
        Some(_) | None => {
            Note::Recipients { generation, fingerprint }.write(&options.location, timeline.id)?;
            generation
        }
    };
    let members = Note::Members(options.members_fingerprint);
    if !timeline.notes().contains(&members) {
        members.write(&options.location, timeline.id)?;
    }
    if let Some(origin) = origin.filter(|_| timeline.origin().is_none()) {
        Note::Origin(origin).write(&options.location, timeline.id)?;
    }
    Ok(since)
}

/// The uptime up to which objects are noted as read back.
pub(super) fn scrubbed(timeline: &Timeline) -> Option<u64> {
    let notes = timeline.notes().iter();
    notes.filter_map(|it| if let Note::Scrubbed(uptime) = it { Some(*uptime) } else { None }).max()
}

/// The notes that say nothing which the others and the objects do not.
pub(super) fn obsolete(timeline: &Timeline) -> Vec<Note> {
    let mut seen: Vec<Dated> = timeline.seen().collect();
    seen.sort_by_key(|it| (it.order(), it.stamp.seconds));
    // The changes after a full backup expire before it does, and then only a note shows how long its state has lasted.
    let ends = timeline.spans().into_iter().map(|span| span.end.point);
    let points = ends.chain(timeline.fulls().map(|full| full.to));
    let last_seen = points.filter_map(|point| seen.iter().rfind(|it| it.point == point));
    let needed: Vec<&Dated> = last_seen.chain(seen.last()).collect();
    let recipients = timeline.recipients();
    let scrubbed = scrubbed(timeline);
    let last_term = timeline.leaders().map(|(term, _)| term).max();
    let is_obsolete = |note: &&Note| match **note {
        Note::Seen(dated) => !needed.contains(&&dated),
        Note::Recipients { generation, fingerprint } => {
            Some((generation, fingerprint)) != recipients
        }
        Note::Scrubbed(uptime) => Some(uptime) != scrubbed,
        Note::Damaged(object) => timeline.damaged().iter().all(|it| !it.is(&object)),
        Note::Leader { term, .. } => Some(term) != last_term,
        Note::Origin(_) | Note::Copy(_) | Note::Heir(_) | Note::Pruned(_) | Note::Members(_) => {
            false
        }
    };
    timeline.notes().iter().filter(is_obsolete).copied().collect()
}
