//! Tells systemd how the member is doing, if it runs as a service of the type `notify`.
//!
//! | message | sent |
//! |---|---|
//! | `EXTEND_TIMEOUT_USEC`, `STATUS` | while the member receives the data of an etcd, opens its own, or waits for its cluster |
//! | `READY=1` | when the member serves clients, as etcd does; or when it has waited [`QUORUM_WAIT_MAX`] for other members |
//! | `WATCHDOG=1` | at half of `WatchdogSec`, as long as the core thread responds |
//! | `STOPPING=1` | after a signal |
//!
//! Without systemd nothing is sent.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use tracing::debug;

use crate::embed::server::Server;
use crate::platform;
use crate::telemetry::start_progress::{SERVING, StartProgress, WAITING};

/// Time between two extensions of the start.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);

/// Time that each extension gives. A member that does not get on with its data is ended after that.
const EXTENSION: Duration = Duration::from_secs(90);

/// A start that waits for other machines holds up the boot of this one. So after this time the unit counts as started, and the
/// member keeps waiting.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(30);

fn notify(states: &[NotifyState<'_>]) {
    let socket = std::env::var_os("NOTIFY_SOCKET").unwrap_or_default();
    let sent = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => send_to_abstract(name, states),
        None => sd_notify::notify(states),
    };
    if let Err(error) = sent {
        debug!(%error, "cannot notify systemd");
    }
}

/// Sends the states to a socket without a file, which `@` in front of its name stands for. Older versions of systemd and
/// other supervisors have such a one.
fn send_to_abstract(name: &[u8], states: &[NotifyState<'_>]) -> io::Result<()> {
    let address = platform::abstract_address(name)?;
    let message: String = states.iter().map(|state| format!("{state}\n")).collect();
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}

/// Extends the start timeout. A member that starts again, from another backup of an etcd, has a watchdog as well.
fn extend(status: &str) {
    let micros = u32::try_from(EXTENSION.as_micros()).unwrap_or(u32::MAX);
    let extension = NotifyState::ExtendTimeoutUsec(micros);
    notify(&[extension, NotifyState::Status(status), NotifyState::Watchdog]);
}

/// Extends the start timeout while a backup of a running etcd is received and converted, which has time limits of its own.
/// Never returns.
pub(crate) async fn extend_preparation() -> Infallible {
    loop {
        extend("receiving and converting the data of the etcd");
        sleep(EXTENSION_INTERVAL).await;
    }
}

/// Extends the start timeout while the member opens its data. Never returns.
pub(crate) async fn extend_start(progress: Arc<StartProgress>) -> Infallible {
    let mut last = progress.reached();
    let mut waited = Duration::ZERO;
    while !last.is_open {
        sleep(EXTENSION_INTERVAL).await;
        let reached = progress.reached();
        if progress.is_waiting() {
            extend(&progress.describe());
            count_wait(&mut waited);
        } else if reached != last {
            let moved = reached.moved_bytes >> 20;
            let data = reached.data_bytes >> 20;
            extend(&format!("opening the data: {moved} of {data} MiB"));
        }
        last = reached;
    }
    pending().await
}

/// Extends the start timeout for as long as the core thread responds. A restart would bring no quorum, and would begin the
/// transfer of a snapshot again. A member that catches up with a leader is not reported as ready, so a rolling restart waits for it.
async fn extend_wait(server: &Server) -> Infallible {
    let mut waited = Duration::ZERO;
    loop {
        server.respond().await;
        extend(WAITING);
        sleep(EXTENSION_INTERVAL).await;
        if server.consensus().status().leader.is_none() {
            count_wait(&mut waited);
        }
    }
}

/// Adds an interval to the time that the member has waited for others, and lets the boot continue at the limit.
fn count_wait(waited: &mut Duration) {
    *waited += EXTENSION_INTERVAL;
    if *waited >= QUORUM_WAIT_MAX {
        notify(&[NotifyState::Ready]);
    }
}

/// Keeps SIGHUP from ending a member that systemd has started. Scripts send it to make a service reload its files, and systemd does
/// not restart a service that ends by it. The member needs no such signal: it notices changed certificates by itself.
pub(crate) fn ignore_hangups() -> io::Result<()> {
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        // The handler stays for the life of the process.
        drop(signal(SignalKind::hangup())?);
    }
    Ok(())
}

/// Reports that the member serves clients, once it does. Then keeps the watchdog quiet for as long as the core thread
/// responds. Never returns.
pub(crate) async fn run_watchdog(server: &Server) -> Infallible {
    let ready = tokio::select! {
        ready = server.ready() => ready,
        never = extend_wait(server) => match never {},
    };
    if ready.is_ok() {
        notify(&[NotifyState::Ready, NotifyState::Status(SERVING)]);
    }
    let Some(limit) = sd_notify::watchdog_enabled() else { return pending().await };
    loop {
        server.respond().await;
        notify(&[NotifyState::Watchdog]);
        sleep(limit / 2).await;
    }
}

/// Reports that the member stops.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(
        not(all(target_os = "linux", not(feature = "portable"))),
        ignore = "needs abstract sockets"
    )]
    fn a_socket_without_a_file_gets_the_states() {
        let name = format!("kvorum-test-{}", std::process::id());
        let address = platform::abstract_address(name.as_bytes()).unwrap();
        let own = UnixDatagram::bind_addr(&address).unwrap();
        send_to_abstract(name.as_bytes(), &[NotifyState::Ready, NotifyState::Status("a")]).unwrap();
        let mut buffer = [0; 64];
        let length = own.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"READY=1\nSTATUS=a\n");
    }
}
