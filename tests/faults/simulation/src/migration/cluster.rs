//! Reads and writes of the real members: as a client, and as the leader of one term.

use std::pin::pin;

use bytes::Bytes;
use futures_util::future::{Either, select};
use kvorum_consensus::Leadership;
use kvorum_machine::{AlarmKind, BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION, OWN_REVISION};
use kvorum_mvcc::{RangeOptions, Read};
use kvorum_policy::migration::Phase;
use kvorum_proto::api::etcdserverpb::AlarmRequest;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::mvccpb::KeyValue;
use kvorum_proto::entry::{Batch, Command, CommandKind, Entry};
use kvorum_types::KeyRange;
use prost::Message;

use super::network::{CONTROL_ODDS, DATA_ODDS, call};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::workload::words;
use crate::world::{SimMember, World};

pub(super) fn alarms(member: &SimMember) -> Vec<u64> {
    member.reader().alarms().iter().map(|alarm| alarm.member.0).collect()
}

pub(super) fn phase(member: &SimMember) -> Phase {
    Phase::of(|id| alarms(member).contains(&id))
}

pub(super) fn revision(member: &SimMember) -> i64 {
    member.reader().store().revision()
}

/// The key of each revision, from 2 on.
pub(super) fn keys(member: &SimMember) -> Vec<Bytes> {
    let found = member.reader().store().view().range(&KeyRange::all(), 0, &RangeOptions::default());
    let records = found.expect("no fault damages a store").records.into_iter();
    let mut pairs: Vec<_> =
        records.map(|it| KeyValue::decode(it.into_bytes()).expect("it is intact")).collect();
    pairs.sort_by_key(|pair| pair.mod_revision);
    pairs.into_iter().map(|pair| pair.key).collect()
}

/// One of the machines whose member runs.
pub(super) fn any_machine(world: &World) -> Option<MachineId> {
    let running = world.machines().into_iter().filter(|id| world.member(*id).is_some());
    running.min_by_key(|_| world.random(u64::MAX))
}

/// Makes a linearizable read at any member.
pub(super) async fn read<T: Send + 'static>(world: &World, look: fn(&SimMember) -> T) -> Option<T> {
    let there = world.clone();
    let reading = async move {
        let member = there.member(any_machine(&there)?)?;
        member.read_barrier().await.ok()?;
        Some(look(&member))
    };
    call(world, DATA_ODDS, reading).await
}

/// Raises or ends an alarm through any member.
pub(super) async fn change_alarm(world: &World, id: u64, action: AlarmAction) -> Option<()> {
    let there = world.clone();
    let proposing = async move {
        let member = there.member(any_machine(&there)?)?;
        there.record(format_args!("cluster: {action:?} alarm {id:x}"));
        member.propose(CommandKind::Alarm, alarm(id, action).request).await.ok().map(drop)
    };
    call(world, CONTROL_ODDS, proposing).await
}

/// A member during one term of its leadership.
pub(super) struct Term {
    pub member: SimMember,
    term: u64,
}

impl Term {
    /// Returns once all earlier entries are applied, if the member leads.
    pub async fn begin(member: &SimMember) -> Option<Term> {
        let term = Term { member: member.clone(), term: member.status().term };
        term.flush().await?;
        Some(term)
    }

    pub fn leads(&self) -> bool {
        self.member.status().is_leader && self.member.status().term == self.term
    }

    pub async fn flush(&self) -> Option<()> {
        self.append(vec![alarm(0, AlarmAction::Get)]).await
    }

    /// Puts keys in spite of the alarms, and leaves the cluster in `phase`.
    pub async fn write(&self, keys: &[Bytes], phase: Phase) -> Option<()> {
        let end = Phase::SWITCHING.alarms().map(|id| alarm(id, AlarmAction::Deactivate));
        let mut commands: Vec<Command> = end.collect();
        commands.extend(keys.iter().map(put));
        commands.extend(phase.alarms().map(|id| alarm(id, AlarmAction::Activate)));
        self.append(commands).await
    }

    async fn append(&self, commands: Vec<Command>) -> Option<()> {
        let batch = Batch { commands, format_version: BATCH_FORMAT_VERSION, ..Batch::default() };
        let entry = Entry { batches: vec![batch], second: None }.encode_to_vec().into();
        let own = Leadership { leader: Some(self.member.status().id), term: self.term };
        let deposed =
            pin!(async { drop(self.member.watch_status().wait_for(|it| *it != own).await) });
        match select(deposed, pin!(self.member.append_in_term(self.term, entry))).await {
            Either::Right((Ok(()), _)) if self.member.status().term == self.term => Some(()),
            _ => None,
        }
    }
}

pub(super) fn put(key: &Bytes) -> Command {
    command(CommandKind::Put, &words::put(key, Bytes::new()))
}

fn alarm(member_id: u64, action: AlarmAction) -> Command {
    let alarm = AlarmKind::Corrupt.number();
    command(CommandKind::Alarm, &AlarmRequest { action: action.into(), member_id, alarm })
}

fn command(kind: CommandKind, request: &impl Message) -> Command {
    Command {
        kind: kind.into(),
        format_version: COMMAND_FORMAT_VERSION,
        auth_revision: OWN_REVISION,
        request: request.encode_to_vec().into(),
        ..Command::default()
    }
}
