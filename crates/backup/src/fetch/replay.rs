//! Collects the parts after a full backup, and cuts them at a revision.
//!
//! Keys are exact to the revision. Leases, users and quotas are known only at the end of a part. A state within one has the
//! users and quotas from before it, and the leases from before and after it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_catalog::Marks;
use kvorum_machine::quota::Quotas;
use kvorum_machine::{BackupFile, InitialState};
use kvorum_mvcc::{HistoryPacker, RestoreError, TimeMark, changes_in};
use prost::Message;

use crate::changes::Preface;
use crate::error::Error;
use crate::keys::Identities;
use crate::name::{Dated, Object, Point, Stamp, TimelineId};
use crate::part::{Header, Parts, read_frame, write_frame};
use crate::plan::Plan;

/// The TTL of a lease that began and ended within one part, so that nothing of it was saved.
const SHORT_LIVED_TTL: i64 = 5;

/// A full backup, and the verified parts that follow it.
pub(super) struct Replay {
    first: Object,
    full: BackupFile,
    parts: Vec<Part>,
    marks: Vec<TimeMark>,
    /// The blocks of the parts, as frames. Bytes of a part that has failed may follow.
    spool: File,
}

struct Part {
    object: Object,
    header: Header,
    preface: Preface,
    /// The offsets of its blocks in the spool.
    blocks: Range<u64>,
}

/// The state at one revision.
pub(super) struct State {
    pub(super) timeline: TimelineId,
    pub(super) at: Point,
    /// True if it lies within a part, so that it has more than the entries up to its index.
    pub(super) is_cut: bool,
    pub(super) seconds: u64,
    pub(super) compact_revision: i64,
    pub(super) ttls: BTreeMap<i64, i64>,
    pub(super) auth: Arc<AuthState>,
    pub(super) quotas: Quotas,
    pub(super) time_marks: Vec<TimeMark>,
    /// The keys: those of the full backup, of the frames at the beginning of the spool, and of the last blocks.
    pub(super) full: BackupFile,
    pub(super) spool: File,
    pub(super) spool_bytes: u64,
    pub(super) last_blocks: Vec<Bytes>,
}

impl Replay {
    pub(super) fn after(object: &Object, full: BackupFile, spool: File) -> Replay {
        Replay { first: *object, marks: full.time_marks(), full, parts: Vec::new(), spool }
    }

    /// The last state that was read.
    pub(super) fn end(&self) -> Dated {
        self.parts.last().map_or(self.first.end(), |Part { header, object, .. }| Dated {
            point: Point { index: header.index, revision: header.revision },
            stamp: Stamp { seconds: header.seconds, ..object.stamp },
        })
    }

    /// The highest generation that was read. A merged object does not name those of its first parts.
    pub(super) fn generation(&self) -> u64 {
        let whole = self.parts.iter().filter(|part| part.header.index == part.object.to.index);
        whole.map(|part| part.object.generation).fold(self.first.generation, u64::max)
    }

    /// The revision of the full backup.
    pub(super) fn first_revision(&self) -> i64 {
        self.first.to.revision
    }

    /// Forgets the parts that end after an index.
    pub(super) fn cut_after(&mut self, index: u64) {
        self.parts.retain(|part| part.header.index <= index);
    }

    /// True if enough was read. The first parts of a damaged object may be.
    pub(super) fn reaches(&self, plan: &Plan) -> bool {
        let end = self.end().point;
        end.index >= plan.needed_index || plan.revision.is_some_and(|it| end.revision >= it)
    }

    /// The times of all revisions that were read.
    pub(super) fn marks(&self) -> Marks<'_> {
        let oldest = self.full.compact_revision().max(1);
        Marks { marks: &self.marks, oldest, newest: self.end().point.revision }
    }

    /// Adds the parts of an object. After an error, those that were verified stay.
    pub(super) fn read(
        &mut self,
        object: &Object,
        mut parts: Parts<impl Read>,
        identities: &Identities,
    ) -> Result<(), Error> {
        while let Some(header) = parts.next()? {
            if header.index <= self.end().point.index {
                parts.finish()?;
                continue;
            }
            let (part, marks) =
                parts.read_body(&header, identities, |body| self.spool(object, header, body))?;
            // The part may begin before the state that it continues.
            let first = self.end().point.revision + 1;
            let current = marks.iter().rposition(|mark| mark.revision <= first).unwrap_or(0);
            let marks = marks[current..].iter();
            let marks = marks.map(|mark| TimeMark { revision: mark.revision.max(first), ..*mark });
            self.marks.extend(marks.filter(|mark| mark.revision <= header.revision));
            self.parts.push(part);
        }
        Ok(())
    }

    /// The last state at a revision. With a time, it has no lease or user that is known to be later.
    pub(super) fn state_at(self, revision: i64, time: Option<u64>) -> Result<State, Error> {
        let Replay { first, full, parts, mut marks, spool } = self;
        marks.retain(|mark| mark.revision <= revision);
        let mut state = State {
            timeline: first.timeline,
            at: first.to,
            is_cut: false,
            seconds: first.stamp.seconds,
            compact_revision: full.compact_revision(),
            ttls: full.leases().iter().map(|lease| (lease.id.0, lease.ttl)).collect(),
            auth: full.auth(),
            quotas: full.quotas(),
            time_marks: marks,
            full,
            spool,
            spool_bytes: 0,
            last_blocks: Vec::new(),
        };
        let is_whole = |Part { header, .. }: &Part| {
            let is_later = time.is_some_and(|time| header.seconds > time);
            header.revision < revision || (header.revision == revision && !is_later)
        };
        let whole_count = parts.iter().take_while(|part| is_whole(part)).count();
        parts[..whole_count].iter().try_for_each(|part| state.add(part))?;
        if let Some(part) = parts.get(whole_count).filter(|_| state.at.revision < revision) {
            state.add_up_to(part, revision)?;
        }
        assert_eq!(state.at.revision, revision, "the parts reach the revision");
        Ok(state)
    }

    /// Writes the new blocks of a part to the spool.
    fn spool(
        &self,
        object: &Object,
        header: Header,
        body: &mut dyn Read,
    ) -> Result<(Part, Vec<TimeMark>), Error> {
        let mut preface = Preface::decode(read_frame(body)?).map_err(damaged(object))?;
        let end = self.end();
        if header.from_index > end.point.index
            || (header.from_index < end.point.index && !preface.is_whole)
        {
            return Err(Error::Missing { timeline: object.timeline, end });
        }
        let marks = TimeMark::decode_all(&std::mem::take(&mut preface.time_marks));
        let marks = marks.ok_or("its times are malformed").map_err(damaged(object))?;
        let start = self.parts.last().map_or(0, |part| part.blocks.end);
        let mut spool = BufWriter::new(&self.spool);
        spool.seek(SeekFrom::Start(start))?;
        while let Some(block) = Some(read_frame(body)?).filter(|block| !block.is_empty()) {
            let new = within(block, end.point.revision + 1..=header.revision, &mut |_| {});
            new.map_err(damaged(object))?.iter().try_for_each(|it| write_frame(&mut spool, it))?;
        }
        spool.flush()?;
        let blocks = start..spool.stream_position()?;
        Ok((Part { object: *object, header, preface, blocks }, marks))
    }
}

impl State {
    fn add(&mut self, Part { object, header, preface, blocks }: &Part) -> Result<(), Error> {
        if preface.is_whole {
            self.ttls.clear();
        }
        self.ttls.extend(preface.granted.iter().map(|lease| (lease.id, lease.ttl)));
        preface.revoked.iter().for_each(|id| _ = self.ttls.remove(id));
        if let Some(auth) = &preface.auth {
            self.auth = Arc::new(AuthState::decode(auth).map_err(damaged(object))?);
        }
        if let Some(quotas) = &preface.quotas {
            self.quotas = Quotas::decode(quotas).map_err(damaged(object))?;
        }
        self.at = Point { index: header.index, revision: header.revision };
        self.seconds = header.seconds;
        self.compact_revision = preface.compact_revision;
        self.spool_bytes = blocks.end;
        Ok(())
    }

    fn add_up_to(&mut self, part: &Part, revision: i64) -> Result<(), Error> {
        self.ttls.extend(part.preface.granted.iter().map(|lease| (lease.id, lease.ttl)));
        let mut spool = BufReader::new(&self.spool);
        spool.seek(SeekFrom::Start(part.blocks.start))?;
        while self.spool_bytes < part.blocks.end {
            let block = read_frame(&mut spool)?;
            let mut keep_lease = |id| _ = self.ttls.entry(id).or_insert(SHORT_LIVED_TTL);
            let taken = within(block.clone(), 0..=revision, &mut keep_lease);
            let taken = taken.map_err(damaged(&part.object))?;
            if taken != [block] {
                self.last_blocks = taken;
                break;
            }
            self.spool_bytes = spool.stream_position()?;
        }
        self.at.revision = revision;
        self.is_cut = true;
        self.seconds = self.seconds.max(self.time_marks.last().map_or(0, |mark| mark.seconds));
        Ok(())
    }
}

/// The changes of a block at these revisions, as blocks. `see_lease` is told their leases.
fn within(
    block: Bytes,
    revisions: RangeInclusive<i64>,
    see_lease: &mut dyn FnMut(i64),
) -> Result<Vec<Bytes>, RestoreError> {
    let mut changes = changes_in(block.clone())?;
    let count = changes.len();
    changes.retain(|change| revisions.contains(&change.revision.main));
    changes.iter().map(|change| change.record.lease()).filter(|id| *id != 0).for_each(see_lease);
    if changes.len() == count {
        return Ok(vec![block]);
    }
    let mut packer = HistoryPacker::default();
    changes
        .into_iter()
        .try_for_each(|it| packer.push(it.revision, it.is_tombstone, it.record.into_bytes()))?;
    Ok(packer.finish())
}

fn damaged<Cause: ToString>(object: &Object) -> impl Fn(Cause) -> Error {
    |cause| Error::Damaged { name: object.to_string(), what: cause.to_string() }
}
