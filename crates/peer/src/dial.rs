//! Opens a socket to a peer's URL.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::time::timeout;

use super::attempts::first_success;
use super::tls::PeerTls;
use super::{CONNECT_TIME_MAX, DEAD_TIME_MAX};
use crate::socket::Socket;
use crate::url::{Address, ServerUrl};

/// Connects to one URL, whose host name may resolve to several addresses. The kernel closes the connection when the
/// peer is dead.
pub(super) async fn dial(
    from: Option<IpAddr>,
    url: &ServerUrl,
    tls: &PeerTls,
) -> io::Result<Socket> {
    let socket = dial_plain(from, url).await?;
    if url.is_tls() { within_limit(tls.connect(url, socket)).await } else { Ok(socket) }
}

/// Like [`dial`], up to the TLS handshake.
pub(super) async fn dial_plain(from: Option<IpAddr>, url: &ServerUrl) -> io::Result<Socket> {
    let addresses = within_limit(resolve(url.address())).await?;
    let connect = |address| within_limit(Socket::connect_from(from, address));
    let attempts: Vec<_> = addresses.iter().map(connect).collect();
    let socket = first_success(attempts, |_| false).await?;
    socket.set_nodelay()?;
    socket.set_liveness(DEAD_TIME_MAX)?;
    Ok(socket)
}

/// Resolves a host name.
async fn resolve(address: &Address) -> io::Result<Vec<Address>> {
    let Address::Tcp { host, port } = address else { return Ok(vec![address.clone()]) };
    let found = tokio::net::lookup_host((host.as_str(), *port)).await?;
    let as_host = |found: SocketAddr| {
        // The text form keeps the zone of a link-local address.
        let text = found.to_string();
        let host = text.rsplit_once(':').map_or(&*text, |(host, _)| host);
        Address::Tcp { host: host.trim_matches(['[', ']']).to_owned(), port: *port }
    };
    Ok(found.map(as_host).collect())
}

async fn within_limit<T>(connecting: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(CONNECT_TIME_MAX, connecting).await?
}
