//! The clock and the socket options that only Linux has.

use std::io;
use std::time::Duration;

use rustix::time::ClockId;
use socket2::Socket;

/// A clock that also runs while the machine is suspended.
pub(crate) const LEASE_CLOCK: ClockId = ClockId::Boottime;

/// Lets the kernel close a TCP connection whose data stays unacknowledged for `timeout`.
pub(crate) fn set_unacknowledged_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}
