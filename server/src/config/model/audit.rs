//! Settings of the audit log: its file, and the requests that get a line.

use std::path::PathBuf;

use super::logs::{LogError, Rotation, parse_rotation};
use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::Settings;

/// The flag with the path of the file. Without it, the others have no effect and are refused.
const FILE: &str = "audit-log";
const KINDS: &str = "audit-log-kinds";
const USERS: &str = "audit-log-users";
const ROLES: &str = "audit-log-roles";
const HASH_KEYS: &str = "audit-log-hash-keys";
const ROTATION: &str = "audit-log-rotation-config-json";

/// Number of old files that are retained if the settings do not say.
const BACKUPS_MAX: usize = 10;

/// The audit log of a member: a line for each request of a client.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct AuditOptions {
    /// The file, which is appended to.
    pub file: PathBuf,
    /// Rotation of the file.
    pub rotation: Rotation,
    /// Writes SHA-256 hashes in place of keys.
    pub hash_keys: bool,
    /// The requests that get a line. Empty: all.
    pub kinds: Vec<RequestKind>,
    /// The users whose requests get a line. Empty: all, and clients without a user.
    pub users: Vec<String>,
    /// The roles one of which a user must have for a line. Empty: any or none.
    pub roles: Vec<String>,
}

impl AuditOptions {
    /// A log of all requests, with keys as they are and ten old files of 100 MB.
    pub fn new(file: impl Into<PathBuf>) -> AuditOptions {
        AuditOptions {
            file: file.into(),
            rotation: default_rotation(),
            hash_keys: false,
            kinds: Vec::new(),
            users: Vec::new(),
            roles: Vec::new(),
        }
    }
}

/// The kinds of requests that an audit log tells apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum RequestKind {
    /// Reads of keys, and transactions that only read.
    Read,
    /// Puts, deletions, transactions that may write, and compactions.
    Write,
    /// New watchers.
    Watch,
    /// Leases, except for keep-alives.
    Lease,
    /// Keep-alives of leases, of which there are many.
    KeepAlive,
    /// Locks and elections.
    Lock,
    /// Names and passwords that are exchanged for a token.
    Login,
    /// Users, roles and permissions.
    Auth,
    /// Members, backups, alarms, and all other requests.
    Admin,
}

impl RequestKind {
    const ALL: [RequestKind; 9] = [
        RequestKind::Read,
        RequestKind::Write,
        RequestKind::Watch,
        RequestKind::Lease,
        RequestKind::KeepAlive,
        RequestKind::Lock,
        RequestKind::Login,
        RequestKind::Auth,
        RequestKind::Admin,
    ];

    /// The name in settings and lines.
    pub fn name(self) -> &'static str {
        match self {
            RequestKind::Read => "read",
            RequestKind::Write => "write",
            RequestKind::Watch => "watch",
            RequestKind::Lease => "lease",
            RequestKind::KeepAlive => "keep-alive",
            RequestKind::Lock => "lock",
            RequestKind::Login => "login",
            RequestKind::Auth => "auth",
            RequestKind::Admin => "admin",
        }
    }
}

/// The settings of the audit log; `None` if there is none.
pub(crate) fn audit(settings: &Settings) -> Result<Option<AuditOptions>, LogError> {
    let Some(file) = settings.text(FILE) else {
        let others = [KINDS, USERS, ROLES, ROTATION].into_iter();
        let mut useless = others.filter(|flag| settings.text(flag).is_some());
        let hashes = settings.switch(HASH_KEYS)?.then_some(HASH_KEYS);
        return match useless.next().or(hashes) {
            Some(flag) => Err(LogError::NoAuditFile(flag)),
            None => Ok(None),
        };
    };
    let rotation = settings.text(ROTATION).unwrap_or("{}");
    let rotation = parse_rotation(rotation, default_rotation());
    Ok(Some(AuditOptions {
        rotation: rotation.map_err(|error| LogError::AuditRotation(Box::new(error)))?,
        hash_keys: settings.switch(HASH_KEYS)?,
        kinds: kinds(settings)?,
        users: settings.text(USERS).map(names).unwrap_or_default(),
        roles: settings.text(ROLES).map(names).unwrap_or_default(),
        ..AuditOptions::new(file)
    }))
}

fn default_rotation() -> Rotation {
    Rotation { backups_max: Some(BACKUPS_MAX), ..Rotation::default() }
}

fn kinds(settings: &Settings) -> Result<Vec<RequestKind>, ConfigError> {
    let kind = |name: &String| RequestKind::ALL.into_iter().find(|kind| kind.name() == name);
    let read = settings.read(KINDS, |text| {
        let found: Option<Vec<RequestKind>> = names(text).iter().map(kind).collect();
        found.ok_or(BadValue::Choice(
            "read, write, watch, lease, keep-alive, lock, login, auth and admin, or several with commas",
        ))
    });
    Ok(read?.unwrap_or_default())
}

fn names(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::config::{Command, Request, read};

    fn parsed(line: &str) -> Result<Option<AuditOptions>, String> {
        match read(line.split_whitespace().map(OsString::from), []) {
            Ok(Request { command: Command::Serve(options), .. }) => Ok(options.0.audit),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn there_is_no_audit_log_without_a_file() {
        assert_eq!(parsed(""), Ok(None));
        assert_eq!(parsed("--audit-log-hash-keys=false"), Ok(None));
        assert_eq!(parsed("--audit-log a"), Ok(Some(AuditOptions::new("a"))));
        for flag in ["kinds=read", "users=ada", "roles=app", "hash-keys"] {
            let refused = parsed(&format!("--audit-log-{flag}")).unwrap_err();
            assert!(refused.ends_with("needs --audit-log with the path of a file"), "{refused}");
        }
    }

    #[test]
    fn flags_choose_requests_and_set_the_rotation() {
        let line = "--audit-log a --audit-log-kinds write,keep-alive --audit-log-users ada,bob \
                    --audit-log-roles app --audit-log-hash-keys \
                    --audit-log-rotation-config-json {\"maxsize\":1,\"maxbackups\":0}";
        let expected = AuditOptions {
            rotation: Rotation { bytes_max: 1 << 20, ..Rotation::default() },
            hash_keys: true,
            kinds: vec![RequestKind::Write, RequestKind::KeepAlive],
            users: vec!["ada".to_owned(), "bob".to_owned()],
            roles: vec!["app".to_owned()],
            ..AuditOptions::new("a")
        };
        assert_eq!(parsed(line), Ok(Some(expected)));
        let refused = parsed("--audit-log a --audit-log-kinds reads").unwrap_err();
        assert!(refused.contains("one of read, write, watch"), "{refused}");
        let refused = parsed("--audit-log a --audit-log-rotation-config-json {\"a\":1}");
        let refused = refused.unwrap_err();
        assert!(refused.starts_with("--audit-log-rotation-config-json: invalid"), "{refused}");
    }
}
