//! Listening sockets.

use std::io;
use std::net::{self, IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net as unix;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_tls::Tls;
use socket2::{Domain, Protocol, SockRef, Type};
use tokio::net::{TcpListener, UnixListener};

use super::Socket;
use crate::url::Address;

/// Length of the kernel's queue of connections that are not accepted yet. The kernel limits it by its own setting.
const BACKLOG: i32 = 4096;

/// A listening socket that is not accepted from yet. The kernel already queues connections on it.
pub struct BoundListener {
    socket: BoundSocket,
    /// `None`: connections are plain.
    tls: Option<Arc<Tls>>,
    /// True if plain connections are served beside those with TLS.
    accepts_plain: bool,
    /// The address that was asked for, if it is `0.0.0.0` or `::`. The socket may have the other one.
    any_address: Option<IpAddr>,
}

enum BoundSocket {
    Tcp(net::TcpListener),
    Unix(unix::UnixListener, Arc<SocketFile>),
}

/// The file of a Unix socket, removed on drop.
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The next bind removes a leftover file, so a failure here is harmless.
        if is_socket(&self.0) {
            let _ = std::fs::remove_file(&self.0);
        }
    }
}

impl BoundListener {
    /// Listens at `address`, on a port that other processes may share if `reuse_port` is set. Resolving a host name may
    /// block. As in Go, `0.0.0.0` and `::` both mean all addresses of IPv4 and IPv6.
    pub fn bind(address: &Address, reuse_port: bool) -> io::Result<BoundListener> {
        let socket = match address {
            Address::Tcp { host, port } => bind_first(&candidates(host, *port)?, reuse_port),
            Address::Unix(path) => bind_unix(path),
        }?;
        let any_address = match address {
            Address::Tcp { host, .. } => unspecified(host),
            Address::Unix(_) => None,
        };
        Ok(BoundListener { socket, tls: None, accepts_plain: false, any_address })
    }

    /// Adds TLS to the connections of this listener, if `tls` is given.
    pub fn with_tls(self, tls: Option<Arc<Tls>>) -> BoundListener {
        BoundListener { tls, ..self }
    }

    /// Lets a listener with TLS serve plain connections too, if `accepts_plain` is set.
    pub fn with_plain(self, accepts_plain: bool) -> BoundListener {
        BoundListener { accepts_plain, ..self }
    }

    /// True if it refuses plain connections.
    pub fn requires_tls(&self) -> bool {
        self.tls.is_some() && !self.accepts_plain
    }

    /// Wraps a socket that is already listening.
    pub fn from_std(listener: net::TcpListener) -> io::Result<BoundListener> {
        // The socket may have a short queue; calling listen again makes it longer.
        SockRef::from(&listener).listen(BACKLOG)?;
        listener.set_nonblocking(true)?;
        let socket = BoundSocket::Tcp(listener);
        Ok(BoundListener { socket, tls: None, accepts_plain: false, any_address: None })
    }

    /// Another handle to the same socket. It stays open until both are dropped.
    pub fn try_clone(&self) -> io::Result<BoundListener> {
        let socket = match &self.socket {
            BoundSocket::Tcp(listener) => BoundSocket::Tcp(listener.try_clone()?),
            BoundSocket::Unix(listener, file) => {
                BoundSocket::Unix(listener.try_clone()?, file.clone())
            }
        };
        Ok(BoundListener { socket, tls: self.tls.clone(), ..*self })
    }

    /// The URL of the bound address, with the port that the kernel chose for port 0.
    pub fn url(&self) -> io::Result<String> {
        self.url_with(self.tls.is_some())
    }

    /// All URLs of the bound address: two if it serves both plain connections and TLS.
    pub fn urls(&self) -> io::Result<Vec<String>> {
        let plain = (self.accepts_plain && self.tls.is_some()).then(|| self.url_with(false));
        plain.into_iter().chain([self.url()]).collect()
    }

    fn url_with(&self, is_tls: bool) -> io::Result<String> {
        let secured = if is_tls { "s" } else { "" };
        Ok(match &self.socket {
            BoundSocket::Tcp(listener) => {
                let mut address = listener.local_addr()?;
                address.set_ip(self.any_address.unwrap_or(address.ip()));
                format!("http{secured}://{address}")
            }
            BoundSocket::Unix(_, file) => format!("unix{secured}://{}", file.0.display()),
        })
    }
}

fn unspecified(host: &str) -> Option<IpAddr> {
    host.parse().ok().filter(IpAddr::is_unspecified)
}

/// The addresses of a host name. All addresses of the machine are one socket for both families, or one for IPv4 on a
/// machine without IPv6.
fn candidates(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.is_empty() || unspecified(host).is_some() {
        return Ok(vec![
            (Ipv6Addr::UNSPECIFIED, port).into(),
            (Ipv4Addr::UNSPECIFIED, port).into(),
        ]);
    }
    let mut found: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    // `localhost` has two addresses; the IPv4 one, which every client tries, comes first.
    found.sort_by_key(SocketAddr::is_ipv6);
    Ok(found)
}

fn bind_first(candidates: &[SocketAddr], reuse_port: bool) -> io::Result<BoundSocket> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in candidates {
        match bind_tcp(*address, reuse_port) {
            Ok(listener) => return Ok(BoundSocket::Tcp(listener)),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn bind_tcp(address: SocketAddr, reuse_port: bool) -> io::Result<net::TcpListener> {
    let socket =
        socket2::Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // A restarted member must not wait until the kernel forgets its old connections.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        // The default depends on the system's settings.
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

fn bind_unix(path: &Path) -> io::Result<BoundSocket> {
    let listener = match unix::UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            remove_dead_socket(path)?;
            unix::UnixListener::bind(path)
        }
        bound => bound,
    }?;
    listener.set_nonblocking(true)?;
    Ok(BoundSocket::Unix(listener, Arc::new(SocketFile(path.to_owned()))))
}

/// Removes the file of a Unix socket that has no listener any more.
fn remove_dead_socket(path: &Path) -> io::Result<()> {
    match unix::UnixStream::connect(path) {
        // A file that is no socket refuses connections too.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && is_socket(path) => {
            std::fs::remove_file(path)
        }
        _ => Err(io::ErrorKind::AddrInUse.into()),
    }
}

fn is_socket(path: &Path) -> bool {
    std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket())
}

/// A listening socket, registered with the runtime it was created on.
pub struct Listener {
    socket: ListeningSocket,
    tls: Option<Arc<Tls>>,
    accepts_plain: bool,
}

enum ListeningSocket {
    Tcp(TcpListener),
    Unix { listener: UnixListener, _file: Arc<SocketFile> },
}

impl Listener {
    /// Registers `bound` with the current runtime.
    pub fn new(bound: BoundListener) -> io::Result<Listener> {
        let socket = match bound.socket {
            BoundSocket::Tcp(listener) => ListeningSocket::Tcp(TcpListener::from_std(listener)?),
            BoundSocket::Unix(listener, file) => {
                ListeningSocket::Unix { listener: UnixListener::from_std(listener)?, _file: file }
            }
        };
        Ok(Listener { socket, tls: bound.tls, accepts_plain: bound.accepts_plain })
    }

    /// The certificates that connections need; `None` if they are plain. The handshake is the caller's job.
    pub fn tls(&self) -> Option<&Arc<Tls>> {
        self.tls.as_ref()
    }

    /// True if connections may be plain although there are certificates. [`Socket::begins_with_tls`] tells them apart.
    pub fn accepts_plain(&self) -> bool {
        self.accepts_plain
    }

    /// Accepts the next connection. Cancelling it loses none.
    pub async fn accept(&self) -> io::Result<Socket> {
        match &self.socket {
            ListeningSocket::Tcp(listener) => {
                listener.accept().await.map(|(tcp, _)| Socket::Tcp(tcp))
            }
            ListeningSocket::Unix { listener, .. } => {
                listener.accept().await.map(|(unix, _)| Socket::Unix(unix))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Set for a test that runs in a network namespace of its own.
    const IN_NAMESPACE: &str = "KVORUM_TEST_IN_NAMESPACE";

    /// Runs the present test again in a new network namespace, in which sockets for IPv6 serve nothing else by default.
    fn run_in_namespace() {
        let set_up = "ip link set lo up && echo 1 > /proc/sys/net/ipv6/bindv6only";
        let unshare = |script: &str| {
            let mut command = Command::new("unshare");
            command.args(["--map-root-user", "--net", "sh", "-c", script]);
            command
        };
        if !unshare(set_up).status().is_ok_and(|status| status.success()) {
            eprintln!("skipped: this machine allows no network namespace with IPv6");
            return;
        }
        let mut again = unshare(&format!("{set_up} && exec \"$0\" --exact \"$1\""));
        again.arg(std::env::current_exe().unwrap()).arg(std::thread::current().name().unwrap());
        let output = again.env(IN_NAMESPACE, "1").output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("test result: ok. 1 passed"), "{report}");
    }

    #[test]
    fn a_file_that_is_no_socket_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "kept").unwrap();
        assert!(bind_unix(&file).is_err());
        assert_eq!(std::fs::read(&file).unwrap(), b"kept");
    }

    #[tokio::test]
    async fn all_addresses_are_those_of_both_families() {
        if std::env::var_os(IN_NAMESPACE).is_none() {
            return run_in_namespace();
        }
        for (host, url) in [("0.0.0.0", "http://0.0.0.0:2379"), ("::", "http://[::]:2379")] {
            let address = Address::Tcp { host: host.to_owned(), port: 2379 };
            let bound = BoundListener::bind(&address, false).unwrap();
            assert_eq!(bound.url().unwrap(), url);
            let listener = Listener::new(bound).unwrap();
            for client in ["127.0.0.1", "::1"] {
                let _client = net::TcpStream::connect((client, 2379)).unwrap();
                let from = listener.accept().await.unwrap().remote_address().unwrap();
                assert_eq!(from.ip().to_string(), client);
            }
        }
    }

    #[test]
    fn a_dead_unix_socket_is_taken_over_and_a_live_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("member");
        let address = Address::Unix(path.clone());
        let live = BoundListener::bind(&address, false).unwrap();
        let second = BoundListener::bind(&address, false).err().unwrap();
        assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
        assert_eq!(live.url().unwrap(), format!("unix://{}", path.display()));

        // The standard library's listener leaves its file behind, like a killed process.
        drop(live);
        drop(unix::UnixListener::bind(&path).unwrap());
        BoundListener::bind(&address, false).unwrap();
    }

    #[test]
    fn the_url_names_the_port_that_was_chosen() {
        let address = Address::Tcp { host: "127.0.0.1".to_owned(), port: 0 };
        let url = BoundListener::bind(&address, false).unwrap().url().unwrap();
        assert!(url.starts_with("http://127.0.0.1:") && !url.ends_with(":0"), "{url}");
    }

    #[test]
    fn a_port_is_shared_only_if_both_sides_want_it() {
        for is_shared in [true, false] {
            let bind = |port| {
                let address = Address::Tcp { host: "127.0.0.1".to_owned(), port };
                BoundListener::bind(&address, is_shared)
            };
            let first = bind(0).unwrap();
            let url = first.url().unwrap();
            let (_, port) = url.rsplit_once(':').unwrap();
            assert_eq!(bind(port.parse().unwrap()).is_ok(), is_shared);
        }
    }
}
