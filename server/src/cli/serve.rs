//! `kvorum [flags]`: the process of a member, from its flags to its exit code.

use std::ffi::OsString;
use std::future::pending;
use std::pin::pin;
use std::process::ExitCode;

use futures_util::FutureExt;
use kvorum_client::secrets;
use kvorum_consensus::FatalError::Hung;
use kvorum_heap::Heap;
use kvorum_policy::membership::scale_down::LEAVE_TIME_MAX;
use tokio::time::timeout;
use tracing::{info, warn};

use super::argument_error::ArgumentError;
use super::obstacles::{explain, refuse_private_tmp};
use super::process::{Failure, Signals, exit, failed, on_runtime, removed};
use super::systemd;
use crate::config::sources::{self, Serve};
use crate::config::{Diagnostics, LogFormat, MemberConfig, version};
use crate::embed::builder::Builder;
use crate::embed::server::Server;
use crate::limits::memory;
use crate::member::core_thread::STOP_TIME_MAX;
use crate::member::error::FatalError;
use crate::migration::access::SourceSettings;
use crate::migration::live::{self, LiveSettings, MigrateError};
use crate::migration::relay::Relay;
use crate::telemetry::logging;

/// Runs a member with these flags. With a `source`, the member replays that etcd until it takes over from it.
pub(super) fn run(
    flags: Vec<String>,
    environment: &[(OsString, OsString)],
    source: Option<SourceSettings>,
) -> Result<ExitCode, ArgumentError> {
    let (member, diagnostics) = match sources::parse(flags, environment.to_vec())? {
        Serve::Member(member, diagnostics) => (member, diagnostics),
        Serve::Print(text) => {
            out!("{text}");
            return Ok(ExitCode::SUCCESS);
        }
    };
    Ok(match source {
        None => run_member(&member, diagnostics, environment, serve(&member)),
        Some(source) => {
            let settings = LiveSettings { source, member };
            run_member(&settings.member, diagnostics, environment, serve_after(&settings))
        }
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
    // A restart needs the real arguments, so they are hidden only now.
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

async fn serve(config: &MemberConfig) -> Result<ExitCode, Failure> {
    let mut signals = Signals::listen()?;
    loop {
        if let Served::Exit(code) = serve_member(config, None, &mut signals).await? {
            return Ok(code);
        }
    }
}

/// Serves as a member that replays an etcd until it takes over from it.
async fn serve_after(settings: &LiveSettings) -> Result<ExitCode, Failure> {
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
