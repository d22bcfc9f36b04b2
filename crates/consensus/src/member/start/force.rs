//! `--force-new-cluster`: turns a member whose cluster has lost quorum for good into a new cluster of one.
//!
//! The member keeps its whole log, including entries that it does not know to be committed: the lost leader may have
//! acknowledged them. It appends an entry that makes it the only member, elects itself, and so commits everything. The
//! other members are removed for good. If one of them comes back, it is refused, and decides whether it yields
//! (`kvorum_policy::lifecycle::Refusals`).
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

use bytes::Bytes;
use kvorum_machine::Machine;
use kvorum_policy::witness::WITNESS;
use kvorum_proto::entry::{CommandKind, MemberAdd, MemberRemove};
use kvorum_types::{Incarnation, MemberId, Position};
use kvorum_wal::{Log, LogEntry, Vote};
use openraft::entry::RaftEntry;
use prost::Message;

use super::replay;
use super::startup_workers::StartupWorkers;
use crate::environment::{Settings, StartError, log_error};
use crate::membership::{MemberChange, reconfigure};
use crate::peers::messages::{
    ENTRY_BLANK, ENTRY_COMMANDS, ENTRY_MEMBERSHIP, Entry, Membership, Node, Payload, codec,
    membership,
};

/// Makes this member the only one and returns the position of the entry that does so. None if it is the only one
/// already. The entry is durable on return.
pub(crate) async fn make_only_member(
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
    let KnownMembers { membership, others, is_listed } =
        known_members(settings.id, machine, log, startup).await?;
    let me = settings.id.0;
    if others.is_empty() && membership.voter_ids().eq([me]) {
        return Ok(None);
    }
    tracing::warn!(
        member = %settings.id,
        removed = %others.iter().map(MemberId::to_string).collect::<Vec<_>>().join(", "),
        last_entry = %last,
        "forcing a new cluster: removing all other members for good; add new members under new ids"
    );
    if let Some(witness) = membership::witness(&membership) {
        tracing::warn!(
            record = witness.name(settings.cluster),
            "a removed member could continue alone with the old witness: run `kvorum witness retire` for this record"
        );
    }
    let configured = membership::initial_nodes(&settings.initial_members).remove(&me);
    let node = membership.get_node(&me).cloned().or(configured).unwrap_or_default();
    // The operator has chosen this data, so it serves even if it belonged to an unfinished restore.
    let nodes = BTreeMap::from([(me, Node { is_in_attempt: false, ..node })]);
    let alone = Membership::new(vec![BTreeSet::from([me])], nodes);
    let alone = alone.map_err(|error| StartError::Raft(error.to_string()))?;
    // A vote for itself in a new term keeps any other leader from writing the same positions.
    let term = log.vote().map_or(0, |vote| vote.term).max(last.term) + 1;
    let vote = Vote { term, candidate: Some(settings.id), committed: false };
    startup.write(|done| log.save_vote(vote, done)).await.map_err(log_error)?;
    let entry = |ahead, kind, payload| {
        let position = Position::new(term, last.index + ahead);
        LogEntry { position, kind, payload }
    };
    let entries = vec![
        // The old cluster may use this term too, so the run id tells the two histories apart.
        entry(1, ENTRY_BLANK, Bytes::copy_from_slice(&run_id.to_le_bytes())),
        entry(2, ENTRY_COMMANDS, commands(settings, &others, is_listed)),
        entry(3, ENTRY_MEMBERSHIP, membership::encode(&alone)),
    ];
    let position = entries.last().map(|entry| entry.position);
    startup.write(|done| log.append(entries, done)).await.map_err(log_error)?;
    assert_eq!(log.last(), position, "the log ends with the membership of the new cluster");
    Ok(position)
}

/// The entry that makes this member the only one, if it is in the log but not applied yet. That happens when an earlier
/// forced start was interrupted, or when the last other member was removed normally.
pub(crate) async fn pending_force_entry(
    me: MemberId,
    machine: &Machine,
    log: &Log,
    startup: &mut StartupWorkers,
) -> Result<Option<Position>, StartError> {
    // The entries that name the others may not be applied either.
    let mut had_others = machine.reader().members().iter().any(|member| member.id != me);
    let mut alone = None;
    let visit = |entry: Entry| {
        if let Some(membership) = entry.get_membership() {
            alone = membership.nodes().all(|(id, _)| *id == me.0).then(|| entry.position());
            had_others |= alone.is_none();
        }
    };
    replay::scan(log, replay::next_index(machine), startup, visit).await?;
    Ok(alone.filter(|_| had_others))
}

/// The commands that remove all other members, and make this one a voter. The batch has no
/// incarnation, because nobody waits for its outcomes. A command that changes nothing is refused when it is applied,
/// which does no harm.
fn commands(settings: &Settings, others: &BTreeSet<MemberId>, is_listed: bool) -> Bytes {
    let me = settings.id;
    let mut changes = vec![match is_listed {
        true => MemberChange::Promote { id: me },
        // The last voter cannot be removed, and a predecessor may still have this member's URLs.
        false => MemberChange::Add { id: me, peer_urls: Vec::new(), is_learner: false },
    }];
    changes.extend(others.iter().map(|id| MemberChange::Remove { id: *id }));
    if !is_listed {
        changes.push(MemberChange::Update { id: me, peer_urls: settings.own_urls().to_vec() });
    }
    reconfigure::encode_entry(me, Incarnation(0), changes.into_iter())
}

/// The membership according to state and log, including entries that are not committed.
struct KnownMembers {
    membership: Membership,
    others: BTreeSet<MemberId>,
    /// False if this member was still catching up, and its log ends before its own addition.
    is_listed: bool,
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
    let applied = applied.transpose().map_err(|error| StartError::Raft(error.to_string()))?;
    let mut newest = applied.unwrap_or_default();
    let mut is_removed = machine.reader().removed().contains(&me);
    // Forcing commits the whole log, so additions and removals in its unapplied part count too.
    let visit = |entry: Entry| {
        if let Some(membership) = entry.get_membership() {
            newest = membership;
        }
        others.extend(newest.nodes().map(|(id, _)| MemberId(*id)));
        let Payload::Commands(proposal) = entry.payload else { return };
        for command in codec::commands(&proposal.entry) {
            if command.kind() == CommandKind::MemberAdd {
                others.extend(MemberAdd::decode(command.request).map(|it| MemberId(it.member_id)));
            } else if command.kind() == CommandKind::MemberRemove {
                is_removed |=
                    MemberRemove::decode(command.request).is_ok_and(|it| it.member_id == me.0);
            }
        }
    };
    replay::scan(log, replay::next_index(machine), startup, visit).await?;
    others.extend(newest.nodes().map(|(id, _)| MemberId(*id)));
    let is_listed = others.remove(&me);
    others.remove(&WITNESS);
    if is_removed {
        return Err(StartError::Removed);
    }
    Ok(KnownMembers { membership: newest, others, is_listed })
}
