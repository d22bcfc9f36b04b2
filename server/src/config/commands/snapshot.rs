//! The arguments of `kvorum snapshot`, as in etcdutl.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::config::error::ConfigError;
use crate::config::flags::arguments::{Asked, read_flags};
use crate::config::flags::settings::Settings;
use crate::config::model::MemberConfig;
use crate::config::model::backup::check_encryption;

pub(super) const USAGE: &str = "\
usage: kvorum snapshot status FILE... [-w simple|json|table|fields]
       kvorum snapshot restore FILE...|URL [--name NAME] [--data-dir DIR] [--wal-dir DIR] [--initial-cluster NAME=URL,...]
                               [--initial-cluster-token TOKEN] [--initial-advertise-peer-urls URL,...]
                               [--skip-hash-check] [--bump-revision N --mark-compacted] [--prefix PREFIX]... [--as-successor]
       kvorum snapshot drill FILE...|URL [--skip-hash-check]
       kvorum snapshot list URL [-w simple|json|table]
       kvorum snapshot set-current URL --backup-cluster ID
       kvorum snapshot prune URL [--yes]
       kvorum snapshot dump FILE|URL [--prefix PREFIX]
       kvorum snapshot salvage DATA_DIR FILE [--wal-dir DIR]

An increment needs the files that it continues: give them too, or keep them in its directory.

A URL is a location of --backup-url. It takes [--to-time TIME | --to-revision N | --to-index N]
[--backup-cluster ID] [--backup-identity FILE] [--backup-instance-credentials]. A dump takes a time or a revision
for a file too.

A restore takes the current timeline of a location, which `list` marks. --as-successor makes the restored cluster current,
and `set-current` makes any timeline current.";
/// The member flags that a restore accepts, with the same meaning.
const MEMBER_FLAGS: [&str; 6] = [
    "name",
    "data-dir",
    "wal-dir",
    "initial-cluster",
    "initial-cluster-token",
    "initial-advertise-peer-urls",
];

/// Subcommand of `kvorum snapshot`.
#[derive(Debug)]
pub(crate) enum SnapshotAction {
    /// Print a summary of a backup. `others` are its further files.
    Status {
        path: PathBuf,
        others: Vec<PathBuf>,
        output: SnapshotOutput,
    },
    Restore(RestoreArguments),
    Drill(DrillSettings),
    Salvage(SalvageSettings),
    Location(Box<LocationCommand>),
}

/// Output format of `kvorum snapshot status`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SnapshotOutput {
    /// One line.
    Simple,
    /// A JSON object.
    Json,
    /// A table for operators.
    Table,
    /// One line for each field.
    Fields,
}

/// Arguments of `kvorum snapshot restore`.
#[derive(Clone, Debug)]
pub(crate) struct RestoreArguments {
    /// The backup file.
    pub(crate) path: PathBuf,
    /// Other files of the same backup, in any order: the full one, or increments.
    pub(crate) others: Vec<PathBuf>,
    /// Name, URLs and directories of the new member.
    pub(crate) member: Box<MemberConfig>,
    /// Skips the check of the backup's digest.
    pub(crate) skip_hash_check: bool,
    /// Amount by which the revision is raised.
    pub(crate) bump_revision: u64,
    /// Marks all history up to the raised revision as compacted.
    pub(crate) mark_compacted: bool,
    /// Only the keys with these prefixes are restored. Empty: all keys.
    pub(crate) prefixes: BTreeSet<String>,
}

/// A command of `kvorum snapshot` on a backup location. [`command::run`](crate::command::run) carries it out.
#[derive(Clone, Debug)]
pub struct LocationCommand {
    /// A URL. For a dump, and for a restore of prefixes, it may be a file.
    pub(crate) source: String,
    pub(crate) state: StateOptions,
    pub(crate) action: LocationAction,
}

#[derive(Clone, Debug)]
pub(crate) enum LocationAction {
    List(SnapshotOutput),
    Restore(RestoreArguments),
    Drill,
    /// Make the named timeline current.
    SetCurrent,
    /// Remove the folders of earlier clusters. Without `is_confirmed`, only show them.
    Prune {
        is_confirmed: bool,
    },
    /// Print the keys with this prefix.
    Dump(Vec<u8>),
}

/// Arguments of `kvorum snapshot drill`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct DrillSettings {
    /// The backup file.
    pub path: PathBuf,
    /// Other files of the same backup, in any order: the full one, or increments.
    pub others: Vec<PathBuf>,
    /// Skips the check of the backup's digest.
    pub skip_hash_check: bool,
}

/// Arguments of `kvorum snapshot salvage`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct SalvageSettings {
    /// The data directory of a stopped member.
    pub data_dir: PathBuf,
    /// The directory of its log, if that is not in the data directory.
    pub wal_dir: Option<PathBuf>,
    /// The backup file to write.
    pub path: PathBuf,
}

pub(super) fn parse(arguments: Vec<String>) -> Result<SnapshotAction, ConfigError> {
    let mut arguments = arguments.into_iter().skip(1);
    let command = arguments.next().ok_or(ConfigError::Usage(USAGE))?;
    let taken = Arguments::of(arguments.collect())?;
    if taken.files.iter().any(String::is_empty) {
        return Err(ConfigError::Usage("a path is empty"));
    }
    if (taken.is_confirmed && command != "prune")
        || (taken.state.is_successor && command != "restore")
    {
        return Err(ConfigError::Usage(USAGE));
    }
    if matches!(&command[..], "list" | "dump" | "prune" | "set-current")
        || taken.files.iter().any(|file| file.contains("://"))
    {
        return location(&command, taken)
            .map(|command| SnapshotAction::Location(Box::new(command)));
    }
    if taken.state != StateOptions::default() {
        return Err(ConfigError::Usage(
            "--to-time, --to-revision, --as-successor and --backup-... need the URL of a location, not a file",
        ));
    }
    match &command[..] {
        "status" => status(taken),
        "restore" => restore(taken).map(SnapshotAction::Restore),
        "drill" => drill(taken).map(SnapshotAction::Drill),
        "salvage" => salvage(taken).map(SnapshotAction::Salvage),
        _ => Err(ConfigError::Usage(USAGE)),
    }
}

fn location(command: &str, mut taken: Arguments) -> Result<LocationCommand, ConfigError> {
    let [source] =
        <[String; 1]>::try_from(taken.files.clone()).map_err(|_| ConfigError::Usage(USAGE))?;
    let state = std::mem::take(&mut taken.state);
    let action = match (command, &taken.rest[..]) {
        ("restore", rest) if state.is_successor && rest.iter().any(|it| it == "--prefix") => {
            return Err(ConfigError::Usage(
                "a cluster with only some prefixes cannot be the successor: leave --as-successor out",
            ));
        }
        ("restore", _) => LocationAction::Restore(restore(taken)?),
        _ if taken.is_for_restore() => return Err(ConfigError::Usage(USAGE)),
        ("list", []) if state.when.is_none() => {
            LocationAction::List(taken.output.unwrap_or(SnapshotOutput::Table))
        }
        ("prune", []) if state.when.is_none() && taken.output.is_none() => {
            LocationAction::Prune { is_confirmed: taken.is_confirmed }
        }
        ("set-current", []) if state.cluster.is_none() => {
            return Err(ConfigError::Usage(
                "set-current needs --backup-cluster with a timeline that `kvorum snapshot list` shows",
            ));
        }
        ("set-current", []) if state.when.is_none() && taken.output.is_none() => {
            LocationAction::SetCurrent
        }
        ("drill", []) => LocationAction::Drill,
        ("dump", []) => LocationAction::Dump(Vec::new()),
        ("dump", [flag, prefix]) if flag == "--prefix" => {
            LocationAction::Dump(prefix.clone().into())
        }
        _ => return Err(ConfigError::Usage(USAGE)),
    };
    Ok(LocationCommand { source, state, action })
}

fn status(taken: Arguments) -> Result<SnapshotAction, ConfigError> {
    let (path, others) = taken.paths()?;
    let output = taken.output;
    let output = output.unwrap_or(SnapshotOutput::Simple);
    match taken.rest.is_empty() && !taken.is_for_restore() {
        true => Ok(SnapshotAction::Status { path, others, output }),
        false => Err(ConfigError::Usage(USAGE)),
    }
}

fn restore(taken: Arguments) -> Result<RestoreArguments, ConfigError> {
    let (path, others) = taken.paths()?;
    // The error has etcdutl's text.
    if taken.bump_revision.is_some() != taken.mark_compacted {
        let missing = if taken.mark_compacted { "bump-revision" } else { "mark-compacted" };
        return Err(ConfigError::MissingTogether { missing });
    }
    let skip_hash_check = taken.skip_hash_check;
    let mark_compacted = taken.mark_compacted;
    let bump_revision = taken.bump_revision.unwrap_or(0);
    // The rest has a value after each flag.
    let (prefixes, flags): (Vec<_>, Vec<_>) =
        taken.rest.chunks(2).partition(|pair| pair[0] == "--prefix");
    let prefixes: BTreeSet<String> = prefixes.iter().map(|pair| pair[1].clone()).collect();
    if prefixes.contains("") {
        return Err(ConfigError::Usage("--prefix is empty: leave it out to restore all keys"));
    }
    let mut settings = Settings::default();
    match read_flags(flags.concat(), &mut settings, |flag| MEMBER_FLAGS.contains(&flag.name))? {
        Asked::Help => return Err(ConfigError::Usage(USAGE)),
        Asked::Nothing => {}
    }
    let member = Box::new(MemberConfig::read_identity(&settings)?);
    Ok(RestoreArguments {
        path,
        others,
        member,
        skip_hash_check,
        bump_revision,
        mark_compacted,
        prefixes,
    })
}

fn drill(taken: Arguments) -> Result<DrillSettings, ConfigError> {
    let (path, others) = taken.paths()?;
    let skip_hash_check = taken.skip_hash_check;
    let is_other = taken.mark_compacted || taken.bump_revision.is_some() || taken.output.is_some();
    match taken.rest.is_empty() && !is_other {
        true => Ok(DrillSettings { path, others, skip_hash_check }),
        false => Err(ConfigError::Usage(USAGE)),
    }
}

fn salvage(taken: Arguments) -> Result<SalvageSettings, ConfigError> {
    let wal_dir = match &taken.rest[..] {
        [] => None,
        [flag, dir] if flag == "--wal-dir" => Some(dir.into()),
        _ => return Err(ConfigError::Usage(USAGE)),
    };
    match &taken.files[..] {
        [data_dir, path] if !taken.is_for_restore() && taken.output.is_none() => {
            Ok(SalvageSettings { data_dir: data_dir.into(), wal_dir, path: path.into() })
        }
        _ => Err(ConfigError::Usage(USAGE)),
    }
}

/// Arguments of the subcommands themselves, removed before the member flags are parsed.
#[derive(Default)]
struct Arguments {
    files: Vec<String>,
    output: Option<SnapshotOutput>,
    skip_hash_check: bool,
    bump_revision: Option<u64>,
    mark_compacted: bool,
    is_confirmed: bool,
    state: StateOptions,
    rest: Vec<String>,
}

impl Arguments {
    fn of(arguments: Vec<String>) -> Result<Arguments, ConfigError> {
        let mut taken = Arguments::default();
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let Some(flag) = argument.strip_prefix('-') else {
                taken.files.push(argument);
                continue;
            };
            let flag = flag.strip_prefix('-').unwrap_or(flag);
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag, None),
            };
            match name {
                "skip-hash-check" => taken.skip_hash_check = is_on(value)?,
                "mark-compacted" => taken.mark_compacted = is_on(value)?,
                "backup-instance-credentials" => {
                    taken.state.uses_instance_credentials = is_on(value)?
                }
                "as-successor" => taken.state.is_successor = is_on(value)?,
                "yes" => taken.is_confirmed = is_on(value)?,
                "wjson" | "wtable" | "wfields" | "wsimple" => {
                    taken.take("w", name[1..].to_owned())?
                }
                "help" | "h" => return Err(ConfigError::Usage(USAGE)),
                _ => {
                    let value = value.or_else(|| arguments.next());
                    let value = value.ok_or_else(|| ConfigError::MissingValue(name.to_owned()))?;
                    taken.take(name, value)?;
                }
            }
        }
        Ok(taken)
    }

    fn take(&mut self, name: &str, value: String) -> Result<(), ConfigError> {
        match name {
            "write-out" | "w" => self.output = Some(output(&value)?),
            "bump-revision" => {
                // Half of the revisions, which are an `i64`, must stay available.
                let number = value.parse().ok().filter(|bump| *bump <= i64::MAX as u64 / 2);
                self.bump_revision = Some(number.ok_or(ConfigError::Usage(USAGE))?);
            }
            // This flag concerns only etcd's storage.
            "initial-memory-map-size" => {}
            _ if self.state.take(name, &value)? => {}
            _ => self.rest.extend([format!("--{name}"), value]),
        }
        Ok(())
    }

    /// One file, and the others.
    fn paths(&self) -> Result<(PathBuf, Vec<PathBuf>), ConfigError> {
        let (path, others) = self.files.split_last().ok_or(ConfigError::Usage(USAGE))?;
        Ok((PathBuf::from(path), others.iter().map(PathBuf::from).collect()))
    }

    fn is_for_restore(&self) -> bool {
        self.skip_hash_check || self.bump_revision.is_some() || self.mark_compacted
    }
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

/// The flags that choose a state, and open it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct StateOptions {
    /// None for the newest.
    pub(crate) when: Option<When>,
    pub(crate) cluster: Option<String>,
    pub(crate) identity_file: Option<PathBuf>,
    pub(crate) uses_instance_credentials: bool,
    /// True if the restored cluster replaces the chosen one.
    pub(crate) is_successor: bool,
}

impl StateOptions {
    /// Takes a flag with a value. False if it is none of these.
    pub(super) fn take(&mut self, name: &str, value: &str) -> Result<bool, ConfigError> {
        match name {
            "to-time" | "to-revision" | "to-index" if self.when.is_some() => {
                return Err(ConfigError::Usage(
                    "give one of --to-time, --to-revision and --to-index, and only once",
                ));
            }
            "to-time" => self.when = Some(When::Time(value.to_owned())),
            "to-revision" => {
                let revision = value.parse().ok().filter(|revision| *revision > 0);
                self.when = Some(When::Revision(
                    revision.ok_or(ConfigError::Usage("--to-revision must be 1 or more"))?,
                ));
            }
            "to-index" => {
                let index =
                    value.parse().map_err(|_| ConfigError::Usage("--to-index takes a number"));
                self.when = Some(When::Index(index?));
            }
            "backup-cluster" => self.cluster = Some(value.to_owned()),
            "backup-identity" if value.is_empty() => {
                return Err(ConfigError::Usage("--backup-identity is empty"));
            }
            "backup-identity" => {
                self.identity_file = check_encryption(true).map(|()| Some(value.into()))?
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn is_on(value: Option<String>) -> Result<bool, ConfigError> {
    match value.as_deref() {
        None | Some("true") => Ok(true),
        Some("false") => Ok(false),
        Some(_) => Err(ConfigError::Usage(USAGE)),
    }
}

fn output(value: &str) -> Result<SnapshotOutput, ConfigError> {
    match value {
        "simple" => Ok(SnapshotOutput::Simple),
        "json" => Ok(SnapshotOutput::Json),
        "table" => Ok(SnapshotOutput::Table),
        "fields" => Ok(SnapshotOutput::Fields),
        _ => Err(ConfigError::Usage(USAGE)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<SnapshotAction, ConfigError> {
        parse(["snapshot"].into_iter().chain(line.split(' ')).map(str::to_owned).collect())
    }

    #[test]
    fn an_empty_path_is_refused_as_such() {
        for line in [
            "restore ",
            "restore  b.db",
            "status ",
            "drill ",
            "dump ",
            "salvage d ",
            "restore file:///b --backup-identity=",
        ] {
            assert!(parsed(line).unwrap_err().to_string().ends_with("is empty"), "{line}");
        }
    }

    #[test]
    fn a_restore_takes_the_flags_of_a_member_and_its_own_in_any_order() {
        let line = "restore --name a b.db --initial-cluster a=http://1.2.3.4:1,b=http://1.2.3.5:1 \
                    --bump-revision 7 --initial-advertise-peer-urls=http://1.2.3.4:1 --mark-compacted \
                    --initial-cluster-token t --skip-hash-check";
        let Ok(SnapshotAction::Restore(settings)) = parsed(line) else { panic!("a restore") };
        assert_eq!(settings.path, PathBuf::from("b.db"));
        assert_eq!(settings.member.name, "a");
        assert_eq!(settings.member.storage.data_dir, PathBuf::from("a.kvorum"));
        assert_eq!(settings.member.bootstrap.initial_cluster_token, "t");
        assert!(settings.member.check_bootstrap().is_ok());
        assert!(settings.skip_hash_check && settings.mark_compacted);
        assert_eq!(settings.bump_revision, 7);
    }

    #[test]
    fn a_drill_takes_a_file_and_nothing_that_changes_what_it_proves() {
        let drill = |line: &str| parse(line.split(' ').map(str::to_owned).collect());
        let Ok(SnapshotAction::Drill(settings)) = drill("snapshot drill b.db --skip-hash-check")
        else {
            panic!("a drill")
        };
        let others = Vec::new();
        assert_eq!(settings, DrillSettings { path: "b.db".into(), others, skip_hash_check: true });
        let Ok(SnapshotAction::Drill(settings)) = drill("snapshot drill a b c") else {
            panic!("a drill")
        };
        assert_eq!((settings.path, settings.others), ("c".into(), vec!["a".into(), "b".into()]));
        for line in ["", " a --name x", " a -w json", " a --bump-revision 1"] {
            let refused = drill(&format!("snapshot drill{line}"));
            assert_eq!(refused.err(), Some(ConfigError::Usage(USAGE)), "{line}");
        }
    }

    #[test]
    fn a_full_backup_is_given_together_with_its_increments() {
        for line in ["status a b c -w json", "restore a b --name m c"] {
            let Ok(
                SnapshotAction::Status { path, others, .. }
                | SnapshotAction::Restore(RestoreArguments { path, others, .. }),
            ) = parsed(line)
            else {
                panic!("{line}")
            };
            assert_eq!((path, others), ("c".into(), vec!["a".into(), "b".into()]));
        }
    }

    #[test]
    fn contradicting_arguments_are_refused() {
        let missing = |missing| Some(ConfigError::MissingTogether { missing });
        assert_eq!(parsed("restore f --bump-revision 7").err(), missing("mark-compacted"));
        assert_eq!(parsed("restore f --mark-compacted").err(), missing("bump-revision"));
        for line in [
            "restore",
            "status",
            "status f --bump-revision 1",
            "status f --name a",
            "status f -w protobuf",
            "restore f --bump-revision -1 --mark-compacted",
            "save f",
            "status s3://b",
            "restore s3://a s3://b",
            "list s3://b --to-revision 1",
            "prune s3://b --to-revision 1",
            "drill s3://b --as-successor",
            "restore s3://b --yes",
        ] {
            assert_eq!(parsed(line).err(), Some(ConfigError::Usage(USAGE)), "{line}");
        }
        let other = parsed("restore f --listen-client-urls http://1.2.3.4:1");
        assert!(matches!(other, Err(ConfigError::UnknownFlag { .. })), "{other:?}");
        let status = parsed("status f -w json");
        let Ok(SnapshotAction::Status { output, .. }) = status else { panic!("{status:?}") };
        assert_eq!(output, SnapshotOutput::Json);
    }
}
