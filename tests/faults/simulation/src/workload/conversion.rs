//! Converts the recorded history into the checkers' types.

use kvorum_checkers::history::{
    History as CheckerHistory, Input, LockAction, LockEvent as CheckerLockEvent, Moment, Op,
    Output, ReceivedResponse as CheckerResponse, Refusal, Watcher, plain,
};
use kvorum_machine::CommandError;
use kvorum_proto::api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use kvorum_proto::wire::watch_create_request::FilterType;
use kvorum_watch::{Create, Filters};

use super::record::{
    Call, ClientRequest, ClientResponse, History, LockEvent, Locked, ReceivedResponse, Recorded,
    Watched,
};

impl History {
    /// The history in the checkers' types. Errors that were already noticed during the run are in [`History::recording_errors`]
    /// only.
    pub fn for_checkers(&self) -> CheckerHistory {
        CheckerHistory {
            ops: self.requests.iter().map(op).collect(),
            watchers: self.watched.iter().map(watcher).collect(),
            locks: self.locks.iter().map(lock).collect(),
            leaps: Vec::new(),
            goals: self.goals.clone(),
        }
    }
}

fn begun(call: &Call) -> Moment {
    Moment { at: call.at, place: call.place }
}

fn moment((at, place): (u64, u64)) -> Moment {
    Moment { at, place }
}

fn op(recorded: &Recorded) -> Op {
    let Recorded { call, end, asked, answered } = recorded;
    Op {
        client: call.client,
        member: call.member.0,
        call: begun(call),
        end: (*answered != ClientResponse::Unknown).then(|| moment(*end)),
        input: input(asked),
        output: output(answered),
    }
}

fn input(asked: &ClientRequest) -> Input {
    match asked {
        ClientRequest::Put(request) => Input::Put(request.clone()),
        ClientRequest::DeleteRange(request) => Input::DeleteRange(request.clone()),
        ClientRequest::Txn(request) => Input::Txn(request.clone()),
        ClientRequest::Range(request) => Input::Range(request.clone()),
        ClientRequest::Compact(revision) => Input::Compact { revision: *revision },
        ClientRequest::Grant { id, ttl } => Input::Grant { id: *id, ttl: *ttl },
        ClientRequest::KeepAlive { id } => Input::KeepAlive { id: *id },
        ClientRequest::TimeToLive { id } => Input::TimeToLive { id: *id },
        ClientRequest::Revoke { id } => Input::Revoke { id: *id },
    }
}

fn output(answered: &ClientResponse) -> Output {
    let revision = answered.revision().unwrap_or(0);
    match answered {
        ClientResponse::Put(response) => Output::Put(plain(response)),
        ClientResponse::DeleteRange(response) => Output::DeleteRange(plain(response)),
        ClientResponse::Txn(response) => Output::Txn(plain(response)),
        ClientResponse::Range(response) => Output::Range(plain(response)),
        ClientResponse::Compacted(_) => Output::Compacted { revision },
        ClientResponse::Granted { ttl } => Output::Granted { ttl: *ttl },
        ClientResponse::Kept { ttl } => Output::Kept { ttl: *ttl },
        ClientResponse::Left { ttl } => Output::Left { ttl: *ttl },
        ClientResponse::Revoked(_) => Output::Revoked { revision },
        ClientResponse::Rejected(error) => Output::Rejected(refusal(error)),
        ClientResponse::Unknown => Output::Unknown,
    }
}

fn refusal(error: &CommandError) -> Refusal {
    match error {
        CommandError::Compacted => Refusal::Compacted,
        CommandError::FutureRevision => Refusal::FutureRevision,
        CommandError::KeyNotFound => Refusal::KeyNotFound,
        CommandError::LeaseNotFound => Refusal::LeaseNotFound,
        CommandError::LeaseExists => Refusal::LeaseExists,
        other => Refusal::Other(other.to_string()),
    }
}

fn watcher(watched: &Watched) -> Watcher {
    let Watched { call, create, series, heard } = watched;
    Watcher {
        client: call.client,
        member: call.member.0,
        call: begun(call),
        request: request(create),
        series: *series,
        heard: heard.iter().map(message).collect(),
    }
}

fn request(create: &Create) -> WatchCreateRequest {
    let Filters { no_put, no_delete } = create.filters;
    let put = no_put.then_some(FilterType::Noput.into());
    let delete = no_delete.then_some(FilterType::Nodelete.into());
    WatchCreateRequest {
        key: create.key.clone(),
        range_end: create.range_end.clone(),
        start_revision: create.start_revision,
        progress_notify: create.progress_notify,
        filters: put.into_iter().chain(delete).collect(),
        prev_kv: create.prev_kv,
        watch_id: create.watch_id,
        fragment: create.fragment,
        ..WatchCreateRequest::default()
    }
}

fn message(heard: &ReceivedResponse) -> CheckerResponse {
    let header = ResponseHeader { revision: heard.revision, ..ResponseHeader::default() };
    let response = WatchResponse {
        header: Some(header),
        watch_id: if heard.is_of_stream { -1 } else { 0 },
        created: heard.created,
        canceled: heard.canceled,
        compact_revision: heard.compact_revision,
        fragment: heard.fragment,
        events: heard.events.iter().map(Into::into).collect(),
        ..WatchResponse::default()
    };
    CheckerResponse { at: moment((heard.at, heard.place)), response }
}

fn lock(locked: &Locked) -> LockAction {
    let action = match locked.action {
        LockEvent::Held { revision } => CheckerLockEvent::Held { revision },
        LockEvent::Wrote { revision } => CheckerLockEvent::Wrote { revision },
        LockEvent::Fenced { revision } => CheckerLockEvent::Fenced { revision },
        LockEvent::Released => CheckerLockEvent::Released,
    };
    LockAction {
        client: locked.call.client,
        call: begun(&locked.call),
        end: moment(locked.end),
        name: locked.name.clone(),
        key: locked.key.clone(),
        token: locked.token,
        action,
    }
}
