//! Downloads a full backup and the changes after it, and goes around objects that cannot be used.

use std::cell::Cell;
use std::io::{self, BufWriter};
use std::path::Path;

use kvorum_disk::{Disk, OpenMode, RealDisk};
use kvorum_machine::{BackupCheck, BackupFile};

use super::replay::Replay;
use crate::error::Error;
use crate::keys::Identities;
use crate::location::Location;
use crate::name::Object;
use crate::part::Parts;
use crate::plan::Plan;
use crate::timeline::{Span, Timeline};

pub(super) struct Download<'a> {
    location: &'a Location,
    identities: &'a Identities,
    dir: &'a Path,
    progress: &'a dyn Fn(u64, u64),
    arrived_bytes: Cell<u64>,
    total_bytes: u64,
    /// The objects that could not be used, in the order in which they were tried.
    failures: Vec<(Object, Error)>,
}

impl<'a> Download<'a> {
    pub(super) fn new(
        location: &'a Location,
        identities: &'a Identities,
        dir: &'a Path,
        progress: &'a dyn Fn(u64, u64),
    ) -> Download<'a> {
        Download {
            location,
            identities,
            dir,
            progress,
            arrived_bytes: Cell::new(0),
            total_bytes: 0,
            failures: Vec::new(),
        }
    }

    /// Reads every object of a span, and fails with the first error.
    pub(super) fn whole_span(&mut self, span: &Span) -> Result<Replay, Error> {
        self.total_bytes = span.bytes();
        let mut replay = self.full(&span.first)?;
        span.changes.iter().try_for_each(|object| self.changes(&mut replay, object))?;
        Ok(replay)
    }

    /// Reads as far as a plan says, by the first path that works. Otherwise it fails with what has blocked the last one.
    pub(super) fn any_path(&mut self, timeline: &Timeline, plan: &Plan) -> Result<Replay, Error> {
        for full in &plan.fulls {
            let span = timeline.span_from(full);
            let planned = span.changes.iter().take_while(|it| it.from.index < plan.last_index);
            let planned_bytes: u64 = planned.map(|it| it.bytes).sum();
            self.total_bytes = self.arrived_bytes.get() + full.bytes + planned_bytes;
            match self.full(full) {
                Ok(replay) => return self.follow(replay, timeline.clone(), plan),
                // Older objects lead to changes that are encrypted as this one is.
                Err(error @ Error::WrongKey(_)) => return Err(error),
                Err(error) if self.concerns_only(full, &error) => {
                    self.failures.push((*full, error))
                }
                Err(error) => return Err(error),
            }
        }
        Err(self.failures.swap_remove(0).1)
    }

    /// The errors of the objects that were gone around. One that a merge has replaced meanwhile is no fault.
    pub(super) fn into_detours(self) -> Vec<Error> {
        let errors = self.failures.into_iter().map(|(_, error)| error);
        errors.filter(|error| !matches!(error, Error::Gone(_))).collect()
    }

    fn follow(
        &mut self,
        mut replay: Replay,
        mut timeline: Timeline,
        plan: &Plan,
    ) -> Result<Replay, Error> {
        let earlier_count = self.failures.len();
        let mut chain = timeline.chain_after(replay.end().point, replay.generation()).into_iter();
        while let Some(object) = chain.next().filter(|_| replay.end().point.index < plan.last_index)
        {
            let Err(error) = self.changes(&mut replay, &object) else { continue };
            if !self.concerns_only(&object, &error) {
                return Err(error);
            }
            if matches!(error, Error::Gone(_)) {
                timeline = Timeline::read(self.location, timeline.id)?.with_damaged();
            }
            self.failures.push((object, error));
            let failed: Vec<Object> = self.failures.iter().map(|(object, _)| *object).collect();
            chain = timeline
                .changed(&[], &failed)
                .chain_after(replay.end().point, replay.generation())
                .into_iter();
        }
        if replay.reaches(plan) {
            return Ok(replay);
        }
        let end = replay.end();
        Err(match self.failures.drain(earlier_count..).next_back() {
            Some((_, Error::Damaged { name, what })) => {
                Error::Damaged { name, what: format!("{what}; the last state before it is {end}") }
            }
            Some((_, error)) => error,
            None => Error::Missing { timeline: timeline.id, end },
        })
    }

    /// True if other objects may still be read. A media error looks like any failed request, but the location answers.
    fn concerns_only(&self, object: &Object, error: &Error) -> bool {
        match error {
            Error::Request(_) => self.location.store().size(&object.to_string()).is_ok(),
            error => error.concerns_one_object(),
        }
    }

    fn full(&self, object: &Object) -> Result<Replay, Error> {
        // The file loses its name before it gets any content, so that a kill leaves no copy of the data.
        let named = tempfile::Builder::new().prefix(".kvorum-fetch-").tempfile_in(self.dir)?;
        let reader = RealDisk::new().open(named.path(), OpenMode::Read)?;
        let file = named.into_file();
        let count = |bytes| self.count(bytes);
        let mut parts = Parts::new(object, self.location.reader(object, &count));
        while let Some(header) = parts.next()? {
            parts.read_body(&header, self.identities, |body| {
                let mut output = BufWriter::with_capacity(1 << 20, &file);
                io::copy(body, &mut output)?;
                Ok(output.into_inner().map_err(io::IntoInnerError::into_error)?)
            })?;
        }
        // The digest of the part has covered it.
        let full = BackupFile::verify_open(reader, object.file().as_ref(), BackupCheck::NoDigest);
        let damaged = |what| Error::Damaged { name: object.to_string(), what };
        let full = full.map_err(|error| damaged(error.to_string()))?;
        Ok(Replay::after(object, full, tempfile::tempfile_in(self.dir)?))
    }

    fn changes(&self, replay: &mut Replay, object: &Object) -> Result<(), Error> {
        let count = |bytes| self.count(bytes);
        let parts = Parts::new(object, self.location.reader(object, &count));
        replay.read(object, parts, self.identities)
    }

    fn count(&self, bytes: u64) {
        self.arrived_bytes.update(|before| before + bytes);
        (self.progress)(self.arrived_bytes.get(), self.total_bytes.max(self.arrived_bytes.get()));
    }
}
