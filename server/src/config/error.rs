//! Errors of the configuration.

use kvorum_peer::url::UrlError;
use kvorum_tls::ProtocolError;

/// Error in the command line, the environment, or the configuration they describe.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// An argument that is neither a flag nor a subcommand.
    #[error("{0:?} is not a valid flag")]
    NotAFlag(String),
    /// Dashes without a flag name.
    #[error("bad flag syntax: {0}")]
    BadSyntax(String),
    /// A flag that neither kvorum nor etcd has.
    #[error("flag provided but not defined: --{flag}; the nearest is --{nearest}")]
    UnknownFlag {
        /// The flag as given, without dashes.
        flag: String,
        /// The known flag with the most similar spelling.
        nearest: &'static str,
    },
    /// Flags of some etcd version that kvorum lacks, in the form they were set: `--auto-tls` or `ETCD_AUTO_TLS`.
    #[error("not supported by kvorum: {}", .0.join(", "))]
    Unsupported(Vec<String>),
    /// A subcommand that etcd has and kvorum lacks.
    #[error("etcd's subcommand {0:?} is not supported by kvorum")]
    UnsupportedCommand(String),
    /// The last flag on the command line has no value.
    #[error("flag needs an argument: --{0}")]
    MissingValue(String),
    /// An argument or a variable that is not UTF-8.
    #[error("{0} is not valid UTF-8")]
    NotUnicode(String),
    /// Flags that are missing or do not fit together. The text says which.
    #[error("{0}")]
    Usage(&'static str),
    /// A value that is invalid for its flag.
    #[error("invalid value {value:?} for {source_name}: {reason}")]
    BadValue {
        /// The flag or the environment variable, as written.
        source_name: String,
        /// The invalid value.
        value: String,
        /// The expected kind of value.
        reason: BadValue,
    },
    /// One flag set to two different values.
    #[error("{first} and {second} differ: set only one of them")]
    Conflict {
        /// The first source with its value.
        first: String,
        /// The second source with its value.
        second: String,
    },
    /// A listen URL with a host name; an IP address is needed to bind a socket.
    #[error("expected IP in URL for binding ({0})")]
    Unbindable(String),
    /// An advertised URL without a host.
    #[error("--{flag} {urls:?} must be \"host:port\" (unexpected empty host ({url}))")]
    NoHost {
        /// The flag.
        flag: &'static str,
        /// All URLs of the flag.
        urls: String,
        /// The URL without a host.
        url: String,
    },
    /// A URL that requires TLS, and no certificate.
    #[error(
        "TLS key/cert ({}) must be provided for {} url {url} with HTTPS scheme",
        key_pair_of(.flag),
        port_of(.flag)
    )]
    Tls {
        /// The flag.
        flag: &'static str,
        /// The URL.
        url: String,
    },
    /// A duration of zero.
    #[error("--{0} must be >0 (set to 0ms)")]
    ZeroTime(&'static str),
    /// The election timeout is below five heartbeats: elections would start although there is a leader.
    #[error(
        "--election-timeout[{election}ms] should be at least as 5 times as \
         --heartbeat-interval[{heartbeat}ms]"
    )]
    ElectionTooShort {
        /// Election timeout in milliseconds.
        election: u64,
        /// Heartbeat interval in milliseconds.
        heartbeat: u64,
    },
    /// The election timeout is over 50 seconds: a dead leader would go unnoticed.
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u64),
    /// The default advertised URL would name an address that nobody serves.
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    AdvertiseUnset,
    /// A number above its limit.
    #[error("--{flag}[{value}] is too large, at most {most} is possible")]
    TooLarge {
        /// The flag.
        flag: &'static str,
        /// The given value.
        value: u64,
        /// The limit.
        most: u64,
    },
    /// `--initial-cluster` does not include this member.
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NoLocalMember(String),
    /// A URL appears twice in `--initial-cluster`.
    #[error("initial cluster {0} has duplicate url")]
    DuplicateUrl(String),
    /// `--initial-cluster` has a URL for this member that it does not advertise.
    #[error(
        "--initial-cluster has {missing} but missing from --initial-advertise-peer-urls={urls}"
    )]
    NotAdvertised {
        /// The missing URLs, as `name=url`.
        missing: String,
        /// The advertised URLs.
        urls: String,
    },
    /// The member advertises a URL that `--initial-cluster` does not have for it.
    #[error(
        "--initial-advertise-peer-urls has {missing} but missing from --initial-cluster={cluster}"
    )]
    NotInCluster {
        /// The missing URLs.
        missing: String,
        /// This member's entries in `--initial-cluster`.
        cluster: String,
    },
    /// A setting would leave the data or a secret unprotected.
    #[error(transparent)]
    Protection(#[from] ProtectionError),
}

/// A setting that asks for protection and cannot give it, or that would reveal a secret. Flags are named without dashes.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ProtectionError {
    /// Settings that the member would ignore. Each has a line of the message.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Ignored(Vec<IgnoredProtection>),
    /// Certificates are demanded on a port without TLS.
    #[error(
        "--{flag} demands certificates, but --{urls_flag} has no https URL, so everybody would be admitted there. Use https or \
         unixs in --{urls_flag}, or remove --{flag}"
    )]
    NoTlsUrl {
        /// The flag that demands certificates.
        flag: &'static str,
        /// The flag with the URLs of the port.
        urls_flag: &'static str,
    },
    /// Certificates are demanded on the sockets of an embedding program, which use TLS only if the member has a certificate.
    #[error(
        "--{flag} demands certificates, but the given sockets would not use TLS. Set `certificate` in the port's TLS settings"
    )]
    NoCertificate {
        /// The flag of the setting that demands certificates.
        flag: &'static str,
    },
    /// Certificates are to be checked, and no CA is named.
    #[error(
        "--{flag} keeps no stranger out without a CA of your own. Name that CA in --{ca_flag}, which in a configuration file is \
         {ca_key}"
    )]
    NoCa {
        /// The flag that needs the CA.
        flag: &'static str,
        /// The flag for the CA.
        ca_flag: &'static str,
        /// The key for the CA in a configuration file, and its section.
        ca_key: String,
    },
    /// A CA for peers is named, and the member would not check their certificates.
    #[error(
        "with --peer-auto-tls, this member would connect to peers without checking them against --peer-trusted-ca-file. Set \
         --peer-cert-file and --peer-key-file instead of --peer-auto-tls"
    )]
    UncheckedPeers,
    /// A key or a token stands where the path of its file belongs.
    #[error(
        "--{flag} takes the path of a file, and was given a secret. Write the secret to a file, and name that file"
    )]
    SecretAsPath {
        /// The flag.
        flag: &'static str,
    },
    /// The file with a password is missing, and its path may be the password.
    #[error(
        "the file in --{flag} does not exist. Its path is not shown, because it may be the secret that belongs into the file"
    )]
    MissingSecretFile {
        /// The flag.
        flag: &'static str,
    },
}

/// A setting that asks for protection, and that the member would ignore.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[error("{setting} asks for protection, but would be ignored: {reason}. {remedy}")]
#[non_exhaustive]
pub struct IgnoredProtection {
    /// The flag, the variable, or the key with its file and line.
    pub setting: String,
    /// The reason why it would be ignored.
    pub reason: &'static str,
    /// The way to write it.
    pub remedy: String,
}

/// Description of a valid value.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum BadValue {
    /// Not a number, negative, or beyond 64 bits.
    #[error("it must be a whole number")]
    Number,
    /// Not a duration, or negative.
    #[error("it must be a time such as 10m or 100ms")]
    Time,
    /// A duration below the minimum.
    #[error("it must be at least {0:?}")]
    ShortTime(std::time::Duration),
    /// A number outside its range.
    #[error("it must be a whole number from {0} to {1}")]
    NumberRange(u64, u64),
    /// Not a duration, or one outside its range.
    #[error("it must be a time from {0:?} to {1:?}, such as 10s or 5m{2}")]
    TimeRange(std::time::Duration, std::time::Duration, &'static str),
    /// Not a size in bytes, or one below the minimum.
    #[error(
        "it must be a number of bytes such as 1073741824, 512MiB or 4GiB, at least 64MiB, or 0 for no limit"
    )]
    Bytes,
    /// Not a boolean.
    #[error("it must be true or false")]
    Switch,
    /// Not one of the allowed words.
    #[error("it must be one of {0}")]
    Choice(&'static str),
    /// Not a URL.
    #[error(transparent)]
    Url(UrlError),
    /// A domain whose SRV records do not name the initial members.
    #[error("its SRV records do not name the initial members: {0}")]
    NoMembers(String),
    /// Not a size, or negative.
    #[error("{}", kvorum_types::BadSize)]
    Size,
    /// A duration that is finer than the unit of its flag.
    #[error("it must be a multiple of {0:?}")]
    TimeStep(std::time::Duration),
}

impl ConfigError {
    /// The exit code, as in etcd: 2 for a command line that cannot be parsed, 1 for invalid settings.
    pub fn exit_code(&self) -> i32 {
        match self {
            ConfigError::BadSyntax(_)
            | ConfigError::UnknownFlag { .. }
            | ConfigError::Unsupported(_)
            | ConfigError::MissingValue(_)
            | ConfigError::NotUnicode(_)
            | ConfigError::Usage(_) => 2,
            _ => 1,
        }
    }
}

/// An error in the settings of TLS. The texts are etcd's where it has one.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityError {
    /// A certificate without its key, or a key without its certificate.
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    HalfKeyPair {
        /// The certificate's file.
        cert: String,
        /// The key's file.
        key: String,
    },
    /// A certificate to show to servers without its key, or the reverse.
    #[error(
        "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: {cert}"
    )]
    HalfClientKeyPair {
        /// The certificate's file.
        cert: String,
        /// The key's file.
        key: String,
    },
    /// Both common names and host names are allowed, and a certificate is checked for one kind.
    #[error(
        "AllowedCNs and AllowedHostnames are mutually exclusive (cns={common_names:?}, hostnames={hostnames:?})"
    )]
    TwoKindsOfNames {
        /// The common names.
        common_names: Vec<String>,
        /// The host names.
        hostnames: Vec<String>,
    },
    /// Versions of TLS or cipher suites that do not exist or do not fit together.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// A validity of no years, or of too many.
    #[error("--self-signed-cert-validity must be a number of years from 1 to 1000")]
    SelfSignedValidity,
}

/// The error of a domain whose SRV records do not name the initial members.
pub(crate) fn no_members(domain: &str, reasons: String) -> ConfigError {
    ConfigError::BadValue {
        source_name: "--discovery-srv".to_owned(),
        value: domain.to_owned(),
        reason: BadValue::NoMembers(reasons),
    }
}

/// The flags that set the certificate of a listen URL.
fn key_pair_of(flag: &str) -> &'static str {
    match flag {
        "listen-peer-urls" => "--peer-cert-file, --peer-key-file",
        _ => "--cert-file, --key-file",
    }
}

/// The port of a flag such as `listen-client-urls`.
fn port_of(flag: &str) -> &str {
    flag.split('-').nth(1).unwrap_or(flag)
}
