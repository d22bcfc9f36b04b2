//! Connected sockets.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use kvorum_tls::{CertificateDer, Tls, TlsStream};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream, UnixStream, lookup_host};

use crate::platform;
use crate::url::Address;

/// The first byte of a TLS handshake. No HTTP request and no peer's handshake begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// A TCP or Unix connection, plain or with TLS.
pub enum Socket {
    /// Plain TCP.
    Tcp(TcpStream),
    /// A plain Unix connection.
    Unix(UnixStream),
    /// TLS on one of the others.
    Tls(Box<TlsStream<Socket>>),
}

impl Socket {
    /// Connects to `address`, trying the resolved addresses one after the other.
    pub async fn connect(address: &Address) -> io::Result<Socket> {
        match address {
            Address::Tcp { host, port } => {
                TcpStream::connect((host.as_str(), *port)).await.map(Socket::Tcp)
            }
            Address::Unix(path) => UnixStream::connect(path).await.map(Socket::Unix),
        }
    }

    /// Connects from the address `local` to the first resolved address of the same family. Without one, or without
    /// `local`, the system chooses the address to connect from.
    pub(crate) async fn connect_from(
        local: Option<IpAddr>,
        address: &Address,
    ) -> io::Result<Socket> {
        let (Some(local), Address::Tcp { host, port }) = (local, address) else {
            return Socket::connect(address).await;
        };
        let mut resolved = lookup_host((host.as_str(), *port)).await?;
        let remote = resolved.find(|remote| remote.is_ipv4() == local.is_ipv4());
        let Some(remote) = remote else { return Socket::connect(address).await };
        let socket = if local.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.bind(SocketAddr::new(local, 0))?;
        socket.connect(remote).await.map(Socket::Tcp)
    }

    /// Waits for the first byte of a plain TCP connection, and leaves it unread. True if it begins a TLS handshake.
    pub async fn begins_with_tls(&self) -> io::Result<bool> {
        let Socket::Tcp(tcp) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        let mut first = [0];
        tcp.peek(&mut first).await?;
        Ok(first == [TLS_HANDSHAKE])
    }

    /// Performs the handshake of a TLS server. The caller limits the time.
    pub async fn accept_tls(self, tls: &Tls) -> io::Result<Socket> {
        tls.accept(self).await.map(|stream| Socket::Tls(Box::new(stream)))
    }

    /// Performs the handshake with the TLS server at `host`. The caller limits the time.
    pub async fn connect_tls(self, tls: &Tls, host: &str) -> io::Result<Socket> {
        tls.connect(host, self).await.map(|stream| Socket::Tls(Box::new(stream)))
    }

    /// The TCP connection, if there is one below.
    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Socket::Tcp(tcp) => Some(tcp),
            Socket::Unix(_) => None,
            Socket::Tls(stream) => stream.get_ref().0.tcp(),
        }
    }

    /// The address of the other side; `None` for a Unix socket or a lost connection.
    pub fn remote_address(&self) -> Option<SocketAddr> {
        let mut address = self.tcp()?.peer_addr().ok()?;
        // A socket for both families reports a client of IPv4 as `::ffff:a.b.c.d`, which no certificate names.
        address.set_ip(address.ip().to_canonical());
        Some(address)
    }

    /// The certificate of the other side.
    pub fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        let Socket::Tls(stream) = self else { return None };
        stream.get_ref().1.peer_certificates()?.first()
    }

    /// Sends every write at once instead of waiting for a full packet.
    pub fn set_nodelay(&self) -> io::Result<()> {
        self.tcp().map_or(Ok(()), |tcp| tcp.set_nodelay(true))
    }

    /// Lets the kernel probe an idle connection at this interval, and close it if the other side has disappeared.
    pub fn set_keepalive(&self, interval: Duration) -> io::Result<()> {
        let keepalive = TcpKeepalive::new().with_time(interval).with_interval(interval);
        self.tcp().map_or(Ok(()), |tcp| SockRef::from(tcp).set_tcp_keepalive(&keepalive))
    }

    /// Lets the kernel detect a peer that disappeared: after `dead_after` on an idle connection, and after the same
    /// time with unacknowledged data.
    pub fn set_liveness(&self, dead_after: Duration) -> io::Result<()> {
        const PROBES: u32 = 3;
        let Some(tcp) = self.tcp() else { return Ok(()) };
        let interval = (dead_after / (PROBES + 1)).max(Duration::from_secs(1));
        let keepalive =
            TcpKeepalive::new().with_time(interval).with_interval(interval).with_retries(PROBES);
        let socket = SockRef::from(tcp);
        socket.set_tcp_keepalive(&keepalive)?;
        platform::set_unacknowledged_timeout(&socket, dead_after)
    }
}

/// Forwards a poll to the socket or the TLS stream.
macro_rules! forward {
    ($self:ident, $method:ident, $($argument:expr),*) => {
        match $self.get_mut() {
            Socket::Tcp(tcp) => Pin::new(tcp).$method($($argument),*),
            Socket::Unix(unix) => Pin::new(unix).$method($($argument),*),
            Socket::Tls(stream) => Pin::new(&mut **stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        forward!(self, poll_read, cx, into)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        forward!(self, poll_write, cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        forward!(self, poll_write_vectored, cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self, poll_flush, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self, poll_shutdown, cx)
    }
}
