//! Global flags, which every command accepts, and their environment variables.
//!
//! The global flag `--some-flag` can also be given as the variable `ETCDCTL_SOME_FLAG`. If both are given, the command
//! fails, as with etcdctl, since it is not clear which one is meant.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use kvorum_client::{Config, Credentials, TlsConfig};

use crate::failure::{Failure, Result};
use crate::flags;
use crate::go::quote::quoted;
use crate::go::{duration, number};

/// Heading of the global flags in help.
const HEADING: &str = "Global options, which variables can set too, such as ETCDCTL_ENDPOINTS";

/// Prefix of the environment variables.
const PREFIX: &str = "ETCDCTL_";

/// Variables that are not global flags: etcdctl's choice of an API, of which only one is left, and the arguments of
/// `watch`.
const OTHER_VARIABLES: [&str; 3] = ["ETCDCTL_API", "ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// gRPC raises etcdctl's interval to this as well. By default a server closes a connection that is pinged more often than
/// every 5 s during a call without a response.
const KEEP_ALIVE_INTERVAL_MIN: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(6);

/// The kind of a global flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Text,
    /// Several values, separated by commas or given by repeating the flag.
    List,
    Time,
    Switch,
    /// A number of bytes; 0 stands for the default.
    Bytes,
    /// The path of a file, which must not be empty.
    File,
    /// A flag that etcdctl has and kvorumctl does not support. Only a value that changes nothing is accepted, and help
    /// does not list the flag.
    Unsupported {
        harmless: &'static str,
    },
}

/// Name, kind and help of every global flag, sorted by name.
const GLOBAL_FLAGS: [(&str, Kind, &str); 23] = [
    ("auth-jwt-token", Kind::Text, "token to send in place of user and password, such as a JWT"),
    (
        "auth-jwt-token-file",
        Kind::File,
        "file with that token, which is read again when it changes; not in etcdctl",
    ),
    (
        "cacert",
        Kind::File,
        "CA certificates to check servers with, in PEM [default: those of the system]",
    ),
    ("cert", Kind::File, "certificate to show to servers, in PEM"),
    (
        "command-timeout",
        Kind::Time,
        "time limit of a command [default: 5s, none for defrag and snapshot save]",
    ),
    ("debug", Kind::Switch, "print the settings in use to standard error"),
    ("dial-timeout", Kind::Time, "timeout of one attempt to connect [default: 2s]"),
    (
        "discovery-srv",
        Kind::Unsupported { harmless: "" },
        "domain to ask for SRV records (not supported yet)",
    ),
    (
        "discovery-srv-name",
        Kind::Unsupported { harmless: "" },
        "service to ask for in SRV records (not supported yet)",
    ),
    (
        "endpoints",
        Kind::List,
        "endpoints of the servers, separated by commas [default: 127.0.0.1:2379]",
    ),
    ("hex", Kind::Switch, "print keys and values as hexadecimal bytes"),
    (
        "insecure-discovery",
        Kind::Unsupported { harmless: "true" },
        "accept SRV records of plain HTTP (not supported yet)",
    ),
    (
        "insecure-skip-tls-verify",
        Kind::Switch,
        "accept every certificate of a server, so that others can read and change everything",
    ),
    (
        "insecure-transport",
        Kind::Switch,
        "connect without TLS to endpoints without a scheme, unless a certificate is given [default: true]",
    ),
    (
        "keepalive-time",
        Kind::Time,
        "interval of pings on a connection in use, at least 10s [default: 10s]",
    ),
    ("keepalive-timeout", Kind::Time, "timeout of a ping [default: 6s]"),
    ("key", Kind::File, "key of the certificate, in PEM"),
    ("max-recv-bytes", Kind::Bytes, "size limit of an answer in bytes [default: 2147483647]"),
    ("max-request-bytes", Kind::Bytes, "size limit of a request in bytes [default: 2097152]"),
    ("password", Kind::Text, "the user's password"),
    (
        "server-name",
        Kind::Text,
        "name that servers' certificates must have (the endpoint's host); not in etcdctl",
    ),
    ("user", Kind::Text, "user, or user:password; the password is asked for if it is not given"),
    (
        "write-out",
        Kind::Text,
        "output format: simple, json, fields, table or protobuf [default: simple]",
    ),
];

/// Returns the global flags, for the root command.
pub fn arguments() -> impl Iterator<Item = Arg> {
    GLOBAL_FLAGS.into_iter().map(|(name, kind, help)| {
        let flag = match kind {
            Kind::List => flags::list(name, help),
            Kind::Switch => flags::switch(name, help).value_parser(checked(kind)),
            Kind::Unsupported { harmless } if !harmless.is_empty() => {
                flags::switch(name, help).value_parser(checked(Kind::Switch))
            }
            _ => flags::text(name, help).value_parser(checked(kind)),
        };
        let short = match name {
            "write-out" => Some('w'),
            "discovery-srv" => Some('d'),
            _ => None,
        };
        let is_supported = !matches!(kind, Kind::Unsupported { .. });
        let flag = flag.short(short).value_name(kind.value_name());
        flag.global(true).hide(!is_supported).help_heading(HEADING)
    })
}

/// Returns a parser that checks a value but keeps its text.
fn checked(kind: Kind) -> impl Fn(&str) -> Result<String, String> + Clone + Send + Sync + 'static {
    move |text| kind.check(text).map(|()| text.to_string())
}

impl Kind {
    /// The word that stands for the value in help.
    fn value_name(self) -> &'static str {
        match self {
            Kind::Text | Kind::Unsupported { .. } => "VALUE",
            Kind::List => "LIST",
            Kind::Time => "DURATION",
            Kind::Switch => "BOOL",
            Kind::Bytes => "N",
            Kind::File => "FILE",
        }
    }

    fn check(self, text: &str) -> Result<(), String> {
        match self {
            Kind::Time => duration::parse(text).map(drop),
            Kind::Switch => number::parse_bool(text).map(drop),
            Kind::Bytes => match flags::parse_bytes(text)? {
                0.. => Ok(()),
                _ => Err("it must not be negative".to_owned()),
            },
            Kind::Text | Kind::List | Kind::File | Kind::Unsupported { .. } => Ok(()),
        }
    }
}

/// The values of the global flags, from the command line or the environment.
#[derive(Debug)]
pub struct Globals {
    /// Values in the order of `GLOBAL_FLAGS`; `None` if not given.
    given: Vec<Option<String>>,
}

impl Globals {
    /// Combines the command line with the environment.
    pub fn read(
        matches: &ArgMatches,
        variables: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Globals> {
        let mut given: Vec<Option<String>> =
            GLOBAL_FLAGS.iter().map(|(name, _, _)| from_command_line(matches, name)).collect();
        let mut variables: Vec<(String, String)> = variables
            .map(|(name, value)| (lossy(&name), lossy(&value)))
            .filter(|(name, _)| name.starts_with(PREFIX))
            .collect();
        variables.sort();
        for (variable, value) in variables {
            match GLOBAL_FLAGS.iter().position(|(name, _, _)| variable_name(name) == variable) {
                Some(flag) if given[flag].is_some() => return Err(conflict(&variable)),
                Some(flag) if !value.is_empty() => {
                    GLOBAL_FLAGS[flag].1.check(&value).map_err(|error| {
                        let value = quoted(value.as_bytes());
                        Failure::error(format!("invalid value {value} for {variable}: {error}"))
                    })?;
                    given[flag] = Some(value);
                }
                Some(_) => {}
                None if OTHER_VARIABLES.contains(&variable.as_str()) => {}
                None => errln!("Warning: unrecognized environment variable {variable}"),
            }
        }
        let globals = Globals { given };
        globals.refuse_unsupported()?;
        globals.check_files()?;
        Ok(globals)
    }

    fn refuse_unsupported(&self) -> Result {
        for ((name, kind, _), given) in GLOBAL_FLAGS.iter().zip(&self.given) {
            let (Kind::Unsupported { harmless }, Some(value)) = (kind, given) else { continue };
            let same = match number::parse_bool(harmless) {
                Ok(harmless) => number::parse_bool(value) == Ok(harmless),
                Err(_) => value == harmless,
            };
            if !same {
                return Err(Failure::usage(format!("--{name} is not supported yet")));
            }
        }
        Ok(())
    }

    /// Refuses empty paths, and a certificate without its key or the reverse, in etcdctl's words.
    fn check_files(&self) -> Result {
        for (name, _, _) in GLOBAL_FLAGS.iter().filter(|(_, kind, _)| *kind == Kind::File) {
            if self.text(name) == Some("") {
                return Err(Failure::usage(format!("empty string is passed to --{name} option")));
            }
        }
        match (self.text("key"), self.text("cert")) {
            (Some(_), Some(_)) | (None, None) => Ok(()),
            (key, cert) => {
                let key = key.unwrap_or_default();
                let cert = cert.unwrap_or_default();
                let message =
                    format!("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]");
                Err(Failure::usage(message))
            }
        }
    }

    /// Returns the settings of TLS; `None` if no flag asks for it. As with etcdctl, endpoints without a scheme then use
    /// TLS, but not if the only such flag is `--insecure-skip-tls-verify`.
    pub fn tls(&self) -> Option<TlsConfig> {
        let path = |name| self.text(name).map(PathBuf::from);
        let server_name = self.text("server-name").filter(|name| !name.is_empty());
        let tls = TlsConfig {
            ca_file: path("cacert"),
            certificate: path("cert").zip(path("key")),
            server_name: server_name.map(str::to_owned),
            ..TlsConfig::default()
        };
        let is_insecure =
            self.text("insecure-transport").is_none_or(|text| number::parse_bool(text) == Ok(true));
        let without_scheme = tls != TlsConfig::default() || !is_insecure;
        let skip_verification = self.is_on("insecure-skip-tls-verify");
        (without_scheme || skip_verification).then_some(TlsConfig {
            skip_verification,
            without_scheme,
            ..tls
        })
    }

    fn text(&self, name: &str) -> Option<&str> {
        let flag = GLOBAL_FLAGS.iter().position(|(known, _, _)| *known == name)?;
        self.given[flag].as_deref()
    }

    fn time(&self, name: &str, default: Duration) -> Duration {
        self.text(name).and_then(|text| duration::parse(text).ok()).unwrap_or(default)
    }

    /// A number of bytes, or `default` if it is 0 or not given.
    fn bytes(&self, name: &str, default: usize) -> usize {
        let given = self.text(name).and_then(|text| flags::parse_bytes(text).ok());
        given
            .and_then(|bytes| usize::try_from(bytes).ok())
            .filter(|bytes| *bytes > 0)
            .unwrap_or(default)
    }

    fn is_on(&self, name: &str) -> bool {
        self.text(name).is_some_and(|text| number::parse_bool(text) == Ok(true))
    }

    /// Returns the endpoints of the servers.
    pub fn endpoints(&self) -> Vec<String> {
        let text = self.text("endpoints").unwrap_or(DEFAULT_ENDPOINT);
        if text.is_empty() {
            return Vec::new();
        }
        text.split(',').map(|endpoint| endpoint.trim().to_string()).collect()
    }

    /// Returns the name of the output format.
    pub fn write_out(&self) -> &str {
        self.text("write-out").unwrap_or("simple")
    }

    /// True if keys and values are printed in hexadecimal.
    pub fn hex(&self) -> bool {
        self.is_on("hex")
    }

    /// True if the settings are to be printed.
    pub fn debug(&self) -> bool {
        self.is_on("debug")
    }

    /// Returns the settings in the form of environment variables, without user, password and token.
    pub fn shown(&self) -> Vec<String> {
        let hidden = |name: &str| matches!(name, "auth-jwt-token" | "password" | "user");
        GLOBAL_FLAGS
            .iter()
            .zip(&self.given)
            .filter(|((name, _, _), given)| given.is_some() && !hidden(name))
            .map(|((name, _, _), given)| {
                format!("{}={}", variable_name(name), given.as_deref().unwrap_or_default())
            })
            .collect()
    }

    /// Returns the token to send, if one was given. User and password then do not count.
    pub fn token(&self) -> Option<&str> {
        self.text("auth-jwt-token").filter(|token| !token.is_empty())
    }

    /// Returns the file with the token, if one was given.
    pub fn token_file(&self) -> Option<&str> {
        self.text("auth-jwt-token-file")
    }

    /// Returns the user, and the password if it was given.
    pub fn user(&self) -> Option<(&str, Option<&str>)> {
        let user = self.text("user").filter(|user| !user.is_empty())?;
        match self.text("password").filter(|password| !password.is_empty()) {
            Some(password) => Some((user, Some(password))),
            None => match user.split_once(':') {
                Some((user, password)) => Some((user, Some(password))),
                None => Some((user, None)),
            },
        }
    }

    /// Returns the time limit of the command, if the user set one.
    pub fn time_limit(&self) -> Option<Duration> {
        self.text("command-timeout").and_then(|text| duration::parse(text).ok())
    }

    /// Returns the client's configuration.
    pub fn config(&self, credentials: Option<Credentials>) -> Config {
        let mut config = Config::new(self.endpoints());
        config.request_timeout = self.time_limit().unwrap_or(COMMAND_TIMEOUT);
        config.dial_timeout = self.time("dial-timeout", DIAL_TIMEOUT);
        let interval = self.time("keepalive-time", KEEP_ALIVE_INTERVAL_MIN);
        config.keep_alive_interval = Some(interval.max(KEEP_ALIVE_INTERVAL_MIN));
        config.keep_alive_timeout = self.time("keepalive-timeout", KEEP_ALIVE_TIMEOUT);
        config.request_bytes_max = self.bytes("max-request-bytes", config.request_bytes_max);
        config.response_bytes_max = self.bytes("max-recv-bytes", config.response_bytes_max);
        config.credentials = credentials;
        config
    }
}

fn from_command_line(matches: &ArgMatches, name: &str) -> Option<String> {
    if matches.value_source(name) != Some(ValueSource::CommandLine) {
        return None;
    }
    let values: Vec<&str> = matches.get_many::<String>(name)?.map(String::as_str).collect();
    Some(values.join(","))
}

fn variable_name(flag: &str) -> String {
    format!("{PREFIX}{}", flag.replace('-', "_").to_uppercase())
}

fn conflict(variable: &str) -> Failure {
    Failure::error(format!(
        "conflicting environment variable {variable} is shadowed by corresponding command-line flag \
             (either unset environment variable or disable flag)"
    ))
}

fn lossy(text: &OsString) -> String {
    text.to_string_lossy().into_owned()
}

#[cfg(test)]
#[path = "globals_tests.rs"]
mod tests;
