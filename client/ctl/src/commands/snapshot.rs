//! `snapshot save`: saves a backup of one member's state to a file or to standard output. `snapshot status` and
//! `snapshot restore`, which etcdctl had up to 3.5, are run by `kvorum`.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal, Write, stderr, stdout};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use indicatif::{ProgressBar, ProgressStyle};
use kvorum_client::{Error, Snapshot, SnapshotBase, SnapshotFormat, platform};
use tokio::time::timeout;
use tonic::Code;

use super::{help, output};
use crate::failure::{Failure, INTERRUPTED, Result};
use crate::flags::{self, Flags};
use crate::globals::Globals;
use crate::go::errno;
use crate::paths;
use crate::program::{self, Program};
use crate::session::Session;

/// The file name that stands for standard output.
const STANDARD_OUTPUT: &str = "-";

/// Redraw interval of the progress bar.
const TICK: Duration = Duration::from_millis(100);
const STYLE: &str = "{spinner} {bytes}/{total_bytes} {bar:40} {bytes_per_sec}, {eta} left";

/// The disk gets a backup in chunks of this size. A burst would fill its queue, and members on that disk could not write
/// their logs meanwhile.
const WRITE_BYTES: u64 = 256 << 10;
/// Most bytes of a backup between two syncs, so that a slow disk slows the backup down instead of queueing it.
const SYNC_BYTES: u64 = 8 << 20;

/// The backup that the user has asked for.
enum Requested {
    /// A full backup in kvorum's format from kvorum, and in etcd's format from an etcd.
    ServersFormat,
    /// A full backup in this format and no other.
    Format(SnapshotFormat),
    /// The changes since an earlier backup.
    Increment(SnapshotBase),
}

pub fn command() -> Command {
    // Scripts that call etcdctl hand the file to etcdutl.
    let format = match Program::of_process() {
        Program::Etcdctl => "etcd",
        _ => "kvorum",
    };
    let save = flags::command("save", "Saves a backup of one member's state to a file")
        // A letter that was enough before there was `status`.
        .alias("s")
        .long_about(
            "Stores a backup of one member's state in a file.\n\n\
             The file gets its name once it is complete, verified and synced. Restore it with `kvorum snapshot restore`, \
             or, saved with --format etcd, with `etcdutl snapshot restore`.\n\n\
             With --format, the command fails if another format arrives, for example because a proxy has dropped the header \
             that names it.\n\n\
             With --since FILE, only what has changed since the backup FILE is stored, which is itself a full one or was \
             saved with --since. A restore needs all files up to the full backup, so none of them is replaced.\n\n\
             With - as the name, the backup goes to standard output. It is complete only if the exit code is 0.\n\n\
             Of several endpoints, the first that answers is used.",
        )
        .override_usage("kvorumctl snapshot save [OPTIONS] <filename>")
        .arg(flags::text("format", "format of the backup: kvorum or etcd").default_value(format))
        .arg(flags::text("since", "store only what has changed since this backup (kvorum only)").value_name("FILE"));
    flags::group("snapshot", "Saves, checks and restores backups")
        .subcommand(save)
        .subcommands(of_server())
}

/// The commands that `kvorum` runs. It gets all arguments as they are.
fn of_server() -> [Command; 2] {
    let status = Command::new("status")
        .about("Verifies a backup, and prints its hash, revision, keys and size")
        .long_about(
            "Verifies a backup, and prints its hash, revision, number of keys and size, as `kvorum snapshot status` does.\n\n\
             For an increment, give the files before it too, or keep them in its directory.",
        )
        .override_usage("kvorumctl snapshot status <filename>... [-w simple|json|table|fields]");
    let restore = Command::new("restore")
        .about("Creates the data directory of a member of a new cluster from a backup")
        .long_about(
            "Creates the data directory of one member of a new cluster from a backup, as `kvorum snapshot restore` does.\n\n\
             Run it once for each member, with the name and URLs of that member.",
        )
        .override_usage(
            "kvorumctl snapshot restore <filename>... [--name NAME] [--data-dir DIR] [--wal-dir DIR]\n           \
             [--initial-cluster NAME=URL,...] [--initial-cluster-token TOKEN]\n           \
             [--initial-advertise-peer-urls URL,...] [--skip-hash-check]\n           \
             [--bump-revision N --mark-compacted]",
        );
    let arguments = || flags::arguments().allow_hyphen_values(true).trailing_var_arg(true);
    [status, restore].map(|command| command.arg(arguments()))
}

pub async fn run(matches: &ArgMatches) -> Result {
    match matches.subcommand() {
        Some(("save", matches)) => save(matches).await,
        Some((name, matches)) => run_by_server(name, matches),
        _ => help(&["snapshot"]),
    }
}

fn run_by_server(command: &str, matches: &ArgMatches) -> Result {
    let mut words: Vec<OsString> = vec!["snapshot".into(), command.into()];
    // The format is a flag of every command, so it may stand in front of the arguments.
    let format = Globals::read(matches, std::env::vars_os())?.write_out().to_owned();
    if command == "status" && format != "simple" {
        words.extend(["-w".into(), format.into()]);
    }
    let arguments = matches.arguments();
    // `kvorum` reads the flags. The words before the first one are files.
    for file in arguments.iter().take_while(|word| !word.as_bytes().starts_with(b"-")) {
        let expectation = format!("snapshot {command} needs a backup file");
        paths::check_readable(Path::new(file), &expectation).map_err(Failure::error)?;
    }
    words.extend(arguments);
    let name = match Program::of_process() {
        Program::Kvorumctl => "kvorum",
        _ => "etcdutl",
    };
    program::become_server(name, words)
}

async fn save(matches: &ArgMatches) -> Result {
    let path = PathBuf::from(matches.only_argument("snapshot save expects one argument")?);
    let is_given = matches.value_source("format") != Some(ValueSource::DefaultValue);
    let format = match matches.text("format") {
        // Only this format has increments.
        _ if !is_given && matches.contains_id("since") => SnapshotFormat::Kvorum,
        "kvorum" => SnapshotFormat::Kvorum,
        "etcd" => SnapshotFormat::Etcd,
        other => {
            return Err(Failure::usage(format!("--format must be kvorum or etcd, not {other:?}")));
        }
    };
    check_target(&path).map_err(|error| Failure::new(INTERRUPTED, error))?;
    let since = since(matches, &path, format)?;
    let session = Session::open_without_quorum(matches).await?;
    let requested = match since {
        Some(base) => Requested::Increment(base),
        None if is_given || format == SnapshotFormat::Etcd => Requested::Format(format),
        None => Requested::ServersFormat,
    };
    let saving = save_to(&session, &path, &requested);
    // As with etcdctl, there is no time limit unless the user sets one.
    let version = match session.time_limit {
        Some(limit) => {
            timeout(limit, saving).await.unwrap_or(Err(not_saved(Error::DeadlineExceeded)))
        }
        None => saving.await,
    }?;
    let version = if version.is_empty() { version } else { format!("Server version {version}\n") };
    match is_standard_output(&path) {
        true => err!("Snapshot written to standard output\n{version}"),
        false => write!(output(), "Snapshot saved at {}\n{version}", path.display())?,
    }
    if format == SnapshotFormat::Etcd {
        warn_of_omissions(&session).await;
    }
    Ok(())
}

/// Warns of what etcd's format drops. An etcd has nothing of that to list. Without a quorum only the member's log has the warnings.
async fn warn_of_omissions(session: &Session) {
    let client = session.client.with_timeout(session.client.config().dial_timeout);
    let (quotas, privileges) = tokio::join!(client.quotas(), client.privileges());
    if privileges.is_ok_and(|roles| !roles.is_empty()) {
        errln!(
            "Warning: etcd's format drops the privileges of roles: grant them again after a restore"
        );
    }
    if quotas.is_ok_and(|quotas| !quotas.is_empty()) {
        errln!("Warning: etcd's format has no quotas: save the output of kvorumctl quota list too");
    }
}

fn is_standard_output(path: &Path) -> bool {
    path.as_os_str() == STANDARD_OUTPUT
}

/// Checks that a backup can go to this path, before one is made.
fn check_target(path: &Path) -> Result<(), String> {
    match is_standard_output(path) {
        true if stdout().is_terminal() => {
            Err("snapshot save - writes no backup to a terminal: redirect standard output".into())
        }
        true => Ok(()),
        false => paths::check_replaceable(path, "snapshot save needs the name of a file"),
    }
}

/// Reads the backup that `--since` names, if it is given.
fn since(
    matches: &ArgMatches,
    path: &Path,
    format: SnapshotFormat,
) -> Result<Option<SnapshotBase>> {
    let Some(earlier) = matches.get_one::<String>("since").map(Path::new) else { return Ok(None) };
    if format == SnapshotFormat::Etcd {
        return Err(Failure::usage(
            "--since needs --format kvorum: etcd's format has no increments",
        ));
    }
    let mut file =
        paths::open(earlier, "--since must name an earlier backup").map_err(Failure::usage)?;
    let base = SnapshotBase::read(&mut file).map_err(|error| {
        Failure::usage(format!("cannot save since {}: {error}", earlier.display()))
    })?;
    // It may be FILE itself, or one before it: a restore needs them all.
    if !is_standard_output(path) && is_backup(path) {
        let path = path.display();
        let text = format!(
            "{path} is a backup already, which a restore of this one may need: give another name"
        );
        return Err(Failure::usage(text));
    }
    Ok(Some(base))
}

/// True if there is a whole backup at this path, in kvorum's format.
fn is_backup(path: &Path) -> bool {
    // To open a named pipe would wait for its writer.
    path.is_file() && File::open(path).is_ok_and(|mut file| SnapshotBase::read(&mut file).is_ok())
}

/// Starts a backup, of everything or of what has changed.
async fn open(session: &Session, requested: &Requested) -> Result<Snapshot> {
    let base = match requested {
        Requested::ServersFormat => return session.client.snapshot().await.map_err(not_saved),
        Requested::Format(format) => {
            return session.client.snapshot_in(*format).await.map_err(not_saved);
        }
        Requested::Increment(base) => base,
    };
    session.client.snapshot_since(base).await.map_err(|error| match error {
        Error::Status(status) if status.code() == Code::Unimplemented => Failure::new(
            INTERRUPTED,
            "the server cannot save increments: it is an etcd, or a kvorum that is too old; leave out --since to save a \
             full backup",
        ),
        other => not_saved(other),
    })
}

/// Saves a backup. Returns the storage version that the server reported.
async fn save_to(session: &Session, path: &Path, requested: &Requested) -> Result<String> {
    if is_standard_output(path) {
        let write = |bytes: &[u8]| Ok(stdout().write_all(bytes)?);
        let version = receive(session, requested, write).await?;
        stdout().flush()?;
        return Ok(version);
    }
    let mut part = Part::create(path)?;
    let write = |bytes: &[u8]| part.write(bytes).map_err(|error| failed(&part.path, &error));
    let version = receive(session, requested, write).await?;
    part.keep(path)?;
    Ok(version)
}

/// Passes a backup to `write`, and verifies it. Returns the storage version that the server reported.
async fn receive(
    session: &Session,
    requested: &Requested,
    mut write: impl FnMut(&[u8]) -> Result,
) -> Result<String> {
    let mut snapshot = open(session, requested).await?;
    if session.endpoints.len() > 1 {
        errln!("Saving the state of the member at {}", snapshot.endpoint());
    }
    let bar = progress();
    let mut version = String::new();
    while let Some(chunk) = snapshot.next().await.map_err(not_saved)? {
        write(&chunk.bytes)?;
        bar.inc(chunk.bytes.len() as u64);
        bar.set_length(bar.position() + chunk.remaining_bytes);
        version = chunk.version;
    }
    bar.finish_and_clear();
    print_warnings(&snapshot, requested);
    Ok(version)
}

/// Says what a complete backup may lack.
fn print_warnings(snapshot: &Snapshot, requested: &Requested) {
    let endpoint = snapshot.endpoint();
    if snapshot.may_be_stale() {
        errln!(
            "Warning: {endpoint} cannot confirm that it is up to date, so the backup may lack the latest writes"
        );
    }
    // An etcd sends no revision, and a proxy passes the messages on as they are.
    let is_from_kvorum = snapshot.revision().is_some();
    if matches!(requested, Requested::ServersFormat)
        && is_from_kvorum
        && snapshot.format() == Some(SnapshotFormat::Etcd)
    {
        errln!(
            "Warning: the backup is in etcd's format, which has no quotas, no privileges and no times of changes: a proxy at {endpoint} has \
             dropped the header kvorum-snapshot-format"
        );
    }
}

/// An incomplete file. It is removed when it is dropped, unless `keep` has succeeded.
struct Part {
    file: File,
    path: PathBuf,
    written_bytes: u64,
    is_published: bool,
}

impl Part {
    fn create(path: &Path) -> Result<Part> {
        let mut name = OsString::from(path);
        name.push(".part");
        let path = PathBuf::from(name);
        let mut options = OpenOptions::new();
        // The file contains every key, so only its owner may read it.
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&path).map_err(|error| {
            let path = path.display();
            let why = errno::text(&error);
            Failure::new(INTERRUPTED, format!("could not open {path} (open {path}: {why})"))
        })?;
        Ok(Part { file, path, written_bytes: 0, is_published: false })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        let before = self.written_bytes;
        self.written_bytes += bytes.len() as u64;
        let passed = |step: u64| before / step < self.written_bytes / step;
        if passed(SYNC_BYTES) {
            platform::sync_data(&self.file)?;
        } else if passed(WRITE_BYTES) {
            platform::start_writing(&self.file);
        }
        Ok(())
    }

    /// Renames the file to its final name. File and name are durable on return.
    fn keep(mut self, path: &Path) -> Result {
        let published = platform::sync_all(&self.file)
            .and_then(|()| fs::rename(&self.path, path))
            .and_then(|()| {
                self.is_published = true;
                sync_parent(path)
            });
        published.map_err(|error| {
            let from = self.path.display();
            let to = path.display();
            let why = errno::text(&error);
            let text = format!("could not rename {from} to {to} (rename {from} {to}: {why})");
            Failure::new(INTERRUPTED, text)
        })
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if !self.is_published {
            // A leftover file does no harm: its name shows that it is incomplete.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    platform::sync_all(&File::open(parent.unwrap_or(Path::new(".")))?)
}

fn failed(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    let why = errno::text(error);
    Failure::new(INTERRUPTED, format!("could not write {path} (write {path}: {why})"))
}

fn not_saved(error: Error) -> Failure {
    Failure::new(INTERRUPTED, error.to_string())
}

pub(super) fn progress() -> ProgressBar {
    if !stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(STYLE).expect("the template is one");
    let bar = ProgressBar::new(0).with_style(style);
    bar.enable_steady_tick(TICK);
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with the beginning and the end of a backup, and nothing between them.
    fn backup() -> Vec<u8> {
        let mut bytes = b"kvorumck".to_vec();
        bytes.resize(52, 0);
        bytes.extend([0, 0, 0, 0, 0, 0, 0, 0, 52, 0, 0, 0, 0, 0, 0, 0, 9, 9, 9, 9]);
        bytes.resize(512, 0);
        bytes.extend([5; 32]);
        bytes
    }

    #[test]
    fn an_increment_replaces_no_backup() {
        let dir = std::env::temp_dir().join(format!("kvorumctl-since-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let [sunday, monday, notes] = ["sunday", "monday", "notes"].map(|name| dir.join(name));
        fs::write(&sunday, backup()).unwrap();
        fs::write(&monday, backup()).unwrap();
        fs::write(&notes, "no backup").unwrap();
        let save = |path: &Path| {
            let arguments = ["snapshot", "save", "--since"].map(OsString::from);
            let files = [monday.clone().into_os_string(), path.as_os_str().to_owned()];
            let matches = command().try_get_matches_from(arguments.into_iter().chain(files));
            let (_, matches) = matches.as_ref().unwrap().subcommand().unwrap();
            since(matches, path, SnapshotFormat::Kvorum).map(|base| base.is_some())
        };
        let saved = [&dir.join("tuesday"), &notes, &sunday, &monday].map(|path| save(path));
        fs::remove_dir_all(&dir).unwrap();
        let [new, other, before, base] = saved;
        assert!(new.is_ok_and(|has_base| has_base) && other.is_ok_and(|has_base| has_base));
        for refused in [before, base] {
            let failure = refused.err().unwrap();
            assert!(failure.message().contains("give another name"), "{}", failure.message());
        }
    }
}
