//! The uploads of one generation.

use std::io::{self, Read, Write};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use kvorum_machine::{Pin, RestoredFrom};
use kvorum_mvcc::Read as _;

use super::{Event, Uploader};
use crate::changes::{Baseline, Changes};
use crate::error::Error;
use crate::line::Line;
use crate::lineage::Lines;
use crate::maintenance::{MERGED_COUNT, Maintenance};
use crate::name::{Kind, LineId, Named, Object, Point, Stamp};
use crate::part;
use crate::retention::DAY_SECONDS;

/// Fewer changes never cause a full backup, however small the last one was.
const CHANGES_BYTES_MIN: u64 = 16 << 20;

/// The number of intervals after which a failed full backup is repeated, while the chain goes on without it.
const FULL_RETRY_INTERVALS: u32 = 12;

/// The number of bytes of a full backup after which the leadership is checked.
const COPY_BYTES: u64 = 1 << 20;

/// The objects from the newest full backup on.
struct Chain {
    full: Object,
    /// The size of the changes since.
    changes_bytes: u64,
    end: Point,
    /// None if the state at the end is not known here, or an upload may have left another object.
    baseline: Option<Baseline>,
}

/// The result of the work beside the changes.
enum Done {
    Full(Object, Baseline),
    /// The listed line, and the end of the chain before the listing.
    Maintenance(Line, Point),
}

pub(super) struct Session<'scope, 'env> {
    uploader: Uploader<'scope>,
    scope: &'scope Scope<'scope, 'env>,
    generation: u64,
    line: LineId,
    origin: Option<RestoredFrom>,
    /// The uptime of the line at a time of the monotonic clock.
    uptime: (u64, Duration),
    /// None until a full backup is complete. Changes without one could not be restored.
    chain: Option<Chain>,
    job: Option<ScopedJoinHandle<'scope, Result<Done, Error>>>,
    /// Times of the monotonic clock before which no job of this kind begins.
    full_from: Duration,
    maintenance_from: Duration,
}

impl<'scope, 'env> Session<'scope, 'env> {
    /// Finds the end of the cluster's line.
    pub(super) fn open(
        uploader: Uploader<'scope>,
        scope: &'scope Scope<'scope, 'env>,
        generation: u64,
    ) -> Result<Self, Error> {
        let Uploader { source, location, .. } = uploader;
        let (history, mut origin) = source.pin().map(|pin| (pin.history(), pin.restored_from()))?;
        let mut line = Lines::read_one(location, LineId { cluster: source.cluster(), history })?;
        let branch_of = |id: LineId| LineId { history: id.history.wrapping_add(1), ..id };
        while let Some(branch) =
            Some(Lines::read_one(location, branch_of(line.id))?).filter(|it| it.newest().is_some())
        {
            (origin, line) = (branch.origin, branch);
        }
        // All that was listed is older than a state that is pinned after this.
        if !source.confirm(generation) {
            return Err(Error::Cancelled);
        }
        let pin = source.pin()?;
        if line.newest().is_some_and(|newest| has_diverged(&pin, newest)) {
            tracing::warn!(
                folder = %line.id,
                "the backups hold changes that this cluster lacks, as after a return to an older copy of its disks: \
                 continuing in a new folder, no action needed"
            );
            origin = Some(line.id.at(0));
            line = Line::new(branch_of(line.id), None, Vec::new());
        }
        let chain = line.newest_span().map(|span| {
            let changes_bytes = span.bytes() - span.first.bytes;
            Chain { full: span.first, changes_bytes, end: span.last().to, baseline: None }
        });
        let uptime =
            (line.objects().iter().map(|it| it.stamp.uptime).max().unwrap_or(0), source.now());
        tracing::info!(url = location.url(), folder = %line.id, generation, "this member uploads the backups now");
        let (line, job, full_from, maintenance_from) =
            (line.id, None, Duration::ZERO, Duration::ZERO);
        Ok(Session {
            uploader,
            scope,
            generation,
            line,
            origin,
            uptime,
            chain,
            job,
            full_from,
            maintenance_from,
        })
    }

    /// Uploads what has changed, and begins the work that is due.
    pub(super) fn step(&mut self) -> Result<(), Error> {
        let collected = self.collect_job();
        self.uploader.report_failure(collected);
        let (source, now) = (self.uploader.source, self.uploader.source.now());
        let pin = source.pin()?;
        // A state of another term would not sort with this generation.
        if pin.position().term != self.generation {
            return Ok(());
        }
        if let Some(broken) =
            self.chain.take_if(|chain| chain.end.revision < pin.view().whole_after())
        {
            source.report(Event::Gap(broken.end.revision));
        }
        let to = Point { index: pin.position().index, revision: pin.view().revision() };
        let (line, stamp, generation) = (self.line, self.stamp(), self.generation);
        let full = Object { line, kind: Kind::Full, from: to, to, stamp, generation, bytes: 0 };
        let Some(chain) = &mut self.chain else {
            if self.job.is_none() {
                source.report(Event::Needs(to.revision));
                self.begin_full(full, pin)?;
            }
            return Ok(());
        };
        source.report(Event::Needs(chain.end.revision));
        let is_maintenance_due = self.job.is_none() && now >= self.maintenance_from;
        let is_full_due = self.job.is_none()
            && !is_maintenance_due
            && now >= self.full_from
            && chain.needs_full(stamp);
        let (changes, baseline) =
            (Changes::of(&pin, chain.end.revision, chain.baseline.as_ref()), Baseline::of(&pin));
        // The pin keeps every segment, and the upload may hang.
        let pin = is_full_due.then_some(pin);
        // A full backup lies at the end of an object.
        if to.index > chain.end.index && (!changes.is_empty || is_full_due) {
            if !self.uploader.location.has(&chain.full)? {
                source.report(Event::Gap(chain.end.revision));
                self.chain = None;
                return Ok(());
            }
            chain.baseline = None;
            let object = Object { kind: Kind::Changes, from: chain.end, ..full };
            chain.changes_bytes += upload(self.uploader, &object, |body| changes.write(body))?;
            (chain.end, chain.baseline) = (to, Some(baseline));
        }
        let end = chain.end;
        source.report(Event::Needs(to.revision));
        source.report(Event::Saved(to.revision));
        match pin {
            Some(pin) => self.begin_full(full, pin),
            None if is_maintenance_due => self.begin_maintenance(end),
            None => Ok(()),
        }
    }

    fn stamp(&self) -> Stamp {
        let (source, (uptime, at)) = (self.uploader.source, self.uptime);
        Stamp {
            seconds: source.unix_seconds(),
            uptime: uptime.saturating_add(source.now().saturating_sub(at).as_secs()),
        }
    }

    fn begin_full(&mut self, object: Object, pin: Pin) -> Result<(), Error> {
        let (uploader, origin, baseline) = (self.uploader, self.origin, Baseline::of(&pin));
        self.full_from = uploader.source.now() + FULL_RETRY_INTERVALS * uploader.interval;
        self.begin(move || {
            let mut backup = uploader.source.backup(pin)?;
            if let Some(origin) = origin {
                uploader
                    .location
                    .writer(&Named::Origin(object.line, origin).to_string(), &|_| {})
                    .finish()?;
            }
            let bytes = upload(uploader, &object, |body| {
                while io::copy(&mut backup.by_ref().take(COPY_BYTES), body)? > 0 {
                    if uploader.source.generation() != Some(object.generation) {
                        return Err(Error::Cancelled.into());
                    }
                }
                Ok(())
            })?;
            tracing::info!(revision = object.to.revision, bytes, "uploaded a full backup");
            uploader.source.report(Event::SavedFull);
            Ok(Done::Full(Object { bytes, ..object }, baseline))
        })
    }

    fn begin_maintenance(&mut self, end: Point) -> Result<(), Error> {
        let (Uploader { source, location, retention, interval, .. }, now) =
            (self.uploader, self.stamp());
        let (line, generation) = (self.line, self.generation);
        self.maintenance_from = source.now() + interval * MERGED_COUNT as u32;
        self.begin(move || {
            let maintenance =
                Maintenance { location, retention, confirm: &|| source.confirm(generation) };
            Ok(Done::Maintenance(maintenance.run(line, now)?, end))
        })
    }

    fn begin(
        &mut self,
        job: impl FnOnce() -> Result<Done, Error> + Send + 'scope,
    ) -> Result<(), Error> {
        let logs = tracing::dispatcher::get_default(Clone::clone);
        let builder = thread::Builder::new().name("kv-backup-job".to_owned());
        self.job = Some(
            builder
                .spawn_scoped(self.scope, move || tracing::dispatcher::with_default(&logs, job))?,
        );
        Ok(())
    }

    fn collect_job(&mut self) -> Result<(), Error> {
        let Some(job) = self.job.take_if(|job| job.is_finished()) else { return Ok(()) };
        match job.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Ok(Done::Full(full, baseline)) => match &mut self.chain {
                Some(chain) => (chain.full, chain.changes_bytes) = (full, 0),
                None => {
                    self.chain = Some(Chain {
                        full,
                        changes_bytes: 0,
                        end: full.to,
                        baseline: Some(baseline),
                    })
                }
            },
            Ok(Done::Maintenance(line, end)) => {
                // Somebody may have deleted objects.
                let reached = line.newest_span().map(|span| span.last().to).unwrap_or_default();
                if reached.index < end.index && self.chain.take().is_some() {
                    self.uploader.source.report(Event::Gap(reached.revision));
                }
            }
            Err(error @ Error::Damaged { .. }) => {
                // The chain may need that object. Once a full backup follows it, the error is only repeated.
                self.chain.take_if(
                    |chain| matches!(&error, Error::Damaged { name, .. } if chain.needs(name)),
                );
                return Err(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Chain {
    /// A full backup that is early costs only space, so either clock may make it due.
    fn needs_full(&self, now: Stamp) -> bool {
        let then = self.full.stamp;
        let is_old = now.seconds.abs_diff(then.seconds).max(now.uptime.saturating_sub(then.uptime))
            >= DAY_SECONDS;
        (is_old && self.changes_bytes > 0)
            || self.changes_bytes >= CHANGES_BYTES_MIN.max(self.full.bytes / 2)
    }

    fn needs(&self, name: &str) -> bool {
        matches!(Named::parse(name, 0), Some(Named::Object(it)) if it.to.index >= self.full.to.index + u64::from(it.kind != Kind::Full))
    }
}

/// True if the cluster has not been through the state at the end of an object.
fn has_diverged(pin: &Pin, object: &Object) -> bool {
    let (view, Object { to, stamp, .. }) = (pin.view(), object);
    to.index > pin.position().index
        || to.revision > view.revision()
        || view.time_of(to.revision).is_some_and(|written| written > stamp.seconds + 1)
}

/// Returns the size of the object.
fn upload(
    uploader: Uploader<'_>,
    object: &Object,
    body: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<u64, Error> {
    let count = |bytes| uploader.source.report(Event::Sent(bytes));
    let mut writer = uploader.location.writer(&object.to_string(), &count);
    part::write(&mut writer, object, uploader.recipients, body)?;
    writer.finish()
}
