//! `--force-new-cluster`: turns a member whose cluster has lost its majority for good into a new cluster of one.
//!
//! The member keeps its whole log, including entries that it does not know to be committed: the lost leader may have
//! acknowledged them. It appends an entry that makes it the only member, elects itself, and so commits everything. The
//! other members are removed for good. If one of them comes back, it is told so, and decides whether it yields
//! (`membership::exclusion`).
//!
//! # Why it is safe
//!
//! - The new entries belong to a term that is higher than any this member knows. This member first saves a vote for
//!   itself in that term. So no other leader's entry can have the same position or replace them.
//! - Until the entries are applied, this member calls no peer, and answers only probes. It may be a copy of a member
//!   that runs. A former peer could also count on its vote, or send it entries of the old cluster. The same holds after
//!   a restart without the flag, because the log shows that the entries are not applied yet.
//! - A member that may have been removed itself does not start: its log may lack what the others have decided since.
//! - Once the entries are applied, the member checks that it is the only one, and stops if it is not.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_machine::{BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION, Machine};
use kvorum_proto::entry::{
    Batch, Command, CommandKind, Entry, MemberAdd, MemberPromote, MemberRemove,
};
use kvorum_types::{MemberId, Position};
use kvorum_wal::{Done, Log, LogEntry, Vote};
use openraft::async_runtime::Select2;
use openraft::entry::RaftEntry;
use prost::Message;
use tokio::sync::oneshot;

use super::replay;
use super::startup_workers::StartupWorkers;
use crate::environment::{Environment, FatalError, Settings, StartError};
use crate::peers::messages::{
    ENTRY_BLANK, ENTRY_COMMANDS, ENTRY_MEMBERSHIP, Membership, Node, Payload, membership,
};
use crate::raft::RaftMember;

/// The position of the entry that makes this member the only one. None unless `--force-new-cluster` is set, or an earlier
/// start with it was interrupted.
pub(crate) async fn force_entry(
    settings: &Settings,
    run_id: u64,
    machine: &Machine,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<Option<Position>, StartError> {
    match settings.force_new_cluster {
        true => make_only_member(settings, run_id, machine, log, startup).await,
        false => pending_force_entry(settings.id, machine, log, startup).await,
    }
}

/// Makes this member the only one and returns the position of the entry that does so. None if it is the only one
/// already. The entry is durable on return.
async fn make_only_member(
    settings: &Settings,
    run_id: u64,
    machine: &Machine,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<Option<Position>, StartError> {
    // A crash can leave the state ahead of the log. The new entries have to follow the state, or they are never applied.
    let log_end = log.last().map(|last| last.index);
    if let Some(applied) = machine.applied().filter(|applied| Some(applied.index) > log_end) {
        log.purge(applied);
    }
    let Some(last) = log.last().or(log.purged()) else {
        return Err(StartError::Settings("--force-new-cluster needs a member that has a log"));
    };
    let known_members = known_members(settings.id, machine, log, startup).await?;
    let KnownMembers { membership, others, is_removed } = known_members;
    if is_removed {
        return Err(StartError::Removed);
    }
    let me = settings.id.0;
    let votes = membership.voter_ids().any(|voter| voter == me);
    if others.is_empty() && votes {
        return Ok(None);
    }
    tracing::warn!(
        member = %settings.id,
        removed = %others.iter().map(MemberId::to_string).collect::<Vec<_>>().join(", "),
        last_entry = %last,
        "forcing a new cluster: removing all other members for good; add new members under new ids"
    );
    let node = membership.get_node(&me).cloned().unwrap_or_else(|| own_node(settings));
    let alone = Membership::new(vec![BTreeSet::from([me])], BTreeMap::from([(me, node)]));
    let alone = alone.map_err(|error| StartError::Engine(error.to_string()))?;
    let term = log.vote().map_or(0, |vote| vote.term).max(last.term) + 1;
    let vote = Vote { term, candidate: Some(settings.id), committed: false };
    write(startup, |done| log.save_vote(vote, done)).await?;
    let entry = |ahead, kind, payload| {
        let position = Position::new(term, last.index + ahead);
        LogEntry { position, kind, payload }
    };
    let entries = vec![
        // The old cluster may use this term too.
        entry(1, ENTRY_BLANK, Bytes::copy_from_slice(&run_id.to_le_bytes())),
        entry(2, ENTRY_COMMANDS, commands(settings.id, &others)),
        entry(3, ENTRY_MEMBERSHIP, membership::encode(&alone)),
    ];
    let position = entries.last().map(|entry| entry.position);
    write(startup, |done| log.append(entries, done)).await?;
    assert_eq!(log.last(), position, "the log ends with the membership of the new cluster");
    Ok(position)
}

/// The entry that makes this member the only one, if it is in the log but not applied yet. That happens when an earlier
/// forced start was interrupted, or when the last other member was removed normally.
async fn pending_force_entry(
    me: MemberId,
    machine: &Machine,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<Option<Position>, StartError> {
    if machine.reader().members().iter().all(|member| member.id == me) {
        return Ok(None);
    }
    let mut alone = None;
    let mut next = machine.applied().map_or(0, |applied| applied.index + 1);
    let end = log.last().map_or(0, |last| last.index + 1);
    while next < end {
        for entry in replay::read(log, next..end, startup).await? {
            next = entry.position().index + 1;
            if let Some(membership) = entry.get_membership() {
                let is_alone = membership.nodes().all(|(id, _)| *id == me.0);
                alone = is_alone.then(|| entry.position());
            }
        }
    }
    Ok(alone)
}

/// Waits until `last` is applied, the entry that makes this member the only one. Then lets the member take part in
/// elections and replication.
pub(crate) async fn run<E: Environment>(shared: Arc<RaftMember<E>>, last: Position) {
    let former = shared.reader.members();
    let applying = async {
        while !is_applied(&shared, last) {
            E::sleep(shared.settings.heartbeat_interval).await;
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(applying)).await {
        Select2::First(()) => return,
        Select2::Second(()) => {}
    }
    let members = shared.reader.members();
    // Clients are served already, and may have added a member since.
    let mut remaining = members.iter().filter(|it| former.iter().any(|old| old.id == it.id));
    let is_alone = remaining.all(|it| shared.is_me(it.id))
        && members.iter().any(|it| shared.is_me(it.id) && !it.is_learner);
    // Without the flag, the member may have been given new peers in the meantime.
    if is_alone || !shared.settings.force_new_cluster {
        tracing::info!("this member is now the only one of its cluster");
        shared.peers.dialer.allow_calls();
        shared.set_admitted();
    } else {
        let members = members.iter().map(|member| member.id.to_string()).collect::<Vec<_>>();
        shared.stop.fail(FatalError::NotAlone { members: members.join(", ") });
    }
}

/// True if the membership entry at `last` is applied, and openraft knows that it is.
fn is_applied<E: Environment>(shared: &RaftMember<E>, last: Position) -> bool {
    let committed = shared.view.committed_membership();
    let is_known = committed.log_id().as_ref().is_some_and(|at| at.index >= last.index);
    is_known && shared.reader.applied().is_some_and(|applied| applied.index >= last.index)
}

/// The commands that remove all other members, and promote this one in case it was a learner. The batch has no
/// incarnation, because nobody waits for its outcomes. A command that changes nothing is refused when it is applied,
/// which does no harm.
fn commands(me: MemberId, others: &BTreeSet<MemberId>) -> Bytes {
    let command = |kind: CommandKind, request: Vec<u8>| Command {
        kind: kind.into(),
        format_version: COMMAND_FORMAT_VERSION,
        request: request.into(),
        ..Command::default()
    };
    let promote = MemberPromote { member_id: me.0 }.encode_to_vec();
    let promote = command(CommandKind::MemberPromote, promote);
    let removals = others.iter().map(|other| {
        let remove = MemberRemove { member_id: other.0 };
        command(CommandKind::MemberRemove, remove.encode_to_vec())
    });
    let batch = Batch {
        origin: me.0,
        commands: std::iter::once(promote).chain(removals).collect(),
        format_version: BATCH_FORMAT_VERSION,
        ..Batch::default()
    };
    Entry { batches: vec![batch], second: None }.encode_to_vec().into()
}

/// This member's peer URLs and name from the operator's settings.
fn own_node(settings: &Settings) -> Node {
    let own = settings.initial_members.iter().find(|member| member.id == settings.id);
    own.map(|own| Node { peer_urls: own.peer_urls.clone(), name: own.name.clone() })
        .unwrap_or_default()
}

/// The membership according to state and log, including entries that are not committed.
struct KnownMembers {
    membership: Membership,
    others: BTreeSet<MemberId>,
    /// True if this member was removed.
    is_removed: bool,
}

async fn known_members(
    me: MemberId,
    machine: &Machine,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<KnownMembers, StartError> {
    let members = machine.reader().members();
    let mut others: BTreeSet<MemberId> = members.iter().map(|member| member.id).collect();
    let applied = machine.membership().map(|(_, encoded)| membership::decode(encoded));
    let applied = applied.transpose().map_err(|error| StartError::Engine(error.to_string()))?;
    let mut newest = applied.unwrap_or_default();
    let mut next = machine.applied().map_or(0, |applied| applied.index + 1);
    let end = log.last().map_or(0, |last| last.index + 1);
    let mut is_removed = machine.reader().removed().contains(&me);
    while next < end {
        for entry in replay::read(log, next..end, startup).await? {
            next = entry.position().index + 1;
            newest = entry.get_membership().unwrap_or(newest);
            others.extend(newest.nodes().map(|(id, _)| MemberId(*id)));
            if let Payload::Commands(proposal) = entry.payload {
                let Changes { added, removed } = changes(proposal.entry);
                others.extend(added);
                is_removed |= removed.contains(&me);
            }
        }
    }
    others.extend(newest.nodes().map(|(id, _)| MemberId(*id)));
    others.remove(&me);
    Ok(KnownMembers { membership: newest, others, is_removed })
}

/// Members that the commands of an entry add or remove.
#[derive(Default)]
struct Changes {
    added: Vec<MemberId>,
    removed: Vec<MemberId>,
}

/// Finds the membership changes in an entry. One that cannot be decoded counts as empty here, and stops the member when
/// it is applied.
fn changes(entry: Bytes) -> Changes {
    let batches = Entry::decode(entry).map(|entry| entry.batches).unwrap_or_default();
    let mut changes = Changes::default();
    for command in batches.into_iter().flat_map(|batch| batch.commands) {
        match command.kind() {
            CommandKind::MemberAdd => {
                let add = MemberAdd::decode(command.request).ok();
                changes.added.extend(add.map(|add| MemberId(add.member_id)));
            }
            CommandKind::MemberRemove => {
                let remove = MemberRemove::decode(command.request).ok();
                changes.removed.extend(remove.map(|remove| MemberId(remove.member_id)));
            }
            _ => {}
        }
    }
    changes
}

/// Submits a write to the log's writer and waits until it is durable.
async fn write(startup: &mut StartupWorkers, submit: impl FnOnce(Done)) -> Result<(), StartError> {
    let (done_tx, done) = oneshot::channel();
    submit(Box::new(move |done| drop(done_tx.send(done))));
    let waited = async { done.await.map_err(io::Error::other)? };
    let written = startup.drive(waited).await.and_then(|written| written);
    written.map_err(|error| StartError::Fatal(FatalError::Log(Arc::new(error))))
}
