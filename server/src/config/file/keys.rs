//! The configuration file of `--config-file`: etcd's keys, in YAML.
//!
//! A key has the name of its flag. The flags of TLS stand in `client-transport-security` and `peer-transport-security`,
//! under shorter names. kvorum's own flags may be set too. Errors name the line.
//!
//! | in the file | result |
//! |---|---|
//! | an empty value | the default |
//! | a time without a unit | nanoseconds, as etcd reads them; `10m` works too |
//! | a quoted number or switch, `yes`, `on` | like the plain one |
//! | a key that nobody knows | a warning, as it may be a typing error; etcd ignores it silently |
//! | a key outside its section | a warning; etcd ignores it silently |
//! | a key twice | the last one counts, as in etcd, with a warning |
//!
//! A key that does not count is also reported as an [`UnusedSetting`], which stops the start if it asks for protection.

use std::{fs, io};

use super::yaml::{self, Entry, Fault};
use crate::config::error::ConfigError;
use crate::config::etcd_only::check_etcd_only;
use crate::config::flags::sections::{CLIENT_SECTION, DISCOVERY_SECTION, PEER_SECTION, section_of};
use crate::config::flags::settings::{Diagnostics, EtcdOnlySetting, Settings};
use crate::config::flags::spelling::intended_flag;
use crate::config::flags::table::{Flag, Kind, find, find_unsupported, nearest};
use crate::config::flags::units::{is_off, parse_number};
use crate::config::flags::unused::{Cause, UnusedSetting};

/// Maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// An error in the configuration file.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {reason}")]
    Unreadable {
        /// The path, as it was given.
        path: String,
        /// The I/O error.
        reason: String,
    },
    /// The file has the wrong form.
    #[error("{path}:{line}: {fault}")]
    Fault {
        /// The path, as it was given.
        path: String,
        /// The line, from 1.
        line: usize,
        /// The fault.
        fault: Fault,
    },
    /// A setting that kvorum lacks.
    #[error("{path}:{line}: {error}")]
    Unsupported {
        /// The path, as it was given.
        path: String,
        /// The line, from 1.
        line: usize,
        /// The error.
        error: Box<ConfigError>,
    },
}

/// The meaning of a key.
#[derive(Debug, Eq, PartialEq)]
enum Meaning {
    /// The key sets this flag.
    Flag(String),
    /// The flag is set by a key in this section.
    In(&'static str),
}

const SECTIONS: [&str; 4] = [CLIENT_SECTION, PEER_SECTION, "socket-options", DISCOVERY_SECTION];

/// Reads the settings of the file.
pub(crate) fn read(path: &str) -> Result<(Settings, Diagnostics), FileError> {
    let bytes = read_bytes(path).map_err(|error| FileError::Unreadable {
        path: path.to_owned(),
        reason: error.to_string(),
    })?;
    let faulty = |(line, fault)| FileError::Fault { path: path.to_owned(), line, fault };
    let text = yaml::decode(&bytes).map_err(faulty)?;
    let entries = yaml::entries(&text).map_err(faulty)?;
    let mut settings = Settings::default();
    let mut diagnostics = Diagnostics::default();
    settings.is_file = true;
    let mut etcd_only = Vec::new();
    for entry in entries {
        let line = entry.line;
        let added = add(path, &entry, &mut settings, &mut diagnostics);
        etcd_only.extend(added.map_err(|fault| faulty((line, fault)))?.map(|found| (line, found)));
    }
    for entry in yaml::later_entries(&text) {
        let setting = unused(path, &entry, Cause::LaterDocument);
        diagnostics.ignore(&setting.source, "it is not in the first YAML document");
        diagnostics.unused.push(setting);
    }
    // These are checked last: the data directory may stand anywhere in the file.
    for (line, setting) in etcd_only {
        check_etcd_only(vec![setting], &settings, &mut diagnostics).map_err(|error| {
            FileError::Unsupported { path: path.to_owned(), line, error: Box::new(error) }
        })?;
    }
    Ok((settings, diagnostics))
}

fn read_bytes(path: &str) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if metadata.is_file() && metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is longer than {FILE_BYTES_MAX} bytes")));
    }
    fs::read(path)
}

/// Sets the flag of one entry. Returns the setting if only etcd has it.
fn add(
    path: &str,
    entry: &Entry,
    settings: &mut Settings,
    diagnostics: &mut Diagnostics,
) -> Result<Option<EtcdOnlySetting>, Fault> {
    let label = entry.label();
    let line = entry.line;
    let name = match meaning(entry.section.as_deref(), &entry.key) {
        Some(Meaning::Flag(name)) => name,
        Some(Meaning::In(section)) => {
            diagnostics.warnings.push(format!(
                "{path}:{line}: {label} is ignored: it belongs into the section {section}"
            ));
            diagnostics.unused.push(unused(path, entry, Cause::WrongSection));
            return Ok(None);
        }
        None => {
            let nearest = nearest(&entry.key);
            diagnostics.warnings.push(format!(
                "{path}:{line}: unknown setting {label} is ignored; the nearest is {nearest}"
            ));
            // The credentials for a discovery service protect nothing here.
            if entry.section.as_deref() != Some(DISCOVERY_SECTION) {
                diagnostics.unused.push(unused(path, entry, Cause::UnknownKey));
            }
            return Ok(None);
        }
    };
    let value = entry.value.clone()?;
    // `client-cert-auth:true` lacks a space, so YAML reads it as the value of the section above it.
    if matches!(entry.key.as_str(), CLIENT_SECTION | PEER_SECTION) && !is_off(&value) {
        return Err(Fault::NoSetting);
    }
    // As in etcd, an empty value is the default, except that `auth-token: ""` turns tokens off.
    let is_default = value.is_empty() && (entry.is_null || name != "auth-token");
    if is_default || SECTIONS.contains(&name.as_str()) {
        return Ok(None);
    }
    let Some(flag) = find(&name) else {
        return Ok(Some(EtcdOnlySetting { name, source: label, value }));
    };
    let written = as_flag(flag, &value);
    if is_octal(&value) && written != value {
        diagnostics.warnings.push(format!(
            "{path}:{line}: {label} has a leading zero, so it is octal as in etcd: {written}"
        ));
    }
    if let Some((earlier, value)) = settings.set_from_file(flag, written, (label.clone(), line)) {
        diagnostics.warnings.push(format!(
            "{path}:{line}: {label} is set a second time, line {earlier} does not count"
        ));
        let entry = Entry { value: Ok(value), line: earlier, ..entry.clone() };
        diagnostics.unused.push(unused(path, &entry, Cause::Repeated));
    }
    Ok(None)
}

/// Finds the flag that a key sets. `None`: no etcd has such a key, nor has kvorum.
fn meaning(section: Option<&str>, key: &str) -> Option<Meaning> {
    let name = match (section, key) {
        (None, "experimental-snapshot-catch-up-entries") => {
            "experimental-snapshot-catchup-entries".to_owned()
        }
        (None, "config-file" | "version") => return None,
        (None, _) if SECTIONS.contains(&key) => key.to_owned(),
        // etcd's rules for sections do not bind kvorum's own flags. An ignored `peer-cert-allowed-uri` would admit more peers.
        (None | Some(CLIENT_SECTION | PEER_SECTION), _)
            if section_of(key).is_some() && find(key).is_some_and(Flag::is_own) =>
        {
            return Some(Meaning::Flag(key.to_owned()));
        }
        (None, _) => {
            if let Some(section) = section_of(key) {
                return Some(Meaning::In(section));
            }
            key.to_owned()
        }
        // The addresses of clients are not compared with their certificates.
        (Some(CLIENT_SECTION), "skip-client-san-verification") => CLIENT_SECTION.to_owned(),
        (Some(CLIENT_SECTION), "allowed-cn" | "allowed-hostname" | "uri-user") => {
            format!("client-cert-{key}")
        }
        (Some(CLIENT_SECTION), _) => key.to_owned(),
        (Some(PEER_SECTION), "allowed-cn" | "allowed-hostname" | "allowed-uri") => {
            format!("peer-cert-{key}")
        }
        (Some(PEER_SECTION), _) => format!("peer-{key}"),
        (Some("socket-options"), _) => format!("socket-{key}"),
        (Some(DISCOVERY_SECTION), _) if key.starts_with("discovery-") => key.to_owned(),
        (Some(DISCOVERY_SECTION), _) => format!("discovery-{key}"),
        _ => return None,
    };
    let is_section = SECTIONS.contains(&name.as_str());
    let is_flag = find(&name).is_some() || find_unsupported(&name).is_some();
    // A setting that was indented by mistake does not belong to the section above it.
    let is_right = match section {
        Some(CLIENT_SECTION | PEER_SECTION) => section_of(&name) == section,
        _ => true,
    };
    (is_section || is_flag && is_right).then_some(Meaning::Flag(name))
}

/// The record of an entry that sets nothing.
fn unused(path: &str, entry: &Entry, cause: Cause) -> UnusedSetting {
    let key = &entry.key;
    let names = match entry.section.as_deref() {
        None => vec![key.clone()],
        Some(section) if section.contains("peer") => {
            let twin = key.replacen("client-", "peer-", 1);
            vec![format!("peer-{key}"), format!("peer-cert-{key}"), twin, key.clone()]
        }
        Some(section) if section.contains("client") => {
            vec![key.clone(), format!("client-cert-{key}"), format!("client-{key}")]
        }
        Some(section) => vec![format!("{section}-{key}"), key.clone()],
    };
    let flag = intended_flag(&names);
    let value = match (&entry.value, flag) {
        (Ok(value), Some(flag)) => as_flag(flag, value),
        (Ok(value), None) => value.clone(),
        // Something stands there, such as further levels of keys.
        (Err(fault), _) => fault.to_string(),
    };
    let name = entry.label();
    UnusedSetting { source: format!("{path}:{}: {name}", entry.line), name, flag, value, cause }
}

/// Writes a value of YAML as the flag has it.
fn as_flag(flag: &Flag, value: &str) -> String {
    let written = match flag.kind {
        Kind::Number | Kind::Size | Kind::TimeIn(_) => whole(value),
        Kind::Time => whole(value).map(|nanoseconds| format!("{nanoseconds}ns")),
        Kind::Switch => match value.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" => Some("true".to_owned()),
            "false" | "no" | "off" | "n" => Some("false".to_owned()),
            _ => None,
        },
        Kind::Text | Kind::Urls => None,
    };
    written.unwrap_or_else(|| value.to_owned())
}

/// The decimal form of a whole number, which YAML 1.1 may write as `1e3`, `1000.0`, `1_000`, `0x3e8` or `01750`. `None`:
/// it is something else.
fn whole(value: &str) -> Option<String> {
    let (sign, amount) = value.strip_prefix('-').map_or(("", value), |amount| ("-", amount));
    if is_octal(amount) {
        return u64::from_str_radix(amount, 8).ok().map(|number| format!("{sign}{number}"));
    }
    if let Ok(number) = parse_number(amount) {
        return Some(format!("{sign}{number}"));
    }
    let number = amount.replace('_', "").parse::<f64>().ok()?;
    let is_whole = number.fract() == 0.0 && (0.0..=u64::MAX as f64).contains(&number);
    is_whole.then(|| format!("{sign}{number:.0}"))
}

fn is_octal(value: &str) -> bool {
    value.len() > 1 && value.starts_with('0') && value.bytes().all(|b| matches!(b, b'0'..=b'7'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::flags::sections::key_of;
    use crate::config::flags::table::FLAGS;

    #[test]
    fn keys_set_the_flags_of_their_section() {
        let flag = |section, key| match meaning(section, key) {
            Some(Meaning::Flag(name)) => name,
            other => panic!("{key}: {other:?}"),
        };
        let (client, peer) = (Some(CLIENT_SECTION), Some(PEER_SECTION));
        assert_eq!(flag(None, "name"), "name");
        assert_eq!(flag(client, "cert-file"), "cert-file");
        assert_eq!(flag(client, "client-cert-auth"), "client-cert-auth");
        assert_eq!(flag(client, "allowed-cn"), "client-cert-allowed-cn");
        assert_eq!(flag(peer, "client-cert-auth"), "peer-client-cert-auth");
        assert_eq!(flag(peer, "auto-tls"), "peer-auto-tls");
        assert_eq!(flag(peer, "skip-client-san-verification"), "peer-skip-client-san-verification");
        assert_eq!(flag(Some("socket-options"), "reuse-port"), "socket-reuse-port");
        assert_eq!(flag(Some("discovery-config"), "endpoints"), "discovery-endpoints");
        assert_eq!(meaning(None, "cert-file"), Some(Meaning::In(CLIENT_SECTION)));
        assert_eq!(meaning(None, "peer-cert-file"), Some(Meaning::In(PEER_SECTION)));
        for (section, key) in [(client, "name"), (peer, "name"), (None, "nam"), (Some("x"), "name")]
        {
            assert_eq!(meaning(section, key), None, "{section:?} {key}");
        }
    }

    #[test]
    fn the_flags_for_uris_count_wherever_an_operator_would_put_them() {
        for (flag, section, short) in [
            ("client-cert-uri-user", CLIENT_SECTION, "uri-user"),
            ("peer-cert-allowed-uri", PEER_SECTION, "allowed-uri"),
        ] {
            for (section, key) in [(None, flag), (Some(section), flag), (Some(section), short)] {
                assert_eq!(
                    meaning(section, key),
                    Some(Meaning::Flag(flag.to_owned())),
                    "{section:?} {key}"
                );
            }
        }
    }

    #[test]
    fn the_key_that_a_message_recommends_sets_the_flag() {
        for flag in FLAGS.iter().filter(|flag| flag.protection.is_some()) {
            let found = meaning(section_of(flag.name), key_of(flag.name));
            assert_eq!(found, Some(Meaning::Flag(flag.name.to_owned())));
        }
    }

    #[test]
    fn values_are_written_as_flags_have_them() {
        let written = |flag: &str, value: &str| as_flag(find(flag).unwrap(), value);
        for (flag, value, expected) in [
            ("heartbeat-interval", "1e2", "100"),
            ("heartbeat-interval", "100.0", "100"),
            ("heartbeat-interval", "x", "x"),
            ("heartbeat-interval", "-1", "-1"),
            ("grpc-keepalive-interval", "600000000000", "600000000000ns"),
            ("grpc-keepalive-interval", "10m", "10m"),
            ("pre-vote", "Yes", "true"),
            ("pre-vote", "maybe", "maybe"),
            ("name", "0100", "0100"),
            ("heartbeat-interval", "0100", "64"),
            ("heartbeat-interval", "0x10", "16"),
            ("heartbeat-interval", "1_000", "1000"),
            ("quota-backend-bytes", "8.589934592e+09", "8589934592"),
            ("quota-backend-bytes", "-1e0", "-1"),
        ] {
            assert_eq!(written(flag, value), expected, "{flag}: {value}");
        }
    }
}
