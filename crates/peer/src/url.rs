//! The URLs of members, and their comparison by the addresses that their host names have.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;

pub use kvorum_types::{Address, Scheme, ServerUrl, UrlError};

/// True when two sorted lists name the same addresses, either literally or after host names are resolved, which blocks.
pub fn have_same_addresses(these: &[ServerUrl], those: &[ServerUrl]) -> bool {
    these.len() == those.len()
        && (these == those
            || these.iter().all(|url| those.iter().any(|other| is_same_address(url, other))))
}

fn is_same_address(url: &ServerUrl, other: &ServerUrl) -> bool {
    if url == other {
        return true;
    }
    let (Address::Tcp { host, port }, Address::Tcp { host: other_host, port: other_port }) =
        (url.address(), other.address())
    else {
        return false;
    };
    let resolve = |host: &str, port: u16| -> BTreeSet<_> {
        (host, port).to_socket_addrs().map(Iterator::collect).unwrap_or_default()
    };
    url.scheme() == other.scheme()
        && port == other_port
        && !resolve(host, *port).is_disjoint(&resolve(other_host, *other_port))
}
