//! The audit log of a member: chooses the requests that get a line, and writes the lines.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_auth::AuthState;
use kvorum_machine::MachineReader;
use kvorum_metrics::Counter;
use kvorum_peer::CoreMember;
use kvorum_types::MemberId;

use super::content::{Content, kind};
use super::effect::Effect;
use super::line::Line;
use super::outcome::{End, Outcome};
use crate::api::auth::{Authenticator, Credentials, Name};
use crate::config::{AuditOptions, RequestKind};
use crate::telemetry::logging::{LineFile, LineSink, LineWriter};
use crate::telemetry::printable;

/// Maximum number of a user's roles in a line.
const ROLES_MAX: usize = 32;
/// Time limit for writing the last lines when the member stops.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(500);

/// The audit log of a member.
pub(crate) struct AuditLog {
    file: AuditFile,
    member: MemberId,
    pub(super) reader: MachineReader,
    authenticator: Arc<Authenticator>,
}

/// A request that has ended.
pub(super) struct EndedRequest {
    pub(super) method: &'static str,
    pub(super) content: Content,
    /// The address of its client; `None` for a Unix socket.
    pub(super) from: Option<IpAddr>,
    /// The user that sent it, under the auth state that it was checked against.
    pub(super) user: Option<Name>,
    pub(super) auth_state: Arc<AuthState>,
    pub(super) outcome: Outcome,
    pub(super) end: End,
    pub(super) effect: Effect,
}

impl AuditLog {
    pub(crate) fn new(
        file: AuditFile,
        member: &CoreMember,
        authenticator: Arc<Authenticator>,
    ) -> AuditLog {
        let reader = member.reader().clone();
        AuditLog { file, member: member.status().id, reader, authenticator }
    }

    /// True if requests of this method may get a line.
    pub(super) fn takes(&self, method: &str) -> bool {
        let is_txn = method.ends_with("/Txn");
        kind(method).is_some_and(|kind| {
            self.takes_kind(kind) || (is_txn && self.takes_kind(RequestKind::Read))
        })
    }

    fn takes_kind(&self, kind: RequestKind) -> bool {
        let kinds = &self.file.options.kinds;
        kinds.is_empty() || kinds.contains(&kind)
    }

    /// The user whose token or certificate a client has presented, also if it is no longer valid.
    pub(super) fn user(&self, credentials: &Credentials, auth_state: &AuthState) -> Option<Name> {
        self.authenticator.name(credentials, auth_state).filter(|_| auth_state.is_enabled())
    }

    /// Writes the line of a request, unless the settings leave it out.
    pub(super) fn write(&self, ended: &EndedRequest) {
        let EndedRequest { method, content, from, user, auth_state, outcome, end, effect } = ended;

        // A transaction that changes nothing counts as a read.
        let kind = match kind(method) {
            None => return,
            Some(RequestKind::Write) if content.only_reads() && method.ends_with("/Txn") => {
                RequestKind::Read
            }
            Some(kind) => kind,
        };

        // A login is recorded under the user that it names, even if it fails.
        let named = content.user.as_deref().map(|name| {
            let is_known = *outcome == Outcome::Allowed || auth_state.user(name).is_some();
            if is_known { name } else { printable::unknown_user(name) }
        });
        let claimed = named.filter(|_| kind == RequestKind::Login);
        let user = claimed.or(user.as_deref());
        let roles = user.and_then(|user| auth_state.user(user)).map(|user| user.roles());
        let roles = roles.unwrap_or_default();
        let options = &self.file.options;

        // The request must pass every filter. An empty list of users or roles selects all.
        let is_user_selected = options.users.is_empty()
            || user.is_some_and(|user| options.users.iter().any(|listed| listed == user));
        let is_role_selected = options.roles.is_empty()
            || roles.iter().any(|role| options.roles.iter().any(|listed| **listed == **role));
        if !(self.takes_kind(kind) && is_user_selected && is_role_selected) {
            return;
        }

        // The line names the sender, then the method and its outcome, then the objects of the request.
        let mut line = Line::new();
        line.add("member", self.member.to_string());
        line.add("from", from.map_or_else(|| "unix".to_owned(), |address| address.to_string()));
        line.add_text("user", user);
        if !roles.is_empty() {
            let roles = roles.iter().take(ROLES_MAX).map(|role| role.as_ref());
            line.add("roles", roles.map(printable::cut).collect::<Vec<&str>>());
        }
        line.add("kind", kind.name());
        line.add("method", method.trim_start_matches('/'));
        line.add("outcome", outcome.name());
        line.add_text("error", end.error().as_deref());
        line.add_text("reason", end.reason().as_deref());
        // The manual's search for a revision relies on a comma after it, so the keys follow.
        if let Some(revision) = effect.revision {
            line.add("revision", revision);
        }
        if let Some(succeeded) = content.succeeded {
            line.add("branch", if succeeded { "success" } else { "failure" });
        }
        if let Some(count) = effect.deleted_count {
            line.add("deleted", count);
        }
        line.add_keys(content, options.hash_keys);
        if let Some(lease) = content.lease {
            line.add("lease", lease.to_string());
        }
        if kind != RequestKind::Login {
            line.add_text("of_user", named);
        }
        line.add_text("of_role", content.role.as_deref());
        line.add_text("target", content.target.as_deref());
        self.file.write(line);
    }
}

/// The open file of an audit log, and the thread that writes it. The thread exits when the file is dropped.
pub(crate) struct AuditFile {
    writer: LineWriter,
    pub(super) options: AuditOptions,
}

impl AuditFile {
    /// Opens the file. `dropped` counts the lines that it misses.
    pub(crate) fn open(options: AuditOptions, dropped: Counter) -> io::Result<AuditFile> {
        let name = options.file.display().to_string();
        let file = LineFile::open_private(&options.file, options.rotation.clone())?;
        Ok(AuditFile { writer: LineWriter::counting(&name, Sink(file), dropped)?, options })
    }

    /// Queues a line, or drops it if the queue is full.
    pub(super) fn write(&self, line: Line) {
        self.writer.write(line.finish().as_bytes());
    }
}

impl Drop for AuditFile {
    fn drop(&mut self) {
        self.writer.close(Instant::now() + CLOSE_TIME_MAX);
    }
}

/// Writes lines, and one in place of those that are missing.
struct Sink(LineFile);

impl LineSink for Sink {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        self.0.write_line(line)
    }

    fn note_dropped(&mut self, count: u64) -> io::Result<()> {
        let mut line = Line::new();
        line.add("dropped", count);
        self.0.write_line(line.finish().as_bytes())
    }
}
