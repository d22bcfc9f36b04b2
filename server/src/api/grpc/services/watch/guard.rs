//! Permissions of the watchers of one call: checked when a watcher is created, and again when users, roles or permissions
//! change.
//!
//! etcd checks only new watchers. Here a watcher ends when its user may no longer read its range, with the reason that a new
//! one would be refused with. No event from after the change is sent: the hub reads events from the store, and the store shows
//! nothing before the auth state under which it was written.
//!
//! A watcher survives the expiry of its token, and changes of permissions that its user does not need.
//!
//! While the cluster replays an etcd, only new watchers are checked, and by the etcd. Their users are not known here. So
//! their call ends at the first change of the auth state after the take-over, with an error after which clients watch again.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::{AuthState, AuthVersion};
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::{RangeRequest, WatchCreateRequest};
use kvorum_watch::Reply;
use parking_lot::Mutex;
use prost::Message;
use tonic::Code;

use crate::api::auth::Identity;
use crate::api::errors::CallError;
use crate::api::grpc::context::{Context, Permit, Requester, WatchStream};

/// The permissions of a call's watchers.
pub(super) struct WatchGuard {
    requester: Requester,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// One for each create request that the hub has not answered yet, with the auth state that allows it. `None` if it
    /// was refused, or needed no permission.
    requested: VecDeque<Option<(Checked, Arc<AuthState>)>>,
    /// The watchers that were checked, by watch id.
    checked: BTreeMap<i64, Checked>,
    /// The watchers created while authentication was off, or during a live migration.
    unchecked: BTreeSet<i64>,
    /// Watchers that have ended here, and whose end the hub has not confirmed yet.
    ended: BTreeSet<i64>,
    /// The auth state that all watchers were checked against. `None` if they must be checked again.
    auth_state: Option<Arc<AuthState>>,
    /// The version of this member's auth state when the call was last seen to run under an etcd's permissions.
    replay_version: Option<AuthVersion>,
}

/// A permitted watcher.
struct Checked {
    user: Identity,
    /// Its range, as a request to read it.
    range: Bytes,
}

impl WatchGuard {
    pub(super) fn new(requester: Requester) -> WatchGuard {
        WatchGuard { requester, state: Mutex::default() }
    }

    /// Checks a create request. If it is refused, returns the reason to tell the client. An error ends the call: the etcd
    /// that decides could not be asked.
    pub(super) async fn admit(
        &self,
        context: &Context,
        request: &WatchCreateRequest,
    ) -> Result<Result<Permit, &'static str>, CallError> {
        let audited = self.requester.audit(context.telemetry.audit.as_ref(), || range_of(request));
        let permitted = match Permit::while_open(context) {
            // As in etcd, this is refused before anybody is asked for a permission.
            _ if request.start_revision < 0 => {
                audited.permitted(|| None);
                Err(EtcdError::Compacted.into())
            }
            Some(permit) => Ok(permit),
            None => self.requester.check(context, &range_of(request)).await,
        };
        audited.end(permitted.as_ref().err());
        let admitted = permitted.as_ref().ok().and_then(Permit::admitted);
        let checked =
            admitted.map(|(user, range, auth_state)| (Checked { user, range }, auth_state));
        let mut state = self.state.lock();
        // Refusals are queued too: the hub answers every create request in order, and `passes` pops one for each.
        state.requested.push_back(checked);
        match permitted {
            Ok(permit) => {
                if permit.is_relayed() {
                    state.replay_version = Some(context.reader().auth().state().version());
                }
                Ok(Ok(permit))
            }
            Err(error) if error.code() == Code::Unavailable => Err(error),
            Err(error) => Ok(Err(reason(&error))),
        }
    }

    /// Checks the watchers again if the auth state has changed, and removes the replies that the client may not get. `replies`
    /// are the newest of the hub. An error ends the call.
    pub(super) fn filter(
        &self,
        context: &Context,
        replies: &mut Vec<Reply>,
        stream: &WatchStream,
    ) -> Result<(), CallError> {
        let auth = context.reader().auth();
        let is_enabled = auth.is_enabled();
        // While authentication is off, only the ids of new and ended watchers matter.
        if !is_enabled && !replies.iter().any(|reply| reply.created || reply.canceled) {
            return Ok(());
        }

        // Record new and canceled watchers, and drop the replies for watchers that this guard has canceled.
        let state = &mut *self.state.lock();
        replies.retain(|reply| state.passes(reply));
        if !is_enabled {
            return Ok(());
        }

        // While the cluster replays an etcd, that etcd checks the permissions.
        let auth_state = auth.state();
        if context.phase().is_replaying {
            state.replay_version = Some(auth_state.version());
            return Ok(());
        }

        // The usual case: all watchers have been checked against this auth state.
        if state.auth_state.as_ref().is_some_and(|checked| Arc::ptr_eq(checked, &auth_state)) {
            return Ok(());
        }

        // Unchecked watchers have no known user to recheck, so a change of the auth state ends the whole call.
        match state.replay_version {
            _ if state.unchecked.is_empty() => {}
            Some(replay_version) if replay_version == auth_state.version() => {}
            Some(_) => return Err(CallError::AuthStateChanged),
            None => return Err(EtcdError::UserEmpty.into()),
        }

        let before = state.auth_state.replace(auth_state.clone()).unwrap_or(auth_state);
        self.cancel_denied(context, state, &before, replies, stream);
        Ok(())
    }

    /// Checks each watcher again, and cancels those whose user may no longer read their range. `before` is the auth state of the
    /// previous check.
    fn cancel_denied(
        &self,
        context: &Context,
        state: &mut State,
        before: &Arc<AuthState>,
        replies: &mut Vec<Reply>,
        stream: &WatchStream,
    ) {
        let check = |watcher: &Checked| {
            self.requester.check_again(context, &watcher.user, &watcher.range).err()
        };
        let denied = state.checked.iter().filter_map(|(id, watcher)| Some((*id, check(watcher)?)));
        let denied: BTreeMap<i64, CallError> = denied.collect();
        // The `created` reply stays, so that the client knows the id that the cancellation names.
        replies.retain(|reply| reply.created || !denied.contains_key(&reply.watch_id));
        for (watch_id, error) in denied {
            if let Some(Checked { user, range }) = state.checked.remove(&watch_id) {
                let audited = self.requester.audit(context.telemetry.audit.as_ref(), || range);
                // The audit log gets the user's former roles, under which the watcher was allowed.
                audited.permitted(|| Some((user.name().clone(), before.clone())));
                audited.end(Some(&error));
            }
            // The hub may still have replies for this watcher. `ended` drops them until it confirms the cancellation.
            state.ended.insert(watch_id);
            stream.cancel(watch_id);
            replies.push(Reply {
                watch_id,
                revision: context.reader().revision(),
                canceled: true,
                cancel_reason: Cow::Borrowed(reason(&error)),
                ..Reply::default()
            });
        }
    }
}

impl State {
    /// Records new and ended watchers. False for replies to a watcher that has ended here.
    fn passes(&mut self, reply: &Reply) -> bool {
        let id = reply.watch_id;
        if reply.created {
            let requested = self.requested.pop_front().flatten();
            if !reply.canceled {
                self.add(id, requested);
            }
            return true;
        }
        if reply.canceled {
            self.checked.remove(&id);
            self.unchecked.remove(&id);
            return !self.ended.remove(&id);
        }
        !self.ended.contains(&id)
    }

    /// Records a new watcher. If it was checked under another auth state than the rest, all are checked again.
    fn add(&mut self, id: i64, requested: Option<(Checked, Arc<AuthState>)>) {
        let Some((checked, allowing)) = requested else {
            self.unchecked.insert(id);
            self.auth_state = None;
            return;
        };
        self.checked.insert(id, checked);
        self.auth_state =
            self.auth_state.take().filter(|auth_state| Arc::ptr_eq(auth_state, &allowing));
    }
}

/// The range of a watcher, as a request to read it.
fn range_of(request: &WatchCreateRequest) -> Bytes {
    // To watch from the empty key on means all keys, and the smallest key is one zero byte.
    let key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() };
    let range =
        RangeRequest { key, range_end: request.range_end.clone(), ..RangeRequest::default() };
    range.encode_to_vec().into()
}

/// The reason for the end of a watcher, as Go's gRPC library writes errors.
fn reason(error: &CallError) -> &'static str {
    match error {
        CallError::Unidentified(refusal) => reason(&refusal.for_client().into()),
        CallError::Etcd(EtcdError::Compacted) => EtcdError::Compacted.message(),
        CallError::Etcd(EtcdError::InvalidAuthToken) => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        CallError::Etcd(EtcdError::AuthOldRevision) => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        CallError::Etcd(EtcdError::UserEmpty) => {
            "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
        }
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created(watch_id: i64) -> Reply {
        Reply { watch_id, created: true, ..Reply::default() }
    }

    fn checked() -> Checked {
        Checked { user: Identity::of_certificate("ada".into()), range: Bytes::new() }
    }

    /// All other watchers were checked under the new auth state while this one was on its way.
    #[test]
    fn a_watcher_that_was_allowed_by_an_older_auth_state_is_checked_again() {
        let (old, new) = (Arc::new(AuthState::default()), Arc::new(AuthState::default()));
        for (requested, is_checked_again) in [
            (Some((checked(), new.clone())), false),
            (Some((checked(), old)), true),
            // Authentication was off.
            (None, true),
        ] {
            let mut state = State { auth_state: Some(new.clone()), ..State::default() };
            state.requested.push_back(requested);
            assert!(state.passes(&created(7)));
            assert_eq!(state.auth_state.is_none(), is_checked_again);
            assert_eq!(state.checked.len() + state.unchecked.len(), 1);
        }
    }

    #[test]
    fn nothing_is_sent_for_a_watcher_that_has_ended_here() {
        let mut state = State::default();
        state.requested.push_back(None);
        assert!(state.passes(&created(7)));
        state.ended.insert(7);
        let event = Reply { watch_id: 7, ..Reply::default() };
        assert!(!state.passes(&event));
        assert!(!state.passes(&Reply { canceled: true, ..event.clone() }));
        // The id may be used again.
        assert!(state.passes(&event));
    }
}
