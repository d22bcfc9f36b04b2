//! `kvorum snapshot dump`: prints the keys of a backup, as `kvorumctl undo --from` reads them.
//!
//! The first line is `revision N`. Each key follows on a line of its own, in order: key and value in base64, and the lease.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kvorum_catalog::{Marks, check_stretches};
use kvorum_proto::wire::KeyValue;

use super::source::unix_seconds;
use super::{Source, location};
use crate::config::{LocationCommand, When};

/// Number of times that a file is read: for its digest, its checksums, and here.
const READING_COUNT: u64 = 3;

pub(super) fn run(command: &LocationCommand, prefix: &[u8]) -> Result<(), String> {
    let (source, when) = match command.source.contains("://") {
        true => (location::source(command)?, &None),
        false if Path::new(&command.source).is_dir() => {
            return Err("a folder is given as file:///PATH".to_owned());
        }
        false => (
            Source::of_files(&[command.source.clone().into()], false, READING_COUNT)?,
            &command.state.when,
        ),
    };
    let revision = revision_at(&source, when.as_ref())?;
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
            writeln!(
                output,
                "{} {} {}",
                STANDARD.encode(key),
                STANDARD.encode(record.value()),
                record.lease()
            )
        })
    });
    match printed.and_then(|()| output.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(format!("cannot print the keys: {error}"))
        }
        _ => Ok(()),
    }
}

fn revision_at(source: &Source, when: Option<&When>) -> Result<i64, String> {
    let (last, compacted) = source.revisions();
    let revision = match (when, source) {
        (None, _) => last,
        (Some(When::Revision(revision)), _) => *revision,
        (Some(When::Time(text)), Source::Kvorum(state)) => {
            let (seconds, marks) = (unix_seconds(text)?, state.time_marks());
            let known = marks.iter().rposition(|mark| (1..=seconds).contains(&mark.seconds));
            let known = known
                .ok_or("the backup has no revision of that time or before: give a revision")?;
            let revision = marks.get(known + 1).map_or(last, |next| next.revision - 1);
            let history = Marks { marks: &marks, oldest: compacted.max(1), newest: last };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            check_stretches(&history, revision, seconds, now).map_err(|error| error.to_string())?;
            revision
        }
        (Some(When::Time(_)), Source::Etcd(_)) => {
            return Err("a backup of etcd has no times: give a revision".to_owned());
        }
    };
    match (compacted..=last).contains(&revision) {
        true => Ok(revision),
        false => Err(format!(
            "revision {revision} is not in the backup, which has {} to {last}",
            compacted.max(1)
        )),
    }
}
