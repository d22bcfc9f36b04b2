//! Settings of plain HTTP for clients: the JSON gateway, the web pages that may use it, and URLs of its own.
//!
//! | `--cors` | web pages that may use the gateway | and read `/health`, `/version`, `/metrics` |
//! |---|---|---|
//! | not set | those that the member itself serves | all |
//! | `*` | all | all |
//! | `https://a.example,http://b.example:8080` | these | these |
//!
//! In etcd all pages may do all of it unless `--cors` says otherwise, so any page that an operator visits can write to
//! a member that the browser reaches.

use std::collections::BTreeSet;

use kvorum_peer::url::ServerUrl;

use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::{Settings, join};

/// Settings of plain HTTP for clients.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct GatewayOptions {
    /// Serves etcd's API as JSON, below `/v3/`. On by default, if the feature `gateway` is.
    pub is_enabled: bool,
    /// The web pages that may use it.
    pub origins: Origins,
    /// Host names that requests without TLS may be for; empty for any. The owner of a web page can give its name the
    /// address of a member, and so make a browser take both for one server.
    pub hosts: BTreeSet<String>,
    /// URLs for HTTP alone. If there are any, the client URLs serve gRPC alone.
    pub listen_http_urls: Vec<ServerUrl>,
    /// Serves profiles of the process, below `/debug/pprof/`.
    pub has_profiles: bool,
    /// The console, below `/console/`.
    pub console: ConsoleAccess,
}

/// The use of the console.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum ConsoleAccess {
    /// There is no console.
    #[default]
    Off,
    /// Look at the cluster.
    Read,
    /// Put and delete keys too.
    Write,
}

/// A set of web pages, by the server that they come from.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Origins {
    /// Pages that the member itself serves.
    #[default]
    Own,
    /// All pages.
    Any,
    /// Pages from these servers, each with its scheme and without a default port: `https://a.example`.
    Listed(BTreeSet<String>),
}

impl Default for GatewayOptions {
    fn default() -> GatewayOptions {
        GatewayOptions {
            is_enabled: cfg!(feature = "gateway"),
            origins: Origins::Own,
            hosts: BTreeSet::new(),
            listen_http_urls: Vec::new(),
            has_profiles: false,
            console: ConsoleAccess::Off,
        }
    }
}

/// Normalises what a browser sends as `Origin`: a scheme, a host, and a port unless it is the scheme's own.
pub(crate) fn normalize_origin(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let (scheme, authority) = text.split_once("://")?;
    let default_port = match scheme {
        "http" => ":80",
        "https" => ":443",
        _ => return None,
    };
    let host = authority.strip_suffix(default_port).unwrap_or(authority);
    let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    (!host.is_empty() && host.bytes().all(is_host)).then(|| format!("{scheme}://{host}"))
}

pub(crate) fn gateway(settings: &Settings) -> Result<GatewayOptions, ConfigError> {
    let hosts = settings.text("host-whitelist").unwrap_or_default().split(',').map(str::trim);
    let mut hosts: BTreeSet<String> =
        hosts.filter(|host| !host.is_empty()).map(str::to_ascii_lowercase).collect();
    if hosts.contains("*") {
        hosts.clear();
    }
    let listen_http_urls = settings.urls("listen-client-http-urls")?.unwrap_or_default();
    if let Some(url) = listen_http_urls.iter().find(|url| !url.is_bindable()) {
        return Err(ConfigError::Unbindable(url.to_string()));
    }
    Ok(GatewayOptions {
        is_enabled: settings.switch_or("enable-grpc-gateway", cfg!(feature = "gateway"))?,
        origins: settings.read("cors", origins)?.unwrap_or_default(),
        hosts,
        listen_http_urls,
        has_profiles: settings.switch("enable-pprof")?,
        console: settings.read("console", console)?.unwrap_or_default(),
    })
}

fn console(text: &str) -> Result<ConsoleAccess, BadValue> {
    match text {
        "" | "off" => Ok(ConsoleAccess::Off),
        "read" => Ok(ConsoleAccess::Read),
        "write" => Ok(ConsoleAccess::Write),
        _ => Err(BadValue::Choice("off, read or write")),
    }
}

fn origins(text: &str) -> Result<Origins, BadValue> {
    const ALLOWED: &str =
        "*, a list of servers such as https://a.example,http://b.example:8080 without paths";
    match text {
        "" => Ok(Origins::Own),
        "*" => Ok(Origins::Any),
        list => {
            let listed = list.split(',').map(normalize_origin).collect::<Option<_>>();
            listed.map(Origins::Listed).ok_or(BadValue::Choice(ALLOWED))
        }
    }
}

/// Warnings about settings that allow more than one may think, or less.
pub(crate) fn warnings(gateway: &GatewayOptions, client_urls: &[ServerUrl]) -> Vec<String> {
    let mut warnings = Vec::new();
    if !gateway.listen_http_urls.is_empty() {
        warnings.push(format!(
            "{} serves gRPC alone: --listen-client-http-urls is set, so health, metrics and the JSON gateway are there",
            join(client_urls)
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::config::{Command, read};

    #[test]
    fn an_origin_is_a_scheme_and_a_host_with_its_port() {
        for (text, origin) in [
            ("https://A.example", Some("https://a.example")),
            ("https://a.example:443", Some("https://a.example")),
            ("http://a.example:443", Some("http://a.example:443")),
            ("http://[::1]:80", Some("http://[::1]")),
            ("http://127.0.0.1:2379", Some("http://127.0.0.1:2379")),
            ("null", None),
            ("a.example", None),
            ("file://", None),
            ("https://", None),
            ("https://a.example/", None),
            ("https://user@a.example", None),
            ("https://a.example?b", None),
            ("ftp://a.example", None),
        ] {
            assert_eq!(normalize_origin(text).as_deref(), origin, "{text}");
        }
    }

    #[test]
    fn a_value_that_names_no_server_is_refused() {
        assert_eq!(origins(""), Ok(Origins::Own));
        assert_eq!(origins("*"), Ok(Origins::Any));
        let both = ["http://b.example:8080".to_owned(), "https://a.example".to_owned()];
        let listed = origins("https://a.example,http://b.example:8080");
        assert_eq!(listed, Ok(Origins::Listed(both.into())));
        for bad in ["https://a.example/x", "a.example", "*,https://a.example", "https://a,"] {
            assert!(origins(bad).is_err(), "{bad}");
        }
    }

    fn parsed(arguments: &[&str]) -> Result<GatewayOptions, String> {
        let request = read(arguments.iter().map(OsString::from), std::iter::empty());
        match request.map_err(|error| error.to_string())?.command {
            Command::Serve(options) => Ok(options.0.gateway),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_flags_are_etcds() {
        assert_eq!(parsed(&[]), Ok(GatewayOptions::default()));
        let flags = [
            "--enable-grpc-gateway=false",
            "--cors=*",
            "--host-whitelist=DB.example,127.0.0.1",
            "--listen-client-http-urls=http://127.0.0.1:1",
            "--enable-pprof",
            "--console=read",
        ];
        let expected = GatewayOptions {
            is_enabled: false,
            origins: Origins::Any,
            hosts: ["db.example", "127.0.0.1"].map(str::to_owned).into(),
            listen_http_urls: vec![ServerUrl::http("127.0.0.1", 1)],
            has_profiles: true,
            console: ConsoleAccess::Read,
        };
        assert_eq!(parsed(&flags), Ok(expected));
        assert_eq!(parsed(&["--host-whitelist=a,*"]), Ok(GatewayOptions::default()));
        for (flag, reason) in [
            ("--cors=a.example", "a list of servers such as https://a.example"),
            ("--listen-client-http-urls=https://127.0.0.1:1", "https://127.0.0.1:1"),
            ("--listen-client-http-urls=http://a.example:1", "a.example"),
            ("--console=yes", "off, read or write"),
        ] {
            let refused = parsed(&[flag]).unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
