//! The log entries that replay the revisions of the etcd.

use std::collections::HashSet;

use bytes::Bytes;
use kvorum_machine::txn::has_put;
use kvorum_machine::{Alarm, BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION, OWN_REVISION};
use kvorum_mvcc::Read;
use kvorum_policy::migration::{Phase, REPLAYING_ALARM};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::mvccpb::{Event, KeyValue, event::EventType};
use kvorum_proto::entry::{Batch, Command, CommandKind, Entry};
use kvorum_types::{KeyRange, key_after};
use prost::Message;

use super::changes::Revision;
use super::replica::Grant;
use crate::migration::relay::corrupt_alarm;

/// A command of the member itself, which needs no permission.
pub(super) fn command(kind: CommandKind, request: &impl Message) -> Command {
    Command {
        kind: kind.into(),
        format_version: COMMAND_FORMAT_VERSION,
        user: String::new(),
        auth_revision: OWN_REVISION,
        request: request.encode_to_vec().into(),
    }
}

/// The command that raises or ends an alarm.
pub(super) fn change_alarm(alarm: Alarm, action: AlarmAction) -> Command {
    let member_id = alarm.member.0;
    let alarm = alarm.kind.number();
    command(CommandKind::Alarm, &pb::AlarmRequest { action: action.into(), member_id, alarm })
}

/// The command that grants a lease.
pub(super) fn grant(&Grant { id, ttl }: &Grant) -> Command {
    command(CommandKind::LeaseGrant, &pb::LeaseGrantRequest { id, ttl })
}

/// The command that ends a lease.
pub(super) fn revoke(id: i64) -> Command {
    command(CommandKind::LeaseRevoke, &pb::LeaseRevokeRequest { id })
}

/// An entry with these commands, which are applied although the alarms of a phase stand. It leaves the cluster in `phase`.
pub(super) fn entry(commands: Vec<Command>, phase: Phase) -> Bytes {
    let change = |id, action| change_alarm(corrupt_alarm(id), action);
    let end = Phase::SWITCHING.alarms().map(|id| change(id, AlarmAction::Deactivate));
    let raise = phase.alarms().map(|id| change(id, AlarmAction::Activate));
    encode(end.chain(commands).chain(raise).collect())
}

/// An entry that changes nothing.
pub(super) fn no_change() -> Bytes {
    encode(vec![change_alarm(corrupt_alarm(REPLAYING_ALARM), AlarmAction::Get)])
}

fn encode(commands: Vec<Command>) -> Bytes {
    // Nobody waits for the outcomes, so the batch names no member.
    let batch = Batch { commands, format_version: BATCH_FORMAT_VERSION, ..Batch::default() };
    Entry { batches: vec![batch], second: None }.encode_to_vec().into()
}

/// The command that makes the same changes as the etcd.
pub(super) fn replay(revision: &Revision) -> Command {
    let txn = transaction(revision);
    command(CommandKind::Txn, &if has_put(&txn) { txn } else { with_put(txn) })
}

/// The transaction that makes the changes of a revision, and nothing if a key has another version than it had there.
pub(super) fn transaction(revision: &Revision) -> pb::TxnRequest {
    let mut keys = HashSet::with_capacity(revision.events.len());
    let mut txn = pb::TxnRequest::default();
    for event in &revision.events {
        let Some(kv) = &event.kv else { continue };
        // All comparisons look at the state before the transaction, so only the first change of a key has one.
        if keys.insert(&kv.key) {
            txn.compare.push(version_before(event, kv));
        }
        txn.success.push(operation(event, kv));
    }
    if keys.len() < txn.success.len() {
        // As in etcd, a transaction may put and then delete a key only in transactions nested in it.
        let nested = std::mem::take(&mut txn.success).into_iter().map(|operation| {
            let nested = pb::TxnRequest { success: vec![operation], ..pb::TxnRequest::default() };
            pb::RequestOp { request: Some(Request::RequestTxn(nested)) }
        });
        txn.success = nested.collect();
    }
    txn
}

/// The command that replays a revision with many deletions and nothing else. Neighbouring keys are deleted as a range: a
/// million of them would not fit into an entry. `live` is the state before the revision.
pub(super) fn replay_deletions(revision: &Revision, live: &impl Read) -> Command {
    let keys = revision.events.iter().filter_map(|event| Some(&event.kv.as_ref()?.key));
    let mut ranges: Vec<(&Bytes, &Bytes)> = Vec::new();
    for key in keys {
        match ranges.last_mut() {
            Some((_, last)) if are_neighbours(last, key, live) => *last = key,
            _ => ranges.push((key, key)),
        }
    }
    let deletions = ranges.into_iter().map(|(first, last)| {
        let range_end = if first == last { Bytes::new() } else { key_after(last) };
        let deletion = pb::DeleteRangeRequest { key: first.clone(), range_end, prev_kv: false };
        pb::RequestOp { request: Some(Request::RequestDeleteRange(deletion)) }
    });
    let success = deletions.collect();
    command(CommandKind::Txn, &with_put(pb::TxnRequest { success, ..pb::TxnRequest::default() }))
}

/// True if no live key is between these two, which are live.
fn are_neighbours(one: &Bytes, other: &Bytes, live: &impl Read) -> bool {
    let both = KeyRange::from_wire(one.clone(), key_after(other));
    one < other && live.count(&both, 0).is_ok_and(|count| count == 2)
}

fn is_put(event: &Event) -> bool {
    event.r#type() == EventType::Put
}

/// The condition that the key has the version that it had in the etcd before this change.
fn version_before(event: &Event, kv: &KeyValue) -> pb::Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let (result, version) = match is_put(event) {
        true => (CompareResult::Equal, kv.version.saturating_sub(1)),
        // The event of a deletion does not say which version was deleted.
        false => (CompareResult::Greater, 0),
    };
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Version.into(),
        key: kv.key.clone(),
        target_union: Some(TargetUnion::Version(version)),
        ..pb::Compare::default()
    }
}

fn operation(event: &Event, kv: &KeyValue) -> pb::RequestOp {
    let request = match is_put(event) {
        true => Request::RequestPut(pb::PutRequest {
            key: kv.key.clone(),
            value: kv.value.clone(),
            lease: kv.lease,
            ..pb::PutRequest::default()
        }),
        false => Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: kv.key.clone(),
            ..pb::DeleteRangeRequest::default()
        }),
    };
    pb::RequestOp { request: Some(request) }
}

/// Wraps deletions so that they are refused whenever a put is. While the alarm NOSPACE stands, the machine refuses
/// transactions that have a put in one of their branches. If it applied the deletions alone, they would get the revisions
/// of the puts before them.
fn with_put(txn: pb::TxnRequest) -> pb::TxnRequest {
    let put = pb::PutRequest { key: Bytes::from_static(b"never put"), ..pb::PutRequest::default() };
    let operation = |request| vec![pb::RequestOp { request: Some(request) }];
    pb::TxnRequest {
        compare: Vec::new(),
        success: operation(Request::RequestTxn(txn)),
        // Without a comparison the first branch is taken.
        failure: operation(Request::RequestPut(put)),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use kvorum_disk::FaultyDisk;
    use kvorum_machine::{LogExtent, Machine, MachineReader, Payload, open};
    use kvorum_types::Position;

    use super::*;

    /// A state machine that applies one entry after the other.
    struct Cluster {
        machine: Machine,
        index: u64,
    }

    impl Cluster {
        /// One that replays an etcd.
        fn replaying() -> Cluster {
            let disk = Arc::new(FaultyDisk::new());
            let opened = open(disk, Path::new("/data"), Default::default(), LogExtent::default());
            let mut cluster = Cluster { machine: opened.unwrap().machine, index: 0 };
            cluster.apply(entry(Vec::new(), Phase::REPLAYING));
            cluster
        }

        fn apply(&mut self, entry: Bytes) {
            let position = Position::new(1, self.index);
            self.machine.apply(position, Payload::Commands(entry), None).unwrap();
            self.machine.publish();
            self.index += 1;
        }

        /// Applies a command as a client's.
        fn send(&mut self, command: Command) {
            let (commands, format_version) = (vec![command], BATCH_FORMAT_VERSION);
            let batch = Batch { commands, format_version, ..Batch::default() };
            self.apply(Entry { batches: vec![batch], second: None }.encode_to_vec().into());
        }

        fn reader(&self) -> MachineReader {
            self.machine.reader()
        }

        fn revision(&self) -> i64 {
            self.reader().store().revision()
        }

        fn version(&self, key: &str) -> i64 {
            let found = self.reader().store().view().state(key.as_bytes(), 0).unwrap();
            found.map_or(0, |found| found.version)
        }
    }

    fn put(key: &str, version: i64) -> Event {
        let kv = KeyValue { key: key.to_owned().into(), version, ..KeyValue::default() };
        Event { kv: Some(kv), ..Event::default() }
    }

    fn delete(key: &str) -> Event {
        let kv = KeyValue { key: key.to_owned().into(), ..KeyValue::default() };
        Event { kv: Some(kv), r#type: EventType::Delete.into(), ..Event::default() }
    }

    fn revision(main: i64, events: Vec<Event>) -> Revision {
        Revision { main, events }
    }

    #[test]
    fn only_the_revisions_of_the_etcd_are_applied_until_the_take_over() {
        let mut cluster = Cluster::replaying();
        let write = || replay(&revision(2, vec![put("a", 1)]));
        cluster.send(write());
        assert_eq!(cluster.revision(), 1);
        cluster
            .apply(entry(vec![write(), replay(&revision(3, vec![put("a", 2)]))], Phase::REPLAYING));
        assert_eq!((cluster.revision(), cluster.version("a")), (3, 2));
        cluster.send(replay(&revision(4, vec![put("a", 3)])));
        assert_eq!(cluster.revision(), 3);
        cluster.apply(entry(Vec::new(), Phase::default()));
        cluster.send(replay(&revision(4, vec![put("a", 3)])));
        assert_eq!((cluster.revision(), cluster.version("a")), (4, 3));
    }

    #[test]
    fn a_difference_changes_nothing() {
        let mut cluster = Cluster::replaying();
        for events in [vec![put("a", 2)], vec![delete("a")], vec![put("b", 1), put("a", 7)]] {
            cluster.apply(entry(vec![replay(&revision(2, events))], Phase::REPLAYING));
            assert_eq!(cluster.revision(), 1);
        }
    }

    #[test]
    fn a_key_that_is_put_and_deleted_in_one_revision_leaves_both_changes() {
        let mut cluster = Cluster::replaying();
        let twice = vec![put("a", 1), put("b", 1), delete("b")];
        cluster.apply(entry(vec![replay(&revision(2, twice))], Phase::REPLAYING));
        assert_eq!((cluster.revision(), cluster.version("a"), cluster.version("b")), (2, 1, 0));
        // The same revision again: no key has the version from before.
        cluster.apply(entry(
            vec![replay(&revision(2, vec![put("a", 1), put("b", 1)]))],
            Phase::REPLAYING,
        ));
        assert_eq!(cluster.revision(), 2);
    }

    #[test]
    fn many_deletions_leave_the_keys_between_them() {
        let mut cluster = Cluster::replaying();
        let name = |number: usize| format!("{number:04}");
        let puts = (0..2000).map(|number| put(&name(number), 1)).collect();
        cluster.apply(entry(vec![replay(&revision(2, puts))], Phase::REPLAYING));
        let deletions = (0..2000).filter(|number| number % 700 != 3).map(|n| delete(&name(n)));
        let deletions = revision(3, deletions.collect());
        assert!(deletions.is_large_deletion());
        let command = replay_deletions(&deletions, &cluster.reader().store().view());
        assert!(command.request.len() < 300, "{} bytes", command.request.len());
        cluster.apply(entry(vec![command], Phase::REPLAYING));
        let left = cluster.reader().store().view().count(&KeyRange::all(), 0).unwrap();
        assert_eq!((cluster.revision(), left, cluster.version("0703")), (3, 3, 1));
    }

    /// Deletions are allowed while NOSPACE stands. Without the puts before them they would get other revisions.
    #[test]
    fn a_full_quota_refuses_all_revisions_of_an_entry_alike() {
        let mut cluster = Cluster::replaying();
        cluster.apply(entry(vec![replay(&revision(2, vec![put("a", 1)]))], Phase::REPLAYING));
        let full = pb::AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: 0,
            alarm: pb::AlarmType::Nospace.into(),
        };
        cluster.send(command(CommandKind::Alarm, &full));
        let revisions = [revision(3, vec![put("b", 1)]), revision(4, vec![delete("a")])];
        cluster.apply(entry(revisions.iter().map(replay).collect(), Phase::REPLAYING));
        assert_eq!((cluster.revision(), cluster.version("a")), (2, 1));
    }
}
