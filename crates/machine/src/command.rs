//! Executes the commands of a log entry.
//!
//! An entry is decoded in place: requests are slices of the entry's buffer and do not outlive the call. The whole entry
//! is checked before its first command runs, so a command that this version cannot execute stops the member before
//! anything of the entry is applied. A request that its proposer should have refused is refused here with the same
//! error; it changes nothing, on all members alike.

use bytes::Bytes;
use kvorum_auth::AuthError;
use kvorum_mvcc as mvcc;
use kvorum_mvcc::Store;
use kvorum_proto::entry::{Batch, Command, CommandKind, Entry, RaiseClusterVersion};
use kvorum_proto::wire::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, LeaseGrantResponse,
    LeaseRevokeResponse, PutRequest, TxnRequest,
};
use kvorum_types::{Incarnation, MemberId, Position};
use prost::Message;

use crate::auth::{self, Refused};
use crate::cluster_version::CLUSTER_VERSION_MAX;
use crate::command_error::CommandError;
use crate::deferred::{DeferredReads, PartialReply, ReadList};
use crate::fatal::{Failure, FatalError};
use crate::leases::{Attachments, Leases};
use crate::outcome::{BatchOutcome, Reply};
use crate::quota_counts::QuotaCounts;
use crate::reader::Counts;
use crate::state::State;
use crate::txn::{self, delete_range, put};
use crate::{cluster, range, validate};

/// The newest format version of a batch that this version executes, and the one it proposes.
pub const BATCH_FORMAT_VERSION: u32 = 1;

/// The newest format version of a command that this version executes, and the one it proposes.
pub const COMMAND_FORMAT_VERSION: u32 = 1;

/// The run of a batch that no member proposed. It makes one member the only one of its cluster, which may lose what the
/// others have committed.
const FORCED: Incarnation = Incarnation(0);

/// Callbacks around each applied command. The machine has no clock, so they measure the time.
pub trait CommandObserver: Send + Sync {
    /// Called before the first command of an entry is applied.
    fn begin(&mut self);

    /// Called after a command was applied, or refused if `is_ok` is false. The next one follows at once.
    fn applied(&mut self, kind: CommandKind, is_ok: bool);
}

/// The components of the machine that commands change.
pub(crate) struct Target<'a> {
    pub(crate) store: &'a mut Store,
    pub(crate) state: &'a mut State,
    pub(crate) leases: &'a mut Leases,
    pub(crate) counts: &'a mut Counts,
    pub(crate) quotas: &'a mut QuotaCounts,
    /// The position of the entry being applied.
    pub(crate) position: Position,
    pub(crate) observer: &'a mut Option<Box<dyn CommandObserver>>,
    /// The reads for the reply to the command being applied.
    pub(crate) reads: ReadList,
}

/// The part of an entry that is applied.
#[derive(Default)]
pub(crate) struct Cursor {
    /// The number of batches that have begun, and of the commands that are done in the last of them.
    batch_count: usize,
    command_count: usize,
    /// The outcomes of this member's own commands so far.
    pub(crate) outcomes: Vec<BatchOutcome<PartialReply>>,
}

/// Applies the commands of one entry from the cursor on, and records the outcomes of the batches that the run `mine` of this
/// member proposed. A command that meets a corrupt record changes nothing, and the cursor stays before it.
pub(crate) fn apply_entry(
    mut target: Target<'_>,
    payload: Bytes,
    mine: Option<(MemberId, Incarnation)>,
    cursor: &mut Cursor,
) -> Result<(), FatalError> {
    let position = target.position;
    let entry =
        Entry::decode(payload).map_err(|source| FatalError::MalformedEntry { position, source })?;
    check(&entry, position)?;
    if let Some(second) = entry.second {
        target.state.second = second;
        target.store.set_second(second);
    }
    if let Some(observer) = &mut *target.observer {
        observer.begin();
    }
    let unfinished = cursor.batch_count.saturating_sub(1);
    for (index, batch) in entry.batches.into_iter().enumerate().skip(unfinished) {
        let is_own = mine == Some((MemberId(batch.origin), Incarnation(batch.incarnation)));
        if index == cursor.batch_count {
            begin_batch(&mut target, &batch, is_own, cursor);
        }
        for command in batch.commands.into_iter().skip(cursor.command_count) {
            let applied = apply_command(&mut target, command, is_own)?;
            // The member that proposed the batch answers its clients.
            if let Some(own) = cursor.outcomes.last_mut().filter(|_| is_own) {
                own.outcomes.push(applied.map(|reply| own_reply(&mut target, reply)));
                target.reads = ReadList::default();
            }
            cursor.command_count += 1;
        }
    }
    Ok(())
}

fn begin_batch(target: &mut Target<'_>, batch: &Batch, is_own: bool, cursor: &mut Cursor) {
    let incarnation = Incarnation(batch.incarnation);
    let sequence = batch.sequence;
    if incarnation == FORCED {
        target.state.branch_history(target.position, MemberId(batch.origin));
    }
    if is_own {
        let outcomes = Vec::with_capacity(batch.commands.len());
        cursor.outcomes.push(BatchOutcome { incarnation, sequence, outcomes });
    }
    cursor.batch_count += 1;
    cursor.command_count = 0;
}

/// Adds the reads of the last command to its reply.
fn own_reply(target: &mut Target<'_>, reply: Option<Reply>) -> PartialReply {
    let Some(reply) = reply else { panic!("a command of this member's own batch has no reply") };
    let reads = std::mem::take(&mut target.reads.reads);
    if reads.is_empty() {
        return reply.into();
    }
    let reads = DeferredReads { view: target.store.next_view(), reads };
    PartialReply { reply, reads: Some(Box::new(reads)) }
}

/// Returns an error if the entry holds a batch or command that only a newer version can execute.
fn check(entry: &Entry, position: Position) -> Result<(), FatalError> {
    let known = |what, found, known| match (1..=known).contains(&found) {
        true => Ok(()),
        false => Err(FatalError::UnknownFormatVersion { position, what, found, known }),
    };
    for batch in &entry.batches {
        known("batch", batch.format_version, BATCH_FORMAT_VERSION)?;
        for command in &batch.commands {
            known("command", command.format_version, COMMAND_FORMAT_VERSION)?;
            let kind = command.kind;
            if matches!(CommandKind::try_from(kind), Err(_) | Ok(CommandKind::Unspecified)) {
                return Err(FatalError::UnknownCommand { position, kind });
            }
            if kind == i32::from(CommandKind::RaiseClusterVersion) {
                check_cluster_version(command, position)?;
            }
        }
    }
    Ok(())
}

/// Returns an error for a cluster version that this release does not support, before any of its commands appears.
fn check_cluster_version(command: &Command, position: Position) -> Result<(), FatalError> {
    match RaiseClusterVersion::decode(command.request.clone()) {
        Ok(RaiseClusterVersion { cluster_version, first_version })
            if cluster_version > CLUSTER_VERSION_MAX =>
        {
            Err(FatalError::UnknownClusterVersion { position, cluster_version, first_version })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Applies one command, and tells the observer. Returns a reply only if `answers` is true.
fn apply_command(
    target: &mut Target<'_>,
    command: Command,
    answers: bool,
) -> Result<Result<Option<Reply>, CommandError>, FatalError> {
    let kind = CommandKind::try_from(command.kind).unwrap_or_default();
    let applied = execute(target, kind, command, answers)?;
    if let Some(observer) = &mut *target.observer {
        observer.applied(kind, applied.is_ok());
    }
    Ok(applied)
}

fn execute(
    target: &mut Target<'_>,
    kind: CommandKind,
    command: Command,
    answers: bool,
) -> Result<Result<Option<Reply>, CommandError>, FatalError> {
    if let Err(error) = target.state.alarms.check(kind, &command.request) {
        return Ok(Err(error));
    }
    if let Err(error) = check_sender(target, kind, &command) {
        return Ok(Err(error));
    }
    let request = command.request;
    let applied = match kind {
        CommandKind::Put => apply_put(target, request, answers),
        CommandKind::DeleteRange => apply_delete_range(target, request, answers),
        CommandKind::Txn => apply_txn(target, request, answers),
        CommandKind::Compaction => apply_compaction(target, request),
        CommandKind::MemberAttributes
        | CommandKind::MemberAdd
        | CommandKind::MemberRemove
        | CommandKind::MemberUpdate
        | CommandKind::MemberPromote
        | CommandKind::MemberObserve
        | CommandKind::Alarm
        | CommandKind::Downgrade
        | CommandKind::RaiseClusterVersion => {
            cluster::apply(target.state, kind, request).map(Some).map_err(Failure::from)
        }
        CommandKind::Quota => apply_quota(target, &request),
        CommandKind::Auth => apply_auth(target.state, request, target.position),
        CommandKind::LeaseGrant
        | CommandKind::LeaseRevoke
        | CommandKind::LeaseExpire
        | CommandKind::LeaseCheckpoint => apply_lease(target, kind, request, &command.user),
        CommandKind::Unspecified => panic!("the kind of every command was checked"),
    };
    match applied {
        Ok(reply) => Ok(Ok(reply)),
        Err(Failure::Command(error)) => Ok(Err(error)),
        Err(Failure::Fatal(error)) => Err(error),
    }
}

/// Checks that the sender of a command may do what it does. While authentication is off, that is one comparison.
fn check_sender(
    target: &mut Target<'_>,
    kind: CommandKind,
    command: &Command,
) -> Result<(), CommandError> {
    let state = &mut *target.state;
    let leases = Some(&target.leases.table);
    let checked = auth::check(&state.auth, leases, state.cluster_version, kind, command);
    let Err(refused) = checked else { return Ok(()) };
    if kind == CommandKind::LeaseRevoke && refused == Refused::Auth(AuthError::PermissionDenied) {
        state.lease_floor = Some(target.position.index);
        state.touch();
    }
    Err(refused.into())
}

/// Changes users, roles or permissions.
fn apply_auth(
    state: &mut State,
    request: Bytes,
    position: Position,
) -> Result<Option<Reply>, Failure> {
    auth::apply(&mut state.auth, request)?;
    state.lease_index = Some(position.index);
    Ok(Some(Reply::Auth))
}

fn apply_put(
    target: &mut Target<'_>,
    request: Bytes,
    answers: bool,
) -> Result<Option<Reply>, Failure> {
    let request = PutRequest::decode(request)?;
    validate::put(&request)?;
    let table = &mut target.leases.table;
    let mut txn = target.store.begin();
    let mut attachments = Attachments::new(table);
    put::check(&txn, table, &request)?;
    let reads = answers.then_some(&mut target.reads);
    let response = put::execute(&mut txn, &mut attachments, &request, reads)?;
    target.counts.add(&target.quotas.commit(txn)?);
    attachments.commit(table);
    Ok(response.map(Reply::Put))
}

fn apply_delete_range(
    target: &mut Target<'_>,
    request: Bytes,
    answers: bool,
) -> Result<Option<Reply>, Failure> {
    let request = DeleteRangeRequest::decode(request)?;
    validate::delete_range(&request)?;
    let table = &mut target.leases.table;
    let mut txn = target.store.begin();
    let mut attachments = Attachments::new(table);
    let reads = answers.then_some(&mut target.reads);
    let response = delete_range::execute(&mut txn, &mut attachments, &request, reads);
    target.counts.add(&target.quotas.commit(txn)?);
    attachments.commit(table);
    Ok(response.map(Reply::DeleteRange))
}

fn apply_txn(
    target: &mut Target<'_>,
    request: Bytes,
    answers: bool,
) -> Result<Option<Reply>, Failure> {
    let request = TxnRequest::decode(request)?;
    validate::txn(&request, usize::MAX)?;
    let table = &mut target.leases.table;
    let mut txn = target.store.begin();
    let mut attachments = Attachments::new(table);
    let reads = answers.then_some(&mut target.reads);
    let response = txn::execute(&mut txn, table, &mut attachments, &request, reads)?;
    let committed = target.quotas.commit(txn)?;
    target.counts.add(&committed);
    target.counts.txns += 1;
    attachments.commit(table);
    Ok(response.map(|mut response| {
        response.header = range::header(committed.revision);
        Reply::Txn(response)
    }))
}

/// Applies a lease command. The keys of each lease that ends are deleted in one revision per lease, in key order. A
/// lease without keys does not change the revision.
fn apply_lease(
    target: &mut Target<'_>,
    kind: CommandKind,
    request: Bytes,
    user: &str,
) -> Result<Option<Reply>, Failure> {
    let executed = target.leases.execute(kind, request, target.position)?;
    if let Some((id, _)) = executed.granted {
        target.leases.table.set_owner(id, user);
    }
    if executed.has_changed {
        target.state.lease_index = Some(target.position.index);
    }
    let revoked_count = executed.revoked.len() as u64;
    target.counts.leases_granted += u64::from(executed.granted.is_some());
    target.counts.leases_revoked += revoked_count;
    if kind == CommandKind::LeaseExpire {
        target.counts.leases_expired += revoked_count;
    }
    let was_empty = executed.revoked.iter().all(Vec::is_empty);
    for keys in executed.revoked {
        let mut txn = target.store.begin();
        let deleted_count = txn.delete_keys(keys.iter().map(AsRef::as_ref));
        assert_eq!(
            deleted_count,
            keys.len() as u64,
            "a key is attached to a lease, and is not there"
        );
        target.counts.add(&target.quotas.commit_deletions(txn));
    }
    let header = range::header(target.store.revision());
    Ok(Some(match (kind, executed.granted) {
        (CommandKind::LeaseExpire, _) => Reply::LeaseExpire,
        (CommandKind::LeaseCheckpoint, _) => Reply::LeaseCheckpoint,
        (_, Some((id, ttl))) => {
            let error = String::new();
            Reply::LeaseGrant(LeaseGrantResponse { header, id: id.0, ttl, error })
        }
        (_, None) => Reply::LeaseRevoke { response: LeaseRevokeResponse { header }, was_empty },
    }))
}

fn apply_compaction(target: &mut Target<'_>, request: Bytes) -> Result<Option<Reply>, Failure> {
    let request = CompactionRequest::decode(request)?;
    let response = raise_compaction_revision(target.store, &request)?;
    target.quotas.compact(request.revision);
    Ok(Some(Reply::Compaction(response)))
}

fn apply_quota(target: &mut Target<'_>, request: &[u8]) -> Result<Option<Reply>, Failure> {
    if target.quotas.execute(&mut target.state.quotas, target.store, request)? {
        target.state.touch();
    }
    Ok(Some(Reply::Quota))
}

/// Raises the compaction revision. The current revision stays as it is.
///
/// The request's `physical` flag, which makes the client wait until the history is deleted from disk, is handled by the
/// member that answers the client.
fn raise_compaction_revision(
    store: &mut Store,
    request: &CompactionRequest,
) -> Result<CompactionResponse, Failure> {
    match store.compact(request.revision) {
        Ok(()) => Ok(CompactionResponse { header: range::header(store.revision()) }),
        Err(mvcc::ReadError::Compacted) => Err(CommandError::Compacted.into()),
        Err(mvcc::ReadError::Future { .. }) => Err(CommandError::FutureRevision.into()),
        Err(other) => Err(Failure::store(other)),
    }
}
