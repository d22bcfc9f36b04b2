//! The arguments that name a backup, and choose one of its states.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, value_parser};

use crate::cli::argument_error::ArgumentError;
use crate::cli::switch::EtcdSwitch;
use crate::config::check_encryption;

/// The flags that open a location.
#[derive(Args, Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct LocationFlags {
    /// A timeline of the location, as `kvorum snapshot list` shows it; by default the current one
    #[arg(long = "backup-cluster", value_name = "ID")]
    pub(super) timeline: Option<String>,
    /// The file with the secret key of an encrypted location
    #[arg(long = "backup-identity", value_name = "FILE", value_parser = identity_file)]
    pub(super) identity_file: Option<PathBuf>,
    /// Allow the credentials of the cloud instance
    #[arg(long = "backup-instance-credentials", etcd_switch())]
    pub(super) uses_instance_credentials: bool,
}

/// The flags that choose a point in the past. They are lists, so that a repeated flag is refused and does not override the first.
#[derive(Args, Debug)]
pub(super) struct PointFlags {
    /// Take the state at this time, instead of the newest
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to_time: Vec<String>,
    /// Take the state at this revision
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
    to_revision: Vec<i64>,
    /// Take the state at the upload that ends with this log index
    #[arg(long, value_name = "N")]
    to_index: Vec<u64>,
}

/// A backup in files or in a location, and one of its states.
#[derive(Args, Debug)]
pub(super) struct BackupArguments {
    /// The URL of a location, or a backup file. An increment needs the files that it continues: give them too, or keep them
    /// in its directory
    #[arg(required = true, value_name = "FILE|URL", verbatim_doc_comment)]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    sources: Vec<String>,
    #[command(flatten)]
    point: PointFlags,
    #[command(flatten)]
    location: LocationFlags,
}

/// A backup that the arguments have named.
#[derive(Debug)]
pub(super) enum Backup {
    /// The files of one backup, in any order: the full one, and increments. There is at least one.
    Files(Vec<PathBuf>),
    Location(LocationRequest),
}

/// A location, and the state to read from it.
#[derive(Debug)]
pub(crate) struct LocationRequest {
    pub(super) url: String,
    pub(super) flags: LocationFlags,
    /// `None` for the newest state.
    pub(super) when: Option<When>,
    /// True if the command needs only the keys of that state, and not their history.
    pub(super) drops_history: bool,
}

/// A point in the past.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum When {
    /// A time as it was typed.
    Time(String),
    Revision(i64),
    /// A log index at which an upload ends.
    Index(u64),
}

impl PointFlags {
    pub(super) fn when(&self) -> Result<Option<When>, ArgumentError> {
        let times = self.to_time.iter().cloned().map(When::Time);
        let revisions = self.to_revision.iter().copied().map(When::Revision);
        let indexes = self.to_index.iter().copied().map(When::Index);
        let mut points = times.chain(revisions).chain(indexes);
        match (points.next(), points.next()) {
            (when, None) => Ok(when),
            (_, Some(_)) => Err(ArgumentError::Usage(
                "give one of --to-time, --to-revision and --to-index, and only once",
            )),
        }
    }
}

impl BackupArguments {
    pub(super) fn backup(&self) -> Result<Backup, ArgumentError> {
        let when = self.point.when()?;
        match &self.sources[..] {
            [url] if is_url(url) => {
                Ok(Backup::Location(LocationRequest { when, ..self.location.newest_in(url) }))
            }
            sources if sources.iter().any(|source| is_url(source)) => {
                Err(ArgumentError::Usage("give either one URL, or files"))
            }
            _ if when.is_some() || self.location != LocationFlags::default() => {
                Err(ArgumentError::Usage(
                    "--to-... and --backup-... need the URL of a location, not a file",
                ))
            }
            files => Ok(Backup::Files(files.iter().map(PathBuf::from).collect())),
        }
    }
}

impl LocationFlags {
    /// The request for the newest state of a location, with its history.
    pub(super) fn newest_in(&self, url: &str) -> LocationRequest {
        LocationRequest {
            url: url.to_owned(),
            flags: self.clone(),
            when: None,
            drops_history: false,
        }
    }
}

/// True if an argument names a location, and not a file.
pub(super) fn is_url(source: &str) -> bool {
    source.contains("://")
}

fn identity_file(path: &str) -> Result<PathBuf, String> {
    check_encryption(true).map_err(|error| error.to_string())?;
    match path {
        "" => Err("--backup-identity is empty".to_owned()),
        path => Ok(path.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::testing::parse;

    fn backup(line: &str) -> Result<Backup, ArgumentError> {
        parse::<BackupArguments>(line).unwrap().backup()
    }

    #[test]
    fn a_backup_is_several_files_or_one_location() {
        let Ok(Backup::Files(files)) = backup("a b c") else { panic!("files") };
        assert_eq!(files, ["a", "b", "c"].map(PathBuf::from));
        let line = "--backup-cluster 1 s3://b --to-revision 7 --backup-cluster=2";
        let Ok(Backup::Location(request)) = backup(line) else { panic!("a location") };
        assert_eq!(request.when, Some(When::Revision(7)));
        assert_eq!(request.flags.timeline.as_deref(), Some("2"));
    }

    #[test]
    fn contradicting_arguments_are_refused() {
        for (line, expected) in [
            ("s3://a s3://b", "one URL"),
            ("s3://a b", "one URL"),
            ("a --to-revision 1", "not a file"),
            ("a --backup-cluster 1", "not a file"),
            ("s3://a --to-revision 1 --to-index 2", "only once"),
            ("s3://a --to-revision 1 --to-revision 2", "only once"),
        ] {
            let refusal = backup(line).unwrap_err().to_string();
            assert!(refusal.contains(expected), "{line}: {refusal}");
        }
        for line in ["", "s3://a --to-revision 0", "s3://a --backup-identity="] {
            assert!(parse::<BackupArguments>(line).is_err(), "{line}");
        }
    }
}
