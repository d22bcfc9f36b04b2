//! Handling of signals that end the program.
//!
//! | state of the program | SIGINT, SIGTERM | SIGHUP, SIGQUIT |
//! |---|---|---|
//! | from the start | the system ends it | the system ends it |
//! | as process 1, or after [`restore_before_end`] | restores the terminal, then exits | restores the terminal, then exits |
//! | after [`Signals::catch`] | the command releases its locks and leases, then ends | as before |
//!
//! A process cannot go back to a state above, because the handlers of tokio stay installed.

use std::future::poll_fn;
use std::io;
use std::process::exit;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::task::Poll;
use std::thread;

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::{Failure, Result};

/// True once a command reacts to SIGINT and SIGTERM itself.
static ARE_CAUGHT: AtomicBool = AtomicBool::new(false);

/// True once a thread waits for the signals.
static IS_WAITING: AtomicBool = AtomicBool::new(false);

/// Restores the terminal.
static RESTORE: OnceLock<fn()> = OnceLock::new();

/// Added to a signal's number, this is the exit code by which shells tell that a signal has ended a program.
const EXIT_CODE_BASE: i32 = 128;

/// Catches SIGINT and SIGTERM from now on, so that locks and leases can be released before the program ends.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    pub fn catch() -> Result<Signals> {
        let catch = |kind| signal(kind).map_err(Failure::error);
        let signals = Signals {
            interrupt: catch(SignalKind::interrupt())?,
            terminate: catch(SignalKind::terminate())?,
        };
        ARE_CAUGHT.store(true, Ordering::Release);
        Ok(signals)
    }

    /// Waits for one of the signals.
    pub async fn caught(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Calls `restore` before a signal ends the program, from now on. Only the first call has an effect.
pub fn restore_before_end(restore: fn()) -> io::Result<()> {
    RESTORE.get_or_init(|| restore);
    start_thread()
}

/// Lets signals end the first process of a container, to which the system delivers only those that it catches.
pub fn catch_if_init() -> io::Result<()> {
    if std::process::id() == 1 { start_thread() } else { Ok(()) }
}

/// The signals are awaited on a thread of their own, because commands block the main thread, for example while they read a line.
fn start_thread() -> io::Result<()> {
    if IS_WAITING.swap(true, Ordering::AcqRel) {
        return Ok(());
    }
    let (ready, is_ready) = sync_channel(1);
    thread::Builder::new().name("signals".into()).spawn(move || {
        if let Err(error) = end_on_signal(&ready) {
            // The caller waits for one result. There is none after it: the program has ended.
            let _ = ready.send(Err(error));
        }
    })?;
    is_ready.recv().map_err(io::Error::other)?
}

/// Waits for a signal on this thread. Returns only if that is impossible.
fn end_on_signal(ready: &SyncSender<io::Result<()>>) -> io::Result<()> {
    Builder::new_current_thread().enable_io().build()?.block_on(wait_for_end(ready))
}

/// Catches the signals, reports that through `ready`, and ends the program at the first one that no command handles.
async fn wait_for_end(ready: &SyncSender<io::Result<()>>) -> io::Result<()> {
    let for_commands = [SignalKind::interrupt(), SignalKind::terminate()];
    let mut signals = Vec::new();
    for kind in for_commands.into_iter().chain([SignalKind::hangup(), SignalKind::quit()]) {
        signals.push((kind, signal(kind)?));
    }
    let _ = ready.send(Ok(()));
    loop {
        let kind = next(&mut signals).await;
        if !(for_commands.contains(&kind) && ARE_CAUGHT.load(Ordering::Acquire)) {
            if let Some(restore) = RESTORE.get() {
                restore();
            }
            exit(EXIT_CODE_BASE + kind.as_raw_value());
        }
    }
}

/// Waits for the next of these signals.
async fn next(signals: &mut [(SignalKind, Signal)]) -> SignalKind {
    poll_fn(|context| {
        let arrived = signals
            .iter_mut()
            .find_map(|(kind, signal)| signal.poll_recv(context).is_ready().then_some(*kind));
        arrived.map_or(Poll::Pending, Poll::Ready)
    })
    .await
}
