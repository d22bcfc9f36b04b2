//! Reads one state from a location into unnamed temporary files. All of it is verified before any is used.

mod replay;

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_auth::Rules;
use kvorum_disk::RealDisk;
use kvorum_machine::quota::Quotas;
use kvorum_machine::{
    BackupCheck, BackupFile, CheckpointError, InitialBlocks, InitialLease, InitialState,
    RestoredFrom,
};
use kvorum_mvcc::TimeMark;
use kvorum_types::LeaseId;

use self::replay::{Replay, Replayed};
use crate::error::Error;
use crate::keys::Identities;
use crate::line::{Span, Target};
use crate::lineage::{Choice, Lines};
use crate::location::Location;
use crate::name::LineId;
use crate::part::{Parts, read_frame};

/// The number of listings. An uploader may merge or delete an object between a listing and the read.
const ATTEMPTS_MAX: u32 = 3;

/// The state to read.
#[derive(Clone, Default)]
pub struct Selection {
    /// The cluster.
    pub cluster: Choice,
    /// The time or the revision.
    pub target: Target,
    /// The keys for encrypted objects.
    pub identities: Identities,
}

/// A verified state. Its files are gone when it is dropped, also after a crash.
pub struct Fetched {
    url: PathBuf,
    line: LineId,
    full: BackupFile,
    /// The blocks after the full backup, as frames.
    spool: File,
    state: Replayed,
}

/// Reads a state. Its files lie in `dir`. `progress` is told the bytes that have arrived, and those of all objects.
pub fn fetch(
    location: &Location,
    selection: &Selection,
    dir: &Path,
    progress: &dyn Fn(u64, u64),
) -> Result<Fetched, Error> {
    let mut attempts = 1..ATTEMPTS_MAX;
    loop {
        let span = Lines::read(location)
            .and_then(|lines| lines.span_to(&selection.cluster, selection.target));
        match span.and_then(|span| fetch_span(location, selection, &span, dir, progress)) {
            Err(Error::Gone(_) | Error::Missing { .. }) if attempts.next().is_some() => {}
            result => return result,
        }
    }
}

/// Reads the state in one span, as [`fetch`] does.
pub fn fetch_span(
    location: &Location,
    selection: &Selection,
    span: &Span,
    dir: &Path,
    progress: &dyn Fn(u64, u64),
) -> Result<Fetched, Error> {
    let (arrived, total) = (Cell::new(0), span.bytes());
    let count = |bytes| {
        arrived.update(|before| before + bytes);
        progress(arrived.get(), total);
    };
    let file = tempfile::Builder::new().prefix(".kvorum-fetch-").tempfile_in(dir)?;
    let mut parts = Parts::new(&span.first, location.reader(&span.first, &count));
    while let Some(header) = parts.next()? {
        parts.read_body(&header, &selection.identities, |body| {
            let mut output = BufWriter::with_capacity(1 << 20, file.as_file());
            io::copy(body, &mut output)?;
            Ok(output.into_inner().map_err(io::IntoInnerError::into_error)?)
        })?;
    }
    // The digest of the part has covered it.
    let full = BackupFile::verify(&RealDisk::new(), file.path(), BackupCheck::NoDigest);
    let full = full.map_err(|error| Error::Damaged {
        name: span.first.to_string(),
        what: error.to_string(),
    })?;
    drop(file);
    let mut replay =
        Replay::after(&span.first, &full, selection.target, tempfile::tempfile_in(dir)?);
    for object in &span.changes {
        replay.read(
            object,
            Parts::new(object, location.reader(object, &count)),
            &selection.identities,
        )?;
    }
    let (spool, state) = replay.finish()?;
    Ok(Fetched { url: location.url().into(), line: span.first.line, full, spool, state })
}

impl Fetched {
    /// The cluster that had this state.
    pub fn line(&self) -> LineId {
        self.line
    }

    /// The time of the state, in seconds since the Unix epoch.
    pub fn unix_seconds(&self) -> u64 {
        self.state.seconds
    }
}

impl InitialState for Fetched {
    fn path(&self) -> &Path {
        &self.url
    }

    fn revision(&self) -> i64 {
        self.state.at.revision
    }

    fn compact_revision(&self) -> i64 {
        self.state.compact_revision
    }

    fn leases(&self) -> Vec<InitialLease> {
        self.state
            .ttls
            .iter()
            .map(|(id, ttl)| InitialLease { id: LeaseId(*id), ttl: *ttl, remaining: 0 })
            .collect()
    }

    fn auth(&self) -> Arc<Rules> {
        self.state.auth.clone()
    }

    fn quotas(&self) -> Quotas {
        self.state.quotas.clone()
    }

    fn restored_from(&self) -> Option<RestoredFrom> {
        Some(self.line.at(self.state.at.index))
    }

    fn time_marks(&self) -> Vec<TimeMark> {
        self.state.time_marks.clone()
    }

    /// All iterators share one offset in the file, so only the last one may be used.
    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        let failed = |source| CheckpointError::Io { path: self.url.clone(), source };
        let mut spool = BufReader::new(&self.spool);
        spool.rewind().map_err(failed)?;
        let later = std::iter::from_fn(move || match read_frame(&mut spool) {
            Ok(block) => (!block.is_empty()).then_some(Ok(block)),
            Err(error) => Some(Err(failed(error))),
        });
        Ok(Box::new(self.full.blocks()?.chain(later)))
    }
}
