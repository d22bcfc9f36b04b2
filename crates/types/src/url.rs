//! URLs to listen on and to advertise.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;
use std::str::FromStr;

/// A URL in the syntax of etcd's flags: a scheme and an address, no path, no query.
///
/// - Ordered and displayed by its text, because ids are derived from the sorted texts.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ServerUrl {
    text: String,
    scheme: Scheme,
    address: Address,
}

/// URL scheme; etcd has these four.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Scheme {
    /// TCP.
    Http,
    /// TCP with TLS.
    Https,
    /// A Unix socket.
    Unix,
    /// A Unix socket with TLS.
    Unixs,
}

/// The address of a [`ServerUrl`].
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Address {
    /// A host name or IP address (without brackets) and a port.
    Tcp {
        /// Empty if the URL has only a port.
        host: String,
        /// 0 lets the system choose a free port.
        port: u16,
    },
    /// The path of a socket file.
    Unix(PathBuf),
}

/// Error for a text that is not a [`ServerUrl`].
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// No URL where at least one is needed.
    #[error("no valid URLs given")]
    Missing,
    /// An unknown scheme, or none.
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    /// No port, a port above 65535, or a stray colon.
    #[error("URL address does not have the form \"host:port\": {0}")]
    HostPort(String),
    /// A port that is not a number.
    #[error("URL address does not have the form \"host:port\": {url}")]
    Port {
        /// The whole URL.
        url: String,
        /// The text after the host's colon.
        port: String,
    },
    /// Something follows the port.
    #[error("URL must not contain a path: {0}")]
    Path(String),
    /// A Unix socket without a path.
    #[error("URL does not name a socket file: {0}")]
    Socket(String),
}

impl ServerUrl {
    /// A plain TCP URL.
    pub fn http(host: &str, port: u16) -> ServerUrl {
        ServerUrl::tcp(Scheme::Http, "http", host, port)
    }

    /// A TCP URL with TLS.
    pub fn https(host: &str, port: u16) -> ServerUrl {
        ServerUrl::tcp(Scheme::Https, "https", host, port)
    }

    fn tcp(scheme: Scheme, name: &str, host: &str, port: u16) -> ServerUrl {
        let bracketed = host.parse::<Ipv6Addr>().is_ok();
        let text = if bracketed {
            format!("{name}://[{host}]:{port}")
        } else {
            format!("{name}://{host}:{port}")
        };
        let address = Address::Tcp { host: host.to_owned(), port };
        ServerUrl { text, scheme, address }
    }

    /// The scheme, which tells Unix sockets and TLS apart from plain TCP.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// The address to listen on or to connect to.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// The URL as given, without surrounding blanks and with a lower-case scheme.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// True when connections use TLS.
    pub fn is_tls(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// The host, which a server's certificate must name. `localhost` for a socket file.
    pub fn host(&self) -> &str {
        match &self.address {
            Address::Tcp { host, .. } => host,
            Address::Unix(_) => "localhost",
        }
    }

    /// True when a socket can be bound to the URL: like etcd, this requires an IP address, `localhost` or a socket
    /// file.
    pub fn is_bindable(&self) -> bool {
        match &self.address {
            Address::Unix(_) => true,
            Address::Tcp { host, .. } => host == "localhost" || host.parse::<IpAddr>().is_ok(),
        }
    }

    /// True when the URL can be advertised, which requires a host.
    pub fn has_host(&self) -> bool {
        !matches!(&self.address, Address::Tcp { host, .. } if host.is_empty())
    }

    /// Parses a comma-separated list of at least one URL; sorts it and removes duplicates.
    pub fn parse_list(text: &str) -> Result<Vec<ServerUrl>, UrlError> {
        let mut urls = text.split(',').map(str::parse).collect::<Result<Vec<ServerUrl>, _>>()?;
        urls.sort();
        urls.dedup();
        Ok(urls)
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for ServerUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<ServerUrl, UrlError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(UrlError::Missing);
        }
        let (scheme, rest) =
            text.split_once(':').ok_or_else(|| UrlError::Scheme(text.to_owned()))?;
        let scheme_text = scheme.to_ascii_lowercase();
        let scheme = match scheme_text.as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(UrlError::Scheme(text.to_owned())),
        };
        let address = match scheme {
            Scheme::Http | Scheme::Https => parse_tcp(text, rest)?,
            Scheme::Unix | Scheme::Unixs => parse_socket(text, rest)?,
        };
        Ok(ServerUrl { text: format!("{scheme_text}:{rest}"), scheme, address })
    }
}

/// A URL without its scheme. It stays the same when TLS is switched on. A text without a scheme is returned as it is.
pub fn without_scheme(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address)
}

fn parse_tcp(text: &str, rest: &str) -> Result<Address, UrlError> {
    let host_port = || UrlError::HostPort(text.to_owned());
    let authority = rest.strip_prefix("//").ok_or_else(host_port)?;
    if authority.contains(['/', '?', '#', '@']) {
        return Err(UrlError::Path(text.to_owned()));
    }
    let (host, port) = authority.rsplit_once(':').ok_or_else(host_port)?;
    let port = port.parse::<u16>().map_err(|_| {
        // In `[::1]`, the last colon is within the host.
        match port.ends_with(']') || port.bytes().all(|byte| byte.is_ascii_digit()) {
            true => host_port(),
            false => UrlError::Port { url: text.to_owned(), port: port.to_owned() },
        }
    })?;
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) if inner.parse::<Ipv6Addr>().is_ok() => inner,
        None if !host.contains(['[', ']', ':', ' ']) => host,
        _ => return Err(host_port()),
    };
    Ok(Address::Tcp { host: host.to_owned(), port })
}

fn parse_socket(text: &str, rest: &str) -> Result<Address, UrlError> {
    // `unix:///a/b` and `unix:/a/b` name /a/b; `unix://a` names a file in the working directory.
    let path = rest.strip_prefix("//").unwrap_or(rest);
    if path.is_empty() {
        return Err(UrlError::Socket(text.to_owned()));
    }
    Ok(Address::Unix(PathBuf::from(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_etcd_reads_them() {
        let good = [
            ("http://127.0.0.1:2379", "127.0.0.1", 2379),
            (" http://localhost:2380 ", "localhost", 2380),
            ("HTTPS://host.example:1", "host.example", 1),
            ("http://[::1]:2379", "::1", 2379),
            ("http://:2379", "", 2379),
        ];
        for (text, host, port) in good {
            let url: ServerUrl = text.parse().unwrap();
            assert_eq!(url.address(), &Address::Tcp { host: host.to_owned(), port }, "{text}");
        }
        let socket: ServerUrl = "unix:///run/kvorum.sock".parse().unwrap();
        assert_eq!(socket.address(), &Address::Unix(PathBuf::from("/run/kvorum.sock")));
        assert_eq!("HTTPS://h:1".parse::<ServerUrl>().unwrap().as_str(), "https://h:1");
    }

    #[test]
    fn invalid_urls_are_refused_with_a_reason() {
        let bad = [
            ("", "no valid URLs given"),
            ("127.0.0.1:2379", "URL scheme must be http, https, unix, or unixs: 127.0.0.1:2379"),
            ("ftp://h:1", "URL scheme must be http, https, unix, or unixs: ftp://h:1"),
            ("http://h", "URL address does not have the form \"host:port\": http://h"),
            ("http://h:port", "URL address does not have the form \"host:port\": http://h:port"),
            ("http://h:70000", "URL address does not have the form \"host:port\": http://h:70000"),
            (
                "http://::1:2379",
                "URL address does not have the form \"host:port\": http://::1:2379",
            ),
            ("http://h:1/", "URL must not contain a path: http://h:1/"),
            ("http://h:1/p", "URL must not contain a path: http://h:1/p"),
            ("unix://", "URL does not name a socket file: unix://"),
        ];
        for (text, expected) in bad {
            assert_eq!(text.parse::<ServerUrl>().unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn a_list_is_sorted_and_without_repeats() {
        let urls = ServerUrl::parse_list("http://b:1,http://a:1, http://b:1").unwrap();
        let texts: Vec<_> = urls.iter().map(ServerUrl::as_str).collect();
        assert_eq!(texts, ["http://a:1", "http://b:1"]);
        assert_eq!(ServerUrl::parse_list("http://b:1,"), Err(UrlError::Missing));
    }

    #[test]
    fn built_urls_read_back_the_same() {
        for (host, port) in [("127.0.0.1", 1), ("::1", 2), ("localhost", 3)] {
            for url in [ServerUrl::http(host, port), ServerUrl::https(host, port)] {
                assert_eq!(url.as_str().parse(), Ok(url));
            }
        }
    }
}
