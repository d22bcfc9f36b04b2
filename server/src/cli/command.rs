//! Entry point of the executable `kvorum`: `kvorum [flags]`, `kvorum dev`, `kvorum wal`, `kvorum snapshot`,
//! `kvorum inspect`, `kvorum forget`, `kvorum witness`, `kvorum location`, `kvorum migrate`, `kvorum replace-etcd`.
//!
//! | exit code | after |
//! |---|---|
//! | 0 | SIGTERM or SIGINT; a printed text such as `--help`; as in etcd, a member without autopilot that was removed |
//! | 1 | a member that did not start or that stopped because of an error; a corrupt log |
//! | 2 | an invalid command line |

use std::ffi::OsString;
use std::future::pending;
use std::pin::pin;
use std::process::ExitCode;

use futures_util::FutureExt;
use kvorum_client::secrets;
use kvorum_consensus::FatalError::Hung;
use kvorum_heap::Heap;
use kvorum_policy::membership::scale_down::LEAVE_TIME_MAX;
use tokio::runtime;
use tokio::time::timeout;
use tracing::{info, warn};

use super::drill::Subject;
use super::obstacles::{explain, refuse_private_tmp};
use super::process::{
    Failure, Signals, catch_if_init, exit, exit_code, failed, raise_descriptor_limit, removed,
};
use super::snapshot::{dump, location, restore, salvage, status};
use super::{dev, drill, inspect, systemd, wal};
use crate::config::{
    Action, Diagnostics, FollowArguments, LocationAction, LogConfig, LogFormat, MemberConfig,
    RequestError, SnapshotAction, SourceSettings, parse_action, similar_command, version,
};
use crate::embed::builder::Builder;
use crate::embed::server::Server;
use crate::limits::memory;
use crate::member::core_thread::STOP_TIME_MAX;
use crate::member::error::FatalError;
use crate::migration::live::MigrateError;
use crate::migration::relay::Relay;
use crate::migration::{live, replace_etcd};
use crate::telemetry::logging;

/// Runs the executable with these arguments (without its name) and this environment. Secrets among the arguments of the process
/// are overwritten, so that the process list does not show them.
pub fn run(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> ExitCode {
    run_collected(arguments.into_iter().collect(), environment.into_iter().collect())
}

/// It is not generic, so the commands are compiled with this crate, and not with each caller.
fn run_collected(arguments: Vec<OsString>, environment: Vec<(OsString, OsString)>) -> ExitCode {
    let action = match parse_action(arguments.clone(), environment.clone()) {
        Ok(action) => action,
        Err(error) => return refuse_arguments(&arguments, &error),
    };
    // A member may execute itself again with its arguments, so `run_member` hides them after that.
    let is_member = matches!(action, Action::Serve(..) | Action::Follow(..));
    if !is_member {
        secrets::hide_in_process_list();
    }
    if !is_member
        && !matches!(action, Action::Dev(_))
        && let Err(error) = catch_if_init()
    {
        return failed(error);
    }
    match action {
        Action::Print(text) => {
            out!("{text}");
            ExitCode::SUCCESS
        }
        Action::Inspect(settings) => exit_code(inspect::inspect(&settings)),
        Action::Forget(settings) => {
            on_runtime(async { Ok(exit_code(inspect::forget(&settings).await)) })
        }
        #[cfg(feature = "backup")]
        Action::Witness(command) => exit_code(super::witness::run(&command)),
        #[cfg(not(feature = "backup"))]
        Action::Witness(_) => {
            exit_code(Err("kvorum-server is built without the feature `backup`".into()))
        }
        Action::Wal(command) => wal::run(&command),
        Action::Snapshot(action) => run_snapshot(action),
        Action::Convert(arguments) => exit_code(crate::migration::offline::run(&arguments)),
        Action::Follower(request) => live::ask(&request),
        Action::MigrateBack(settings) => on_runtime(live::migrate_back(&settings).map(Ok)),
        Action::ReplaceEtcd(settings) => {
            on_runtime(async { Ok(exit_code(replace_etcd::run(&settings).await)) })
        }
        Action::Dev(arguments) => {
            let log = LogConfig { names_threads: true, ..LogConfig::of(arguments.log) };
            if let Err(error) = logging::start(&log) {
                return failed(error);
            }
            on_runtime(dev::run(arguments))
        }
        Action::DevControl(command) => exit_code(dev::send(&command)),
        Action::Serve(config, diagnostics) => {
            run_member(&config, diagnostics, &environment, serve(&config))
        }
        Action::Follow(arguments, diagnostics) => {
            run_member(&arguments.member, diagnostics, &environment, serve_after(&arguments))
        }
    }
}

/// Reports an invalid command line, with a suggestion if its first word looks like a mistyped subcommand.
fn refuse_arguments(arguments: &[OsString], error: &RequestError) -> ExitCode {
    errln!("kvorum: {error}");
    let first_word = arguments.first().and_then(|word| word.to_str());
    if let Some(command) =
        first_word.filter(|word| !word.starts_with('-')).and_then(similar_command)
    {
        errln!("Did you mean `{command}`?");
    }
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1))
}

fn run_snapshot(action: SnapshotAction) -> ExitCode {
    raise_descriptor_limit();
    exit_code(match action {
        SnapshotAction::Status { path, others, output } => status::run(&path, &others, output),
        SnapshotAction::Restore(arguments) => restore::run(&arguments),
        SnapshotAction::Salvage(settings) => salvage::run(&settings),
        SnapshotAction::Drill(settings) => return on_runtime(drill::run(Subject::Files(settings))),
        SnapshotAction::Location(command) => match &command.action {
            LocationAction::Dump(prefix) => dump::run(&command, prefix),
            LocationAction::List(output) => location::list(&command, *output),
            LocationAction::Restore(arguments) => location::restore(&command, arguments),
            LocationAction::SetCurrent => location::set_current(&command),
            LocationAction::Prune { is_confirmed } => location::prune(&command, *is_confirmed),
            LocationAction::Drill => return on_runtime(drill::run(Subject::Location(command))),
        },
    })
}

/// Sets up the process for a member, and runs it.
fn run_member(
    config: &MemberConfig,
    Diagnostics { notes, warnings, sets_log_format, .. }: Diagnostics,
    environment: &[(OsString, OsString)],
    member: impl Future<Output = Result<ExitCode, Failure>>,
) -> ExitCode {
    let data_dir = &config.storage.data_dir;
    let settings = &config.resources.memory;
    let restarted = memory::restart_if_needed(data_dir, settings, environment);
    secrets::hide_in_process_list();
    if let Err(error) = prepare(config, sets_log_format) {
        return failed(explain(error, config));
    }
    for note in notes {
        info!("{}", secrets::redact(&note));
    }
    for warning in warnings.into_iter().chain(restarted.warnings) {
        let warning = secrets::redact(&warning);
        warn!("{warning}");
    }
    let code = on_runtime(async {
        systemd::ignore_hangups()?;
        member.await
    });
    logging::finish();
    code
}

/// Starts the log, and sets up the process.
fn prepare(config: &MemberConfig, sets_log_format: bool) -> Result<(), Failure> {
    let mut log = config.telemetry.log.clone();
    // A user at a terminal reads the log, and a program reads it everywhere else. `--logger=zap` asks for etcd's JSON.
    if !sets_log_format && !log.is_as_etcd && logging::is_only_terminal(&log) {
        log.options.format = LogFormat::Console;
    }
    logging::start(&log)?;
    refuse_private_tmp(config)?;
    if config.resources.lock_memory {
        crate::platform::lock_memory().map_err(|error| {
            if error.kind() == std::io::ErrorKind::Unsupported {
                return format!("cannot keep the memory out of swap (--memory-mlock): {error}");
            }
            format!(
                "cannot keep the memory out of swap (--memory-mlock): {error}; raise the limit with ulimit -l or \
                 LimitMEMLOCK"
            )
        })?;
    }
    Ok(())
}

/// Runs an async command on a single-threaded runtime.
fn on_runtime(command: impl Future<Output = Result<ExitCode, Failure>>) -> ExitCode {
    raise_descriptor_limit();
    match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(command).unwrap_or_else(failed),
        Err(error) => {
            errln!("kvorum: cannot start: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(config: &MemberConfig) -> Result<ExitCode, Failure> {
    let mut signals = Signals::listen()?;
    loop {
        if let Served::Exit(code) = serve_member(config, None, &mut signals).await? {
            return Ok(code);
        }
    }
}

/// Serves as a member that replays an etcd until it takes over from it.
async fn serve_after(settings: &FollowArguments) -> Result<ExitCode, Failure> {
    let mut signals = Signals::listen()?;
    loop {
        tokio::select! {
            prepared = live::prepare(settings) => prepared?,
            never = systemd::extend_preparation() => match never {},
            name = signals.next() => {
                info!(signal = name, "exiting before the data of the etcd was there");
                exit(0)
            }
        };

        match serve_member(&settings.member, Some(&settings.source), &mut signals).await {
            Ok(Served::Exit(code)) => return Ok(code),
            Ok(Served::Rejoin) => {}
            Err(reason) if reason.needs_backup() => {
                warn!(%reason, "the new member starts again from another backup of the etcd");
                live::delete_member(settings)?;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// The end of a member.
enum Served {
    Exit(ExitCode),
    /// It has autopilot, and starts again in this process.
    Rejoin,
}

/// True if a member has others to join.
fn can_rejoin(config: &MemberConfig) -> bool {
    let mut listed = config.bootstrap.initial_cluster.members();
    config.role.autopilot.is_some() && listed.any(|(name, _)| name != config.name)
}

/// Starts a member, and serves until it stops. `from` is the etcd of a live migration. If a migration cannot continue, the member
/// is stopped.
async fn serve_member(
    config: &MemberConfig,
    from: Option<&SourceSettings>,
    signals: &mut Signals,
) -> Result<Served, MigrateError> {
    info!(
        name = config.name,
        data_dir = %config.storage.data_dir.display(),
        version = version::VERSIONS.kvorum,
        "starting"
    );
    let (relay, orders) = Relay::with_task();
    let mut member = Builder::of(config.clone());
    // The member manages the allocator if this process uses ours.
    member.spec.heap = Heap::of_process();
    member.spec.relay = relay.clone();
    member.spec.restarts_after_removal = can_rejoin(config);
    let progress = member.spec.progress.clone();

    let server = tokio::select! {
        started = member.start() => match started {
            Ok(server) => server,
            Err(error) if error.is_removed() => return Ok(Served::Exit(removed(error))),
            Err(error) => return Ok(Served::Exit(failed(explain(error, config)))),
        },
        never = systemd::extend_start(progress) => match never {},
        // No request has been acknowledged yet, so there is nothing to shut down in order.
        name = signals.next() => {
            info!(signal = name, "exiting before the start was done");
            exit(0)
        }
    };
    let migrating = async {
        // If the member stops instead, `Server::wait` reports that.
        if server.ready().await.is_err() {
            return pending().await;
        }
        live::run(server.consensus(), server.core(), config, from, &relay, orders).await
    };
    let ended = tokio::select! {
        ended = server.wait() => {
            return Ok(match ended {
                Ok(()) => Served::Exit(ExitCode::SUCCESS),
                Err(error) if error.is_cured_by_restart() && can_rejoin(config) => {
                    info!("autopilot: starting this member again, no action needed");
                    Served::Rejoin
                }
                Err(error) if error.is_removed() => Served::Exit(removed(error)),
                Err(error) => Served::Exit(failed(explain(error, config))),
            });
        }
        never = systemd::run_watchdog(&server) => match never {},
        ended = migrating => ended,
        name = signals.next() => {
            info!(signal = name, "stopping");
            systemd::stopping();
            return Ok(Served::Exit(shut_down(server, config).await));
        }
    };
    // The reason to stop is the migration's, and more important than a failure on the way.
    let _ = server.stop().await;
    Err(ended)
}

/// Waits for an orderly shutdown while it makes progress, at most [`STOP_TIME_MAX`] and the time to leave a StatefulSet. Further
/// signals change nothing: some supervisors send several at once.
async fn shut_down(server: Server, config: &MemberConfig) -> ExitCode {
    let may_leave = config.statefulset().is_some();
    let time_max = if may_leave { STOP_TIME_MAX + LEAVE_TIME_MAX } else { STOP_TIME_MAX };
    let member = server.consensus().clone();
    let mut stopping = pin!(server.stop());
    match timeout(time_max, stopping.as_mut()).await {
        Ok(Ok(())) => {
            info!("stopped");
            ExitCode::SUCCESS
        }
        // The threads took too long. Dropping `stopping` would wait for them as well, so the process exits from here.
        Err(_) | Ok(Err(FatalError::Member(Hung { .. }))) => match member.fatal().now_or_never() {
            None | Some(Hung { .. }) => {
                warn!("shutdown took too long, exiting now; no acknowledged write is lost");
                exit(0)
            }
            Some(failure) => {
                failed(failure);
                exit(1)
            }
        },
        Ok(Err(error)) if error.is_removed() && may_leave => {
            info!("left the cluster, and stopped");
            ExitCode::SUCCESS
        }
        Ok(Err(error)) if error.is_removed() => removed(error),
        Ok(Err(error)) => failed(error),
    }
}
