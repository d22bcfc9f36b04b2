//! The clock and the socket options for macOS and other Unix systems.

use std::io;
use std::time::Duration;

use rustix::time::ClockId;
use socket2::Socket;

/// On macOS this clock also runs while the machine sleeps, unlike that of `Instant`. Elsewhere it may stop.
pub(crate) const LEASE_CLOCK: ClockId = ClockId::Monotonic;

/// Lets the kernel close a TCP connection after it has retransmitted for `timeout`, rounded up to seconds.
#[cfg(target_os = "macos")]
#[expect(unsafe_code, reason = "neither socket2 nor rustix has this option")]
pub(crate) fn set_unacknowledged_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    use std::ffi::c_int;
    use std::os::fd::AsRawFd;

    /// From `netinet/tcp.h`.
    const TCP_RXT_CONNDROPTIME: c_int = 0x80;

    let seconds = timeout.as_secs_f64().ceil() as c_int;
    let value = (&raw const seconds).cast();
    let bytes = size_of::<c_int>() as libc::socklen_t;
    // SAFETY: the socket is open, and `value` points to `bytes` bytes that the call only reads.
    let code = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, TCP_RXT_CONNDROPTIME, value, bytes)
    };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// POSIX has no such option, so the system's own limit on retransmissions applies.
#[cfg(not(target_os = "macos"))]
pub(crate) fn set_unacknowledged_timeout(_: &Socket, _timeout: Duration) -> io::Result<()> {
    Ok(())
}
