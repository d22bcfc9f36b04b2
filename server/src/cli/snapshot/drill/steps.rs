//! The steps of a drill: restore, start, compare.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use http::Request;
use http::header::HOST;
use kvorum_client::http1;
use kvorum_mvcc::HashResult;
use tempfile::TempDir;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::expected::Expected;
use crate::cli::argument_error::ArgumentError;
use crate::cli::process::{Failure, Signals, exit_code, on_runtime};
use crate::cli::snapshot::new_cluster::{RestoreSettings, install};
use crate::cli::snapshot::restore::restore_files;
use crate::cli::snapshot::selection::{Backup, BackupArguments, LocationRequest};
use crate::cli::snapshot::{Progress, Source, location};
use crate::cli::switch::EtcdSwitch;
use crate::config::{InitialCluster, MemberConfig, ServerUrl};
use crate::embed::builder::Builder;
use crate::embed::server::Server;
use crate::storage::staging::Staging;

/// The name of the temporary member.
const NAME: &str = "drill";

/// Time limit until the member leads, and for one read. It is alone, and its data is on its disk already.
const READY_TIME_MAX: Duration = Duration::from_secs(600);
const READ_TIME_MAX: Duration = Duration::from_secs(30);

/// Size limit of the answer to a health check.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Prove that a backup can be restored, with a temporary member
#[derive(Args, Debug)]
pub(in crate::cli) struct Drill {
    /// Accept a file whose digest is missing or wrong
    #[arg(long, etcd_switch())]
    skip_hash_check: bool,
    #[command(flatten)]
    backup: BackupArguments,
}

impl Drill {
    /// Runs the drill until its end, or until a signal.
    pub(in crate::cli::snapshot) fn run(&self) -> Result<ExitCode, ArgumentError> {
        let backup = self.backup.backup()?;
        if self.skip_hash_check && matches!(backup, Backup::Location(_)) {
            return Err(ArgumentError::Usage("--skip-hash-check needs a file, not a location"));
        }
        Ok(on_runtime(async {
            Ok(exit_code(run_until(backup, self.skip_hash_check, Signals::listen()?).await))
        }))
    }
}

async fn run_until(
    backup: Backup,
    skip_hash_check: bool,
    mut signals: Signals,
) -> Result<(), Failure> {
    let dir = TempDir::with_prefix("kvorum-drill-")
        .map_err(|error| format!("cannot make a temporary directory: {error}"))?;
    let path = dir.path().to_owned();
    let drilling = spawn_blocking(move || match backup {
        Backup::Files(files) => drill_files(&files, skip_hash_check, &path),
        Backup::Location(request) => drill_location(&request, &path),
    });
    tokio::select! {
        outcome = drilling => outcome?,
        _ = signals.next() => {
            // The thread that reads the backup cannot be stopped, and must not outlive the directory.
            drop(dir);
            std::process::exit(1);
        }
    }
}

fn drill_files(files: &[PathBuf], skip_hash_check: bool, dir: &Path) -> Result<(), Failure> {
    let last = files.last().expect("a backup has a file");
    drill(&last.display().to_string(), dir, |empty| {
        let expected = Expected::of(files, skip_hash_check, 0)?;
        restore_files(files, &RestoreSettings { skip_hash_check, ..empty }).map(|()| expected)
    })
}

fn drill_location(request: &LocationRequest, dir: &Path) -> Result<(), Failure> {
    location::each_state(request, &mut |name, source| {
        drill(&name, dir, |empty| {
            let expected = Expected::of_source(&source, 0)?;
            let Source::Kvorum(state) = source else {
                unreachable!("a location has kvorum's format")
            };
            let staging = Staging::begin(&empty.member)?;
            install(&empty, staging, &*state, &[], None, &Progress::of_bytes(0)).map(|_| expected)
        })
    })
}

fn passed(name: &str, expected: &Expected, took: Duration) -> String {
    let HashResult { hash, compact_revision, revision } = expected.hash;
    let compacted = match compact_revision {
        ..=0 => "never compacted".to_owned(),
        revision => format!("compacted at {revision}"),
    };
    format!(
        "{name} can be trusted: a member was restored from it, serves, and holds the same\n  \
         revision   {revision}, {compacted}\n  keys       {}\n  changes    {}\n  HashKV     {hash}\n  \
         took       {:.1}s\n",
        expected.key_count,
        expected.change_count,
        took.as_secs_f64(),
    )
}

/// Lets `restore` create a member below `dir`, compares it with the backup, and prints the result.
fn drill(
    name: &str,
    dir: &Path,
    restore: impl FnOnce(RestoreSettings) -> Result<Expected, Failure>,
) -> Result<(), Failure> {
    let started = Instant::now();
    let config = member(dir)?;
    let data_dir = config.storage.data_dir.clone();
    let empty = RestoreSettings {
        member: Box::new(config.clone()),
        skip_hash_check: false,
        bump_revision: 0,
        mark_compacted: false,
        prefixes: Default::default(),
    };
    let proven = restore(empty)
        .and_then(|expected| Handle::current().block_on(prove(config, dir, expected)));
    let expected = proven.map_err(|error| format!("{name} cannot be trusted: {error}"))?;
    out!("{}", passed(name, &expected, started.elapsed()));
    std::fs::remove_dir_all(data_dir)
        .map_err(|error| format!("cannot remove the temporary member: {error}").into())
}

/// Starts the restored member, and compares it with the backup.
async fn prove(config: MemberConfig, dir: &Path, expected: Expected) -> Result<Expected, Failure> {
    let server = Builder::of(config).start().await?;
    let ready = timeout(READY_TIME_MAX, server.ready()).await;
    ready
        .map_err(|_| "the restored member does not get ready".to_owned())?
        .map_err(|error| format!("the restored member has exited: {error}"))?;
    check_health(&socket(dir)).await?;
    let found = hash_of(&server, expected.hash.revision).await?;
    server.stop().await.map_err(|error| format!("the restored member has failed: {error}"))?;
    compare(&expected.hash, &found)?;
    Ok(expected)
}

/// The socket at which the member serves clients.
fn socket(dir: &Path) -> PathBuf {
    dir.join("clients")
}

/// The settings of the temporary member.
fn member(dir: &Path) -> Result<MemberConfig, Failure> {
    let url = |path: &Path| -> Result<ServerUrl, Failure> {
        let url = format!("unix://{}", path.display());
        url.parse::<ServerUrl>().map_err(|error| format!("{url}: {error}").into())
    };
    let peers = vec![url(&dir.join("peers"))?];
    let mut config = MemberConfig { name: NAME.to_owned(), ..MemberConfig::default() };
    config.network.listen_client_urls = vec![url(&socket(dir))?];
    config.network.listen_peer_urls = peers.clone();
    config.network.initial_advertise_peer_urls = peers.clone();
    config.bootstrap.initial_cluster = InitialCluster::of_one(NAME, peers);
    config.storage.data_dir = dir.join("data");
    // The backup may be larger than the default quota, and nobody needs this member after a power loss.
    config.storage.quota_backend_bytes = None;
    config.storage.unsafe_no_fsync = true;
    Ok(config)
}

/// Asks the member for its health as a load balancer does, which includes a linearizable read.
async fn check_health(socket: &Path) -> Result<(), Failure> {
    let asked = async {
        let request = Request::get("/health").header(HOST, "localhost");
        let response =
            http1::send(UnixStream::connect(socket).await?, request, ANSWER_BYTES_MAX).await?;
        Ok::<_, io::Error>(String::from_utf8_lossy(response.body()).into_owned())
    };
    let answer = timeout(READ_TIME_MAX, asked).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
    match answer {
        Ok(answer) if answer.contains(r#""health":"true""#) => Ok(()),
        Ok(answer) => Err(format!("the restored member is not healthy: {answer}").into()),
        Err(error) => Err(format!("the restored member does not answer: {error}").into()),
    }
}

/// The member's HashKV. It is computed here, and not asked for by a call, since a backup may have users.
async fn hash_of(server: &Server, revision: i64) -> Result<HashResult, Failure> {
    let view = server.store().view().kept();
    let hashed = spawn_blocking(move || view.hash(revision)).await;
    hashed?.map_err(|error| format!("the restored member cannot be read: {error}").into())
}

fn compare(expected: &HashResult, found: &HashResult) -> Result<(), Failure> {
    if expected == found {
        return Ok(());
    }
    Err(format!(
        "the member that was restored from it differs from it (expected HashKV {} at \
         revision {}, compacted at {}; found {} at {}, compacted at {})",
        expected.hash,
        expected.revision,
        expected.compact_revision,
        found.hash,
        found.revision,
        found.compact_revision,
    )
    .into())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn a_member_that_differs_in_any_number_fails_the_drill() {
        let expected = HashResult { hash: 7, compact_revision: 3, revision: 9 };
        compare(&expected, &expected).unwrap();
        for found in [
            HashResult { hash: 8, ..expected },
            HashResult { compact_revision: 4, ..expected },
            HashResult { revision: 8, ..expected },
        ] {
            let error = compare(&expected, &found).unwrap_err().to_string();
            assert!(error.contains("differs from it (expected HashKV 7 at"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_member_that_is_not_healthy_fails_the_drill() {
        let dir = tempfile::tempdir().unwrap();
        let path = socket(dir.path());
        assert!(check_health(&path).await.unwrap_err().to_string().contains("does not answer"));
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        for (body, is_healthy) in
            [(r#"{"health":"true"}"#, true), (r#"{"health":"false","reason":"x"}"#, false)]
        {
            let serving = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                // Closing a socket with unread bytes would be an error for the other side.
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut request).await.unwrap();
                }
                stream
                    .write_all(format!("HTTP/1.0 200 OK\r\n\r\n{body}").as_bytes())
                    .await
                    .unwrap();
            };
            let (checked, ()) = tokio::join!(check_health(&path), serving);
            assert_eq!(checked.is_ok(), is_healthy, "{checked:?}");
        }
    }
}
