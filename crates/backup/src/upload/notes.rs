//! Keeps the notes that describe an uploader's folder.

use kvorum_machine::{Pin, RestoredFrom};

use super::source::UploadOptions;
use crate::error::Error;
use crate::line::Line;
use crate::lineage::Lines;
use crate::name::Dated;
use crate::note::Note;

/// Writes the record that version 0.3.0 did not, while the line can still be told from those of later versions.
pub(super) fn record_older_heir(options: &UploadOptions, line: &Line) -> Result<(), Error> {
    if !line.is_of_version_0_3() || line.origin().is_none() {
        return Ok(());
    }
    let lines = Lines::read(&options.location)?;
    let Some(replaced) = lines.predecessor(line) else { return Ok(()) };
    let revision = line.history().first().map_or(0, |first| first.point.revision);
    Note::Heir(replaced.succession(line.id.cluster, revision)).write(&options.location, replaced.id)
}

/// The term of a state, and the id of its leader; 0 if that is unknown.
pub(super) fn leader_of(pin: &Pin) -> (u64, u64) {
    let term = pin.position().term;
    (term, pin.leaderships().last().filter(|it| it.first.term == term).map_or(0, |it| it.id))
}

/// Notes a leader, before any state of its term is uploaded.
pub(super) fn write_leader(
    options: &UploadOptions,
    line: &Line,
    (term, id): (u64, u64),
) -> Result<(), Error> {
    match line.leaders().any(|(noted, _)| noted >= term) {
        true => Ok(()),
        false => Note::Leader { term, id }.write(&options.location, line.id),
    }
}

/// Writes the notes that a line lacks. Returns the first generation that has used the present recipients.
pub(super) fn write_missing(
    options: &UploadOptions,
    line: &Line,
    origin: Option<RestoredFrom>,
    generation: u64,
) -> Result<u64, Error> {
    let leader = leader_of(&options.source.pin()?);
    if leader.0 == generation {
        write_leader(options, line, leader)?;
    }
    let fingerprint = options.recipients.fingerprint();
    let since = match line.recipients() {
        Some((since, known)) if known == fingerprint => since,
        // A later leader has other keys.
        Some((since, _)) if since > generation => return Err(Error::Cancelled),
        Some(_) | None => {
            Note::Recipients { generation, fingerprint }.write(&options.location, line.id)?;
            generation
        }
    };
    let members = Note::Members(options.members_fingerprint);
    if !line.notes().contains(&members) {
        members.write(&options.location, line.id)?;
    }
    if let Some(origin) = origin.filter(|_| line.origin().is_none()) {
        Note::Origin(origin).write(&options.location, line.id)?;
    }
    Ok(since)
}

/// The uptime up to which objects are noted as read back.
pub(super) fn scrubbed(line: &Line) -> Option<u64> {
    let notes = line.notes().iter();
    notes.filter_map(|it| if let Note::Scrubbed(uptime) = it { Some(*uptime) } else { None }).max()
}

/// The notes that say nothing which the others and the objects do not.
pub(super) fn obsolete(line: &Line) -> Vec<Note> {
    let mut seen: Vec<Dated> = line.seen().collect();
    seen.sort_by_key(|it| (it.order(), it.stamp.seconds));
    // The changes after a full backup expire before it does, and then only a note shows how long its state has lasted.
    let ends = line.spans().into_iter().map(|span| span.end.point);
    let points = ends.chain(line.fulls().map(|full| full.to));
    let last_seen = points.filter_map(|point| seen.iter().rfind(|it| it.point == point));
    let needed: Vec<&Dated> = last_seen.chain(seen.last()).collect();
    let recipients = line.recipients();
    let scrubbed = scrubbed(line);
    let last_term = line.leaders().map(|(term, _)| term).max();
    let is_obsolete = |note: &&Note| match **note {
        Note::Seen(dated) => !needed.contains(&&dated),
        Note::Recipients { generation, fingerprint } => {
            Some((generation, fingerprint)) != recipients
        }
        Note::Scrubbed(uptime) => Some(uptime) != scrubbed,
        Note::Damaged(object) => line.damaged().iter().all(|it| !it.is(&object)),
        Note::Leader { term, .. } => Some(term) != last_term,
        Note::Origin(_) | Note::Copy(_) | Note::Heir(_) | Note::Pruned(_) | Note::Members(_) => {
            false
        }
    };
    line.notes().iter().filter(is_obsolete).copied().collect()
}
