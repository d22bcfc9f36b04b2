//! `kvorum snapshot dump`: prints the keys of a backup, as `kvorumctl undo --from` reads them.
//!
//! The first line is `revision N`. Each key follows on a line of its own, in order: key and value in base64, and the lease.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kvorum_catalog::Marks;
use kvorum_client::times;
use kvorum_machine::InitialState;
use kvorum_proto::wire::KeyValue;

use super::new_cluster::{local_time, unix_now};
use super::selection::{LocationFlags, LocationRequest, PointFlags, When, is_url};
use super::source::unix_seconds;
use super::{Source, location};
use crate::cli::argument_error::ArgumentError;
use crate::cli::process::{Failure, exit_code};

/// Number of times that a file is read: for its digest, its checksums, and here.
const READING_COUNT: u64 = 3;

/// Print the keys of a backup, as `kvorumctl undo --from` reads them
#[derive(Args, Debug)]
pub(in crate::cli) struct Dump {
    /// A backup file, or the URL of a location. A file takes a time or a revision too
    #[arg(value_name = "FILE|URL", value_parser = NonEmptyStringValueParser::new())]
    source: String,
    /// Print only the keys with this prefix
    #[arg(long, allow_hyphen_values = true)]
    prefix: Option<String>,
    #[command(flatten)]
    point: PointFlags,
    #[command(flatten)]
    location: LocationFlags,
}

impl Dump {
    pub(super) fn run(&self) -> Result<ExitCode, ArgumentError> {
        let when = self.point.when()?;
        Ok(exit_code(self.dump(when)))
    }

    fn dump(&self, when: Option<When>) -> Result<(), Failure> {
        let prefix = self.prefix.as_deref().unwrap_or_default().as_bytes();
        if is_url(&self.source) {
            let newest = self.location.newest_in(&self.source);
            let source =
                location::source(&LocationRequest { when, drops_history: true, ..newest })?;
            return print_keys(&source, revision_at(&source, None)?, prefix);
        }
        if Path::new(&self.source).is_dir() {
            return Err("a folder is given as file:///PATH".into());
        }
        let source = Source::of_files(&[self.source.clone().into()], false, READING_COUNT)?;
        print_keys(&source, revision_at(&source, when.as_ref())?, prefix)
    }
}

fn print_keys(source: &Source, revision: i64, prefix: &[u8]) -> Result<(), Failure> {
    let mut keys = BTreeMap::new();
    source.each_change(&mut |change| match change.key {
        key if change.revision.main > revision || key.is_empty() || !key.starts_with(prefix) => {}
        key if change.is_tombstone => drop(keys.remove(key)),
        key => drop(keys.insert(key.to_vec(), Bytes::copy_from_slice(change.record))),
    })?;
    let mut output = BufWriter::new(io::stdout().lock());
    let printed = writeln!(output, "revision {revision}").and_then(|()| {
        keys.into_iter().try_for_each(|(key, record)| {
            let record = KeyValue::from_encoded(record).map_err(io::Error::other)?;
            let value = STANDARD.encode(record.value());
            writeln!(output, "{} {value} {}", STANDARD.encode(key), record.lease())
        })
    });
    match printed.and_then(|()| output.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(format!("cannot print the keys: {error}").into())
        }
        _ => Ok(()),
    }
}

fn revision_at(source: &Source, when: Option<&When>) -> Result<i64, Failure> {
    let (last, compacted) = source.revisions();
    let revision = match (when, source) {
        (None, _) => last,
        (Some(When::Revision(revision)), _) => *revision,
        (Some(When::Time(text)), Source::Kvorum(state)) => {
            revision_of_time(&**state, unix_seconds(text)?)?
        }
        (Some(When::Index(_)), _) => {
            return Err("--to-index needs the URL of a location".into());
        }
        (Some(When::Time(_)), Source::Etcd(_)) => {
            return Err("a backup of etcd has no times: give a revision".into());
        }
    };
    match (compacted..=last).contains(&revision) {
        true => Ok(revision),
        false => Err(format!(
            "revision {revision} is not in the backup, which has {} to {last}",
            compacted.max(1)
        )
        .into()),
    }
}

/// A file does not say when it was saved, so it covers no time after its last change.
fn revision_of_time(state: &dyn InitialState, seconds: u64) -> Result<i64, Failure> {
    let marks = state.time_marks();
    let newest = state.revision();
    let history = Marks { marks: &marks, oldest: state.compact_revision().max(1), newest };
    let revision = kvorum_catalog::revision_at(&history, seconds, unix_now());
    let revision = revision.map_err(|error| format!("{error}: give a revision"))?;
    match marks.last().map_or(0, |mark| mark.seconds) {
        last if revision == newest && last < seconds => Err(format!(
            "the cluster may have changed between this backup and that time: its last change is revision {newest}, of {}; \
             give that revision to take it all the same",
            local_time(last)
        ).into()),
        _ => Ok(times::check_revision(revision)?),
    }
}
