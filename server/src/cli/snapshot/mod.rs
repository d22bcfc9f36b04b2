//! `kvorum snapshot status|list|dump|restore|prune|salvage`: inspects, restores and salvages backups, without a running member.
//!
//! Backups in etcd's format are recognised and taken too. A backup may consist of a full one and increments.
//! `snapshot drill` runs a member, and is in [`drill`](super::drill).

mod dump;
mod etcd_format;
mod files;
#[cfg_attr(not(feature = "backup"), path = "no_location.rs")]
pub(super) mod location;
mod new_cluster;
mod prefixes;
mod progress;
mod restore;
mod salvage;
mod source;
mod status;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub(crate) use files::BackupFiles;
pub(crate) use progress::Progress;
pub(crate) use restore::{install, run as restore};
pub(crate) use salvage::run as salvage;
pub(crate) use source::{Change, Source};
pub(crate) use status::table;

use super::process::raise_descriptor_limit;
use crate::config::{LocationAction, LocationCommand, RestoreArguments, SnapshotOutput};

/// Runs `kvorum snapshot status`. `others` are further files of the same backup.
pub(crate) fn run_status(path: &Path, others: &[PathBuf], output: SnapshotOutput) -> ExitCode {
    run("status", (path, others), || status::run(path, others, output))
}

/// Runs `kvorum snapshot restore`.
pub(crate) fn run_restore(arguments: &RestoreArguments) -> ExitCode {
    run("restore", (&arguments.path, &arguments.others), || restore::run(arguments))
}

/// Runs a command on a location, other than a drill.
pub(crate) fn run_location(command: &LocationCommand) -> ExitCode {
    raise_descriptor_limit();
    exit_code(match &command.action {
        LocationAction::Dump(prefix) => dump::run(command, prefix),
        LocationAction::List(output) => location::list(command, *output),
        LocationAction::Restore(arguments) => location::restore(command, arguments),
        LocationAction::Prune { is_confirmed } => location::prune(command, *is_confirmed),
        LocationAction::Drill => unreachable!("a drill needs a runtime"),
    })
}

/// Runs a subcommand on the files of a backup. Errors go to standard error, in etcdutl's format.
fn run(
    name: &str,
    (path, others): (&Path, &[PathBuf]),
    command: impl FnOnce() -> Result<(), String>,
) -> ExitCode {
    raise_descriptor_limit();
    let checked =
        others.iter().map(PathBuf::as_path).chain([path]).try_for_each(|path| check(name, path));
    exit_code(checked.and_then(|()| command()))
}

fn exit_code(done: Result<(), String>) -> ExitCode {
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            errln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Checks that a path can be that of a backup.
fn check(command: &str, path: &Path) -> Result<(), String> {
    let reason = match fs::metadata(path) {
        Ok(found) if found.is_dir() => "is a directory".to_owned(),
        Ok(_) => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => "does not exist".to_owned(),
        Err(error) => format!("cannot be read: {error}"),
    };
    Err(format!("snapshot {command} needs a backup file, but {} {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_is_no_file_is_named_with_its_reason() {
        let refused =
            |reason: &str| Err(format!("snapshot status needs a backup file, but {reason}"));
        assert_eq!(check("status", Path::new("/")), refused("/ is a directory"));
        assert_eq!(check("status", Path::new("/none")), refused("/none does not exist"));
        assert_eq!(check("status", Path::new("/dev/null")), Ok(()));
    }
}
