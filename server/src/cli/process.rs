//! This process: its runtime, its limit on open files, the signals that ask for its end, and the reason that it gives.

use std::fmt::Display;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kvorum_client::secrets::redact;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, warn};

use crate::telemetry::logging;

/// Limit on open file descriptors that the process asks for, up to the system's hard limit.
const DESCRIPTORS_REQUESTED: u64 = 1 << 20;

/// True once a command reacts to the signals itself.
static ARE_HANDLED: AtomicBool = AtomicBool::new(false);

/// The error that ends a command. It is only printed, so any error converts to it.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The signals that ask the process to end.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Starts to catch the signals; from now on they no longer kill the process.
    pub(crate) fn listen() -> Result<Signals, Failure> {
        let signals = Signals::catch()?;
        ARE_HANDLED.store(true, Ordering::Release);
        Ok(signals)
    }

    fn catch() -> Result<Signals, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| format!("cannot listen for signals: {error}"));
        let terminate = listen(SignalKind::terminate())?;
        Ok(Signals { terminate, interrupt: listen(SignalKind::interrupt())? })
    }

    /// The name of the next signal.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Lets the signals end the first process of a container, to which the system delivers only those that it catches.
pub(crate) fn catch_if_init() -> Result<(), Failure> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut signals = runtime.block_on(async { Signals::catch() })?;
    thread::Builder::new().name("signals".into()).spawn(move || {
        let name = runtime.block_on(signals.next());
        if !ARE_HANDLED.load(Ordering::Acquire) {
            errln!("kvorum: interrupted by {name}");
            exit(1);
        }
    })?;
    Ok(())
}

/// Raises the limit on open files as far as the system allows: every connection needs a descriptor, as do every segment
/// of the store and every file of a backup with increments.
pub(crate) fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    let limits = [limit.maximum, crate::platform::descriptors_max()];
    let wanted = limits.into_iter().flatten().fold(DESCRIPTORS_REQUESTED, u64::min);
    if limit.current.is_none_or(|current| current >= wanted) {
        return;
    }
    let raised = Rlimit { current: Some(wanted), maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        warn!(
            %error,
            current = limit.current,
            wanted,
            "cannot raise the limit on open files, keeping the current one; raise it with ulimit -n or \
             LimitNOFILE"
        );
    }
}

/// Runs an async command on a single-threaded runtime.
pub(crate) fn on_runtime(command: impl Future<Output = Result<ExitCode, Failure>>) -> ExitCode {
    raise_descriptor_limit();
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(command).unwrap_or_else(failed),
        Err(error) => {
            errln!("kvorum: cannot start: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Ends a command that works on files. An error goes to standard error, in etcdutl's format.
pub(crate) fn exit_code(done: Result<(), Failure>) -> ExitCode {
    let Err(error) = done else { return ExitCode::SUCCESS };
    errln!("Error: {error}");
    ExitCode::FAILURE
}

/// Reports the reason why the process ends, to the log and to standard error. A terminal shows both, so it gets the reason once.
pub(crate) fn failed(message: impl Display) -> ExitCode {
    let message = redact(&message.to_string());
    if !logging::is_on_terminal() {
        error!("{message}");
    }
    errln!("kvorum: {message}");
    ExitCode::FAILURE
}

/// Reports that the cluster has removed this member. The exit code is success, so that a supervisor does not restart
/// it.
pub(crate) fn removed(message: impl Display) -> ExitCode {
    if !logging::is_on_terminal() {
        warn!("{message}");
    }
    errln!("kvorum: {message}");
    ExitCode::SUCCESS
}

/// Ends the process, with the log complete.
pub(crate) fn exit(code: i32) -> ! {
    logging::finish();
    std::process::exit(code)
}
