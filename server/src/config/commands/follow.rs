//! The arguments of `kvorum migrate` for a running etcd: following it, taking over from it, and the way back.
//!
//! ```text
//! kvorum migrate --from https://a:2379,https://b:2379 --data-dir NEW [flags of the member]
//! kvorum migrate status --data-dir NEW
//! kvorum migrate take-over --data-dir NEW [--force] [--stop-etcd COMMAND]
//! kvorum migrate back --from https://a:2379 --to FILE|URL
//! ```

use std::fmt;
use std::path::{Path, PathBuf};

use kvorum_peer::url::ServerUrl;
use kvorum_tls::{KeyPair, Settings as TlsSettings};
use kvorum_types::decode_text;

use super::migrate::{self, ConvertArguments, USAGE};
use crate::config::error::{BadValue, ConfigError, SecurityError};
use crate::config::flags::arguments::name_and_value;
use crate::config::model::MemberConfig;
use crate::config::request_error::RequestError;

/// A running cluster and the way to reach it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SourceSettings {
    /// The client URLs of its members.
    pub endpoints: Vec<ServerUrl>,
    /// The certificates for `https` URLs.
    pub tls: TlsSettings,
    /// The user, who needs the role `root`. `None`: there are no users, or a certificate names one.
    pub user: Option<SourceUser>,
}

/// A user with a password.
#[derive(Clone, Eq, PartialEq)]
pub struct SourceUser {
    /// The name.
    pub name: String,
    /// The password in clear text.
    pub password: String,
}

impl fmt::Debug for SourceUser {
    /// Leaves the password out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceUser").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Arguments of a request to a running `kvorum migrate`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct FollowRequest {
    /// The data directory of the new member.
    pub data_dir: PathBuf,
    /// The requested action.
    pub action: FollowAction,
    /// Takes over although clients may still use the etcd.
    pub is_forced: bool,
    /// The shell command that stops the etcd during a take-over.
    pub stop_etcd: Option<String>,
}

/// An action of a running `kvorum migrate`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum FollowAction {
    /// Say how far it is.
    Status,
    /// Stop the writes of the etcd, and begin to serve.
    TakeOver,
}

/// Arguments of `kvorum migrate back`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackSettings {
    /// The running kvorum.
    pub source: SourceSettings,
    /// The destination of its data.
    pub target: BackTarget,
    /// Lets an etcd take over as soon as it has everything. Otherwise it waits until the operator presses Enter.
    pub is_ready_at_once: bool,
    /// Lets an etcd take over although a member of the kvorum cannot pass requests on to it.
    pub is_forced: bool,
}

/// The destination of the data of a kvorum.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum BackTarget {
    /// A file for `etcdutl snapshot restore`, with everything up to the last write.
    File(PathBuf),
    /// A file for an etcd that is to replicate the kvorum, which continues to accept writes.
    Copy(PathBuf),
    /// The client URLs of an etcd that was restored from an earlier backup.
    Etcd(Vec<ServerUrl>),
}

/// Arguments of `kvorum migrate` with the URLs of a running etcd.
#[derive(Clone, Debug)]
pub(crate) struct FollowArguments {
    /// The running etcd.
    pub(crate) source: SourceSettings,
    /// All settings of the new member, which serves after it has taken over.
    pub(crate) member: Box<MemberConfig>,
}

/// The result of parsing `kvorum migrate`.
pub(super) enum Migration {
    /// Convert the data of an etcd that does not run.
    Convert(ConvertArguments),
    /// Follow a running etcd. With the flags of the new member.
    Follow(SourceSettings, Vec<String>),
    /// Ask something of a process that replays an etcd.
    Request(FollowRequest),
    /// Hand the data of a kvorum back to an etcd.
    Back(BackSettings),
}

/// The flags that are no flags of a member.
const OWN_FLAGS: [&str; 9] =
    ["from", "from-wal-dir", "to", "cacert", "cert", "key", "user", "password-file", "server-name"];

/// The values of these flags, in their order.
#[derive(Default)]
struct MigrateFlags([Option<String>; OWN_FLAGS.len()]);

impl MigrateFlags {
    /// Removes the flags from the arguments.
    fn take(arguments: &[String]) -> Result<(MigrateFlags, Vec<String>), ConfigError> {
        let mut own = MigrateFlags::default();
        let mut rest = Vec::new();
        let mut arguments = arguments.iter().cloned();
        while let Some(argument) = arguments.next() {
            let (name, value) = name_and_value(&argument);
            let index = OWN_FLAGS.iter().position(|flag| *flag == name);
            let Some(slot) = index.and_then(|index| own.0.get_mut(index)) else {
                rest.push(argument);
                continue;
            };
            let value = value
                .or_else(|| arguments.next())
                .ok_or_else(|| ConfigError::MissingValue(name.to_owned()))?;
            *slot = Some(value);
        }
        Ok((own, rest))
    }

    fn get(&self, name: &str) -> Option<&str> {
        let index = OWN_FLAGS.iter().position(|flag| *flag == name)?;
        self.0.get(index)?.as_deref()
    }
}

/// Parses the arguments, the first of which is `migrate`.
pub(super) fn parse(arguments: Vec<String>) -> Result<Migration, RequestError> {
    let is_help = |argument: &String| matches!(argument.trim_start_matches('-'), "help" | "h");
    match arguments.get(1).map(String::as_str) {
        Some("status") => return request(&arguments, FollowAction::Status),
        Some("take-over") => return request(&arguments, FollowAction::TakeOver),
        Some("back") => return back(&arguments),
        _ => {}
    }
    let (own, rest) = MigrateFlags::take(arguments.get(1..).unwrap_or_default())?;
    let Some(from) = own.get("from").filter(|from| names_servers(from)) else {
        return Ok(Migration::Convert(migrate::parse(arguments)?));
    };
    if rest.iter().any(is_help) {
        return Err(ConfigError::Usage(USAGE).into());
    }
    if own.get("from-wal-dir").is_some() || own.get("to").is_some() {
        return Err(RequestError::MigrateFromServer);
    }
    Ok(Migration::Follow(source(from, &own)?, rest))
}

fn request(arguments: &[String], action: FollowAction) -> Result<Migration, RequestError> {
    let usage = || ConfigError::Usage(USAGE);
    let mut data_dir = None;
    let mut is_forced = false;
    let mut stop_etcd = None;
    let mut rest = arguments.iter().skip(2).map(String::as_str);
    while let Some(argument) = rest.next() {
        let flag = argument.trim_start_matches('-');
        let (name, value) =
            flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        let mut text =
            || value.or_else(|| rest.next()).filter(|text| !text.is_empty()).ok_or_else(usage);
        match (name, action) {
            ("data-dir", _) => data_dir = Some(PathBuf::from(text()?)),
            ("stop-etcd", FollowAction::TakeOver) => stop_etcd = Some(text()?.to_owned()),
            ("force", FollowAction::TakeOver) if matches!(value, None | Some("true" | "false")) => {
                is_forced = value != Some("false");
            }
            _ => return Err(usage().into()),
        }
    }
    let data_dir = data_dir.ok_or_else(usage)?;
    Ok(Migration::Request(FollowRequest { data_dir, action, is_forced, stop_etcd }))
}

fn back(arguments: &[String]) -> Result<Migration, RequestError> {
    let (own, mut rest) = MigrateFlags::take(arguments.get(2..).unwrap_or_default())?;
    let mut has =
        |name: &str| rest.extract_if(.., |flag| flag.trim_start_matches('-') == name).count() > 0;
    let is_ready_at_once = has("yes");
    let is_followed = has("follow");
    let is_forced = has("force");
    let (Some(from), Some(to), []) = (own.get("from"), own.get("to"), &*rest) else {
        return Err(ConfigError::Usage(USAGE).into());
    };
    let target = match names_servers(to) {
        true => BackTarget::Etcd(urls("to", to)?),
        false if is_followed => BackTarget::Copy(to.into()),
        false => BackTarget::File(to.into()),
    };
    let settings =
        BackSettings { source: source(from, &own)?, target, is_ready_at_once, is_forced };
    Ok(Migration::Back(settings))
}

/// True for URLs, and for `HOST:PORT` as etcdctl takes it: that is no file, and the URL's error says what is missing.
fn names_servers(text: &str) -> bool {
    let is_address = |part: &str| match part.rsplit_once(':') {
        Some((host, port)) => !host.contains('/') && port.parse::<u16>().is_ok(),
        None => false,
    };
    text.contains("://") || text.split(',').all(is_address)
}

pub(super) fn urls(flag: &str, value: &str) -> Result<Vec<ServerUrl>, ConfigError> {
    ServerUrl::parse_list(value).map_err(|error| ConfigError::BadValue {
        source_name: format!("--{flag}"),
        value: value.to_owned(),
        reason: BadValue::Url(error),
    })
}

fn source(from: &str, own: &MigrateFlags) -> Result<SourceSettings, RequestError> {
    let endpoints = urls("from", from)?;
    let certificate = match (own.get("cert"), own.get("key")) {
        (Some(cert), Some(key)) => Some(KeyPair::new(cert, key)),
        (None, None) => None,
        (cert, key) => {
            let [cert, key] = [cert, key].map(|file| file.unwrap_or_default().to_owned());
            return Err(SecurityError::HalfKeyPair { cert, key }.into());
        }
    };
    let tls = TlsSettings {
        certificate,
        trusted_ca: own.get("cacert").map(PathBuf::from),
        server_name: own.get("server-name").map(str::to_owned),
        application_protocols: vec!["h2".to_owned()],
        ..TlsSettings::default()
    };
    let user = own.get("user").map(|user| read_user(user, own.get("password-file").map(Path::new)));
    Ok(SourceSettings { endpoints, tls, user: user.transpose()? })
}

/// Reads `NAME:PASSWORD`, or `NAME` with the password in a file.
pub(super) fn read_user(text: &str, file: Option<&Path>) -> Result<SourceUser, ConfigError> {
    let (name, password) = match (text.split_once(':'), file) {
        (Some((name, password)), None) => (name, password.to_owned()),
        (None, Some(file)) => {
            let password = std::fs::read(file).ok().and_then(|bytes| decode_text(&bytes).ok());
            let password =
                password.ok_or(ConfigError::Usage("--password-file cannot be read as a text"))?;
            (text, password.trim_end_matches(['\r', '\n']).to_owned())
        }
        _ => {
            return Err(ConfigError::Usage(
                "--user takes NAME:PASSWORD, or NAME together with --password-file FILE",
            ));
        }
    };
    Ok(SourceUser { name: name.to_owned(), password })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Migration, RequestError> {
        parse(line.split(' ').map(str::to_owned).collect())
    }

    fn refused(line: &str) -> String {
        parsed(line).map(drop).expect_err(line).to_string()
    }

    #[test]
    fn a_running_etcd_is_followed_with_the_flags_of_a_member() {
        let line = "migrate --from https://b:2379,https://a:2379 --cacert ca.pem --cert=c.pem --key k.pem --user \
                    root:a:b --data-dir new --listen-client-urls http://127.0.0.1:1";
        let Ok(Migration::Follow(source, rest)) = parsed(line) else { panic!("{line}") };
        let endpoints: Vec<&str> = source.endpoints.iter().map(ServerUrl::as_str).collect();
        assert_eq!(endpoints, ["https://a:2379", "https://b:2379"]);
        assert_eq!(source.tls.trusted_ca, Some("ca.pem".into()));
        assert_eq!(source.tls.certificate, Some(KeyPair::new("c.pem", "k.pem")));
        let user = source.user.unwrap();
        assert_eq!((user.name.as_str(), user.password.as_str()), ("root", "a:b"));
        assert!(!format!("{user:?}").contains("a:b"));
        assert_eq!(rest, ["--data-dir", "new", "--listen-client-urls", "http://127.0.0.1:1"]);
    }

    /// Regression: the byte order mark became part of the password.
    #[test]
    fn a_password_file_may_have_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let password = |saved: &[u8]| {
            std::fs::write(&file, saved).unwrap();
            read_user("root", Some(file.path())).map(|user| user.password)
        };
        for saved in [&b"pw\n"[..], b"\xef\xbb\xbfpw\r\n", b"\xff\xfep\0w\0\r\0\n\0"] {
            assert_eq!(password(saved).unwrap(), "pw", "{saved:?}");
        }
        assert!(password(b"p\xe4ss\n").is_err());
    }

    #[test]
    fn requests_name_the_data_directory() {
        for (line, action) in [
            ("migrate take-over --data-dir new", FollowAction::TakeOver),
            ("migrate status --data-dir=new", FollowAction::Status),
        ] {
            let Ok(Migration::Request(request)) = parsed(line) else { panic!("{line}") };
            let (is_forced, stop_etcd) = (false, None);
            assert_eq!(
                request,
                FollowRequest { data_dir: "new".into(), action, is_forced, stop_etcd }
            );
        }
        let line = "migrate take-over --force --stop-etcd=a=1;b --data-dir new";
        let Ok(Migration::Request(request)) = parsed(line) else { panic!("{line}") };
        assert_eq!((request.is_forced, request.stop_etcd.as_deref()), (true, Some("a=1;b")));
        for line in [
            "migrate take-over",
            "migrate status --data-dir",
            "migrate take-over new",
            "migrate take-over --data-dir new --stop-etcd",
            "migrate status --data-dir new --force",
        ] {
            assert_eq!(refused(line), USAGE, "{line}");
        }
    }

    #[test]
    fn the_way_back_leads_to_a_file_or_to_an_etcd() {
        let back = |line| match parsed(line) {
            Ok(Migration::Back(settings)) => settings,
            _ => panic!("{line}"),
        };
        let settings = back("migrate back --from http://a:1 --to x.db");
        assert_eq!(settings.target, BackTarget::File("x.db".into()));
        let settings = back("migrate back --from http://a:1 --to x.db --follow");
        assert_eq!(settings.target, BackTarget::Copy("x.db".into()));
        let settings = back("migrate back --yes --from http://a:1 --to http://b:1");
        assert_eq!(settings.target, BackTarget::Etcd(vec![ServerUrl::http("b", 1)]));
        assert!(settings.is_ready_at_once);
    }

    #[test]
    fn wrong_arguments_are_explained() {
        assert!(refused("migrate --from http://a:1 --cert c.pem").contains("cert: c.pem"));
        assert!(refused("migrate --from http://a:1 --user root").contains("--password-file"));
        assert!(refused("migrate --from ftp://a:1").contains("--from"));
        assert!(refused("migrate --from http://a:1 --from-wal-dir x").contains("running"));
        assert_eq!(refused("migrate back --from http://a:1"), USAGE);
        assert_eq!(refused("migrate back --from http://a:1 --to x --data-dir y"), USAGE);
        assert!(matches!(parsed("migrate --from /var/lib/etcd"), Ok(Migration::Convert(_))));
    }

    /// As the name of a file, it would stop the writes of the kvorum.
    #[test]
    fn an_address_without_a_scheme_is_not_a_file() {
        for line in [
            "migrate --from 127.0.0.1:2379 --data-dir new",
            "migrate --from a:2379,b:2379 --data-dir new",
            "migrate back --from http://a:1 --to 127.0.0.1:2379",
            "migrate back --from http://a:1 --to [::1]:2379 --yes",
        ] {
            assert!(refused(line).contains("http"), "{line}: {}", refused(line));
        }
        let Ok(Migration::Back(settings)) = parsed("migrate back --from http://a:1 --to ./a:1")
        else {
            panic!("a path with a slash is a file");
        };
        assert_eq!(settings.target, BackTarget::File("./a:1".into()));
    }
}
