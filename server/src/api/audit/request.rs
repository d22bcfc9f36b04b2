//! A request between its arrival and its line.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::thread;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_lease::LeaseView;
use kvorum_mvcc::{Read, View};
use tokio::task::spawn_blocking;

use super::content::{Content, may_change};
use super::effect::{Applied, Effect, Recorder, decode_reply};
use super::log::{AuditLog, EndedRequest};
use super::outcome::{End, Outcome, Progress};
use super::revoke::{self, DeletedKeys};
use crate::api::auth::{Credentials, Name};
use crate::api::errors::CallError;

/// The method that deletes keys without naming them.
const LEASE_REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";

/// A request that may get a line. Does nothing without an audit log.
///
/// - Without a message there is no line: nothing was asked for.
/// - If it is dropped before its end, its client has gone away, and the line says so.
pub(crate) struct Audited(Option<Box<Open>>);

struct Open {
    log: Arc<AuditLog>,
    method: &'static str,
    credentials: Credentials,
    from: Option<IpAddr>,
    message: OnceLock<Bytes>,
    /// The state when the message arrived, if it revokes a lease.
    arrival: OnceLock<Arrival>,
    /// Set once the request was permitted: the user, and the auth state that allows it.
    permitted: OnceLock<Option<(Name, Arc<AuthState>)>>,
    recorder: Recorder,
    has_ended: bool,
}

/// The state of this member when a lease revoke arrived.
struct Arrival {
    revision: i64,
    leases: LeaseView,
}

impl Audited {
    /// Begins with a request of `method`. `client` returns the client's credentials and address.
    pub(crate) fn begin(
        log: Option<&Arc<AuditLog>>,
        method: &'static str,
        client: impl FnOnce() -> (Credentials, Option<IpAddr>),
    ) -> Audited {
        Audited(log.filter(|log| log.takes(method)).map(|log| {
            let (credentials, from) = client();
            Box::new(Open {
                log: log.clone(),
                method,
                credentials,
                from,
                message: OnceLock::new(),
                arrival: OnceLock::new(),
                permitted: OnceLock::new(),
                recorder: Recorder::enabled(),
                has_ended: false,
            })
        }))
    }

    /// Takes the message of the request.
    pub(crate) fn received(&self, message: impl FnOnce() -> Bytes) {
        let Some(open) = &self.0 else { return };
        open.message.get_or_init(message);
        if open.method == LEASE_REVOKE {
            let reader = &open.log.reader;
            open.arrival.get_or_init(|| Arrival {
                revision: reader.store().revision(),
                leases: reader.leases(),
            });
        }
    }

    /// Records that the request was permitted. `user` returns its user and the auth state; `None` if nobody had to be known.
    pub(crate) fn permitted(&self, user: impl FnOnce() -> Option<(Name, Arc<AuthState>)>) {
        if let Some(open) = &self.0 {
            open.permitted.get_or_init(user);
        }
    }

    /// The recorder to which the request's handler gives the replies of its writes.
    pub(crate) fn recorder(&self) -> Recorder {
        self.0.as_ref().map(|open| open.recorder.clone()).unwrap_or_default()
    }

    /// Records the response of the etcd to which a live migration has passed the request on.
    pub(crate) fn relayed(&self, response: &Bytes) {
        if let Some(open) = &self.0
            && let Some(reply) = decode_reply(open.method, response)
        {
            open.recorder.record(&reply);
        }
    }

    /// Writes the line of a request that was answered.
    pub(crate) fn end(mut self, error: Option<&CallError>) {
        if let Some(open) = &mut self.0 {
            open.end(error.cloned().map_or(End::Answered, End::Error));
        }
    }
}

impl Open {
    fn end(&mut self, end: End) {
        self.has_ended = true;
        let Some(message) = self.message.get() else { return };
        let (effect, revision) = match self.recorder.take() {
            Some(Applied::Known(effect)) => (effect, None),
            Some(Applied::LeaseRevoke { revision }) => (Effect::default(), Some(revision)),
            None => (Effect::default(), None),
        };
        let arrival = self.arrival.get();
        let leases = arrival.map(|arrival| &arrival.leases);
        let content = Content::of(self.method, message, leases, &effect.branches);
        let progress = Progress {
            is_permitted: self.permitted.get().is_some(),
            is_change_pending: may_change(self.method, &content) && effect.revision.is_none(),
        };
        let outcome = Outcome::of(&end, progress);

        let (user, auth_state) = self.permitted.take().flatten().unzip();
        let auth_state = auth_state.unwrap_or_else(|| self.log.reader.auth().state());
        // A denied request has no permit, and may have a token that has ended.
        let user = user.or_else(|| self.log.user(&self.credentials, &auth_state));
        let Open { method, from, .. } = *self;
        let ended = EndedRequest { method, content, from, user, auth_state, outcome, end, effect };
        match arrival.zip(revision) {
            Some((arrival, revision)) => end_revoke(&self.log, ended, arrival, revision),
            None => self.log.write(&ended),
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if !self.has_ended {
            self.end(if thread::panicking() { End::Panicked } else { End::ClientGone });
        }
    }
}

/// Writes the line of a lease revoke that was applied. `revision` is the one that it may have made.
fn end_revoke(
    log: &Arc<AuditLog>,
    mut ended: EndedRequest,
    arrival: &Arrival,
    revision: Option<i64>,
) {
    let Some(revision) = revision.filter(|revision| *revision > arrival.revision) else {
        set_deleted(&mut ended, DeletedKeys::default(), arrival.revision);
        log.write(&ended);
        return;
    };
    let view = log.reader.store().view();
    let log = log.clone();
    // The answer does not wait for this, because the deleted keys may have to be read from the disk.
    spawn_blocking(move || {
        match find_deleted(&view, &ended.content, revision) {
            Some(deleted) => set_deleted(&mut ended, deleted, revision),
            None => ended.outcome = Outcome::Unknown,
        }
        log.write(&ended);
    });
}

/// The keys that a revoke has deleted. `None` if its revision is compacted already, or has yet to come from an etcd.
fn find_deleted(view: &View, content: &Content, revision: i64) -> Option<DeletedKeys> {
    let lease = content.lease.filter(|_| view.revision() >= revision)?;
    revoke::deleted_keys(view, lease, revision).ok()
}

/// Replaces the keys that the lease had when its revoke arrived by those that were deleted.
fn set_deleted(ended: &mut EndedRequest, deleted: DeletedKeys, revision: i64) {
    ended.effect.revision = (deleted.count > 0).then_some(revision);
    ended.effect.deleted_count = i64::try_from(deleted.count).ok();
    ended.content = Content::of_revoke(ended.content.lease, deleted.keys, deleted.count);
}
