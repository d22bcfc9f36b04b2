//! Applies the parts after a full backup, up to a target.
//!
//! Keys are exact to the revision. Leases, users and quotas are known only at the end of a part. A state within one has the
//! users and quotas from before it, and the leases from before and after it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Read};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::Rules;
use kvorum_machine::quota::Quotas;
use kvorum_machine::{BackupFile, InitialState};
use kvorum_mvcc::{HistoryPacker, RestoreError, TimeMark, changes_in};
use prost::Message;

use crate::changes::Preface;
use crate::error::Error;
use crate::keys::Identities;
use crate::line::Target;
use crate::name::{Object, Point};
use crate::part::{Header, Parts, read_frame, write_frame};

/// The TTL of a lease that began and ended within one part, so that nothing of it was saved.
const SHORT_LIVED_TTL: i64 = 5;

/// All of a state but its keys.
pub(super) struct Replayed {
    pub(super) at: Point,
    pub(super) seconds: u64,
    pub(super) compact_revision: i64,
    pub(super) ttls: BTreeMap<i64, i64>,
    pub(super) auth: Arc<Rules>,
    pub(super) quotas: Quotas,
    pub(super) time_marks: Vec<TimeMark>,
}

pub(super) struct Replay {
    state: Replayed,
    target: Target,
    is_done: bool,
    spool: BufWriter<File>,
}

impl Replay {
    pub(super) fn after(object: &Object, full: &BackupFile, target: Target, spool: File) -> Replay {
        let state = Replayed {
            at: Point { index: object.to.index, revision: full.revision() },
            seconds: object.stamp.seconds,
            compact_revision: full.compact_revision(),
            ttls: full.leases().iter().map(|lease| (lease.id.0, lease.ttl)).collect(),
            auth: full.auth(),
            quotas: full.quotas(),
            time_marks: full.time_marks(),
        };
        Replay { state, target, is_done: false, spool: BufWriter::new(spool) }
    }

    pub(super) fn read(
        &mut self,
        object: &Object,
        mut parts: Parts<impl Read>,
        identities: &Identities,
    ) -> Result<(), Error> {
        while let Some(header) = parts.next()? {
            if self.is_done || header.index <= self.state.at.index {
                parts.finish()?;
            } else {
                parts.read_body(&header, identities, |body| self.apply(object, &header, body))?;
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<(File, Replayed)> {
        write_frame(&mut self.spool, &[])?;
        Ok((self.spool.into_inner().map_err(io::IntoInnerError::into_error)?, self.state))
    }

    fn apply(
        &mut self,
        object: &Object,
        header: &Header,
        body: &mut dyn Read,
    ) -> Result<(), Error> {
        let damaged = |what: &dyn std::fmt::Display| Error::Damaged {
            name: object.to_string(),
            what: what.to_string(),
        };
        let preface = Preface::decode(read_frame(body)?).map_err(|error| damaged(&error))?;
        let Point { index, revision } = self.state.at;
        if header.from_index > index || (header.from_index < index && !preface.is_whole) {
            return Err(Error::Missing { line: object.line.to_string(), index, revision });
        }
        let marks = TimeMark::decode_all(&preface.time_marks)
            .ok_or_else(|| damaged(&"its times are malformed"))?;
        let cut = self.cut(header, &marks);
        let last = cut.unwrap_or(header.revision).max(revision);
        if cut.is_none() && preface.is_whole {
            self.state.ttls.clear();
        }
        self.state.ttls.extend(preface.granted.iter().map(|lease| (lease.id, lease.ttl)));
        while let Some(block) = Some(read_frame(body)?).filter(|block| !block.is_empty()) {
            for block in self.within(block, last, cut.is_some()).map_err(|error| damaged(&error))? {
                write_frame(&mut self.spool, &block)?;
            }
        }
        let state = &mut self.state;
        let marks = marks
            .into_iter()
            .map(|mark| TimeMark { revision: mark.revision.max(revision + 1), ..mark });
        state.time_marks.extend(marks.filter(|mark| mark.revision <= last));
        state.at.revision = last;
        self.is_done = cut.is_some();
        if cut.is_some() {
            state.seconds =
                state.seconds.max(state.time_marks.last().map_or(0, |mark| mark.seconds));
            return Ok(());
        }
        preface.revoked.iter().for_each(|id| _ = state.ttls.remove(id));
        if let Some(auth) = preface.auth {
            state.auth = Arc::new(Rules::decode(&auth).map_err(|error| damaged(&error))?);
        }
        if let Some(quotas) = preface.quotas {
            state.quotas = Quotas::decode(&quotas).map_err(|error| damaged(&error))?;
        }
        (state.at.index, state.seconds, state.compact_revision) =
            (header.index, header.seconds, preface.compact_revision);
        Ok(())
    }

    /// The last revision to take of a part that ends after the target. One without a time counts as later.
    fn cut(&self, header: &Header, marks: &[TimeMark]) -> Option<i64> {
        match self.target {
            Target::Revision(revision) if header.revision > revision => Some(revision),
            Target::Time(seconds) if header.seconds > seconds => {
                let later = marks.iter().find(|mark| !(1..=seconds).contains(&mark.seconds));
                Some(later.map_or(header.revision, |mark| mark.revision - 1))
            }
            Target::Newest | Target::Revision(_) | Target::Time(_) => None,
        }
    }

    /// The changes of a block after the state and up to `last`, as blocks.
    fn within(
        &mut self,
        block: Bytes,
        last: i64,
        is_cut: bool,
    ) -> Result<Vec<Bytes>, RestoreError> {
        let mut changes = changes_in(block.clone())?;
        let (count, wanted) = (changes.len(), self.state.at.revision + 1..=last);
        changes.retain(|change| wanted.contains(&change.revision.main));
        for lease in
            changes.iter().map(|change| change.record.lease()).filter(|lease| is_cut && *lease != 0)
        {
            self.state.ttls.entry(lease).or_insert(SHORT_LIVED_TTL);
        }
        if changes.len() == count {
            return Ok(vec![block]);
        }
        let mut packer = HistoryPacker::default();
        changes
            .into_iter()
            .try_for_each(|it| packer.push(it.revision, it.is_tombstone, it.record.into_bytes()))?;
        Ok(packer.finish())
    }
}
