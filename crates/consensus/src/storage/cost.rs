//! The most disk space that a command can take in the store. A delete takes some too: each key gets a tombstone.

use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_machine::MachineReader;
use kvorum_machine::txn::operations;
use kvorum_mvcc::{LiveSize, Read, disk_bytes_max};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::request_op::Request;
use kvorum_proto::wire::{DeleteRangeRequest, LeaseRevokeRequest, PutRequest, TxnRequest};
use kvorum_types::{KeyRange, LeaseId};
use prost::Message;

/// The logical size of a put beside its key and value, and that of a tombstone beside its key.
const PUT_OVERHEAD_BYTES: usize = 48;
const TOMBSTONE_OVERHEAD_BYTES: usize = 20;

/// The cost of commands. Counting may stop once it is above a limit.
pub(crate) struct Cost<'a> {
    reader: &'a MachineReader,
    limit_bytes: u64,
    bytes: u64,
    /// True if a key may be put, or a lease granted.
    pub(crate) adds_data: bool,
}

impl<'a> Cost<'a> {
    pub(crate) fn new(reader: &'a MachineReader, limit_bytes: u64) -> Cost<'a> {
        Cost { reader, limit_bytes, bytes: 0, adds_data: false }
    }

    /// The cost so far. None above the limit: it is then unknown, and may not be compared with a limit that has risen.
    pub(crate) fn bytes(&self) -> Option<u64> {
        (self.bytes <= self.limit_bytes).then_some(self.bytes)
    }

    /// Adds a command. One that cannot be decoded changes nothing.
    pub(crate) fn add_command(&mut self, kind: CommandKind, request: &Bytes) {
        self.bytes += disk_bytes_max(copied_bytes(self.reader, kind, request));
        let request = request.clone();
        match kind {
            CommandKind::Put | CommandKind::LeaseGrant => self.add_put(request.len()),
            CommandKind::DeleteRange => {
                DeleteRangeRequest::decode(request).iter().for_each(|it| self.add_delete(it));
            }
            CommandKind::Txn => TxnRequest::decode(request).iter().for_each(|it| self.add_txn(it)),
            CommandKind::LeaseRevoke => {
                let revoke = LeaseRevokeRequest::decode(request);
                revoke.iter().for_each(|revoke| self.add_revoke(LeaseId(revoke.id)));
            }
            _ => {}
        }
    }

    /// Adds the end of a lease.
    pub(crate) fn add_revoke(&mut self, id: LeaseId) {
        let _ = self.reader.leases().keys(id).try_for_each(|key| self.add_tombstone(key));
    }

    /// Both branches count.
    fn add_txn(&mut self, request: &TxnRequest) {
        for operation in operations(request) {
            match operation {
                Request::RequestPut(put) => self.add_put(put.encoded_len()),
                Request::RequestDeleteRange(delete) => self.add_delete(delete),
                Request::RequestRange(_) | Request::RequestTxn(_) => {}
            }
        }
    }

    fn add_put(&mut self, request_bytes: usize) {
        self.adds_data = true;
        self.bytes += disk_bytes_max((request_bytes + PUT_OVERHEAD_BYTES) as u64);
    }

    fn add_delete(&mut self, request: &DeleteRangeRequest) {
        let range = KeyRange::from_wire(request.key.clone(), request.range_end.clone());
        let LiveSize { key_count, key_bytes, .. } = self.reader.store().view().live_size(&range);
        self.bytes += disk_bytes_max(key_bytes + key_count * TOMBSTONE_OVERHEAD_BYTES as u64);
    }

    fn add_tombstone(&mut self, key: &[u8]) -> ControlFlow<()> {
        self.bytes += disk_bytes_max((key.len() + TOMBSTONE_OVERHEAD_BYTES) as u64);
        if self.bytes > self.limit_bytes {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

/// The size of the records that a command stores again, although it does not carry them: those of puts with `ignore_value`.
pub(crate) fn copied_bytes(reader: &MachineReader, kind: CommandKind, request: &Bytes) -> u64 {
    let of_put = |put: &PutRequest| {
        if !put.ignore_value {
            return 0;
        }
        let view = reader.store().view();
        view.estimated_record_bytes(&put.key, view.revision())
    };
    let of_operation = |operation: &Request| match operation {
        Request::RequestPut(put) => of_put(put),
        _ => 0,
    };
    match kind {
        CommandKind::Put => PutRequest::decode(request.clone()).map_or(0, |put| of_put(&put)),
        CommandKind::Txn => TxnRequest::decode(request.clone())
            .map_or(0, |txn| operations(&txn).map(of_operation).sum()),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_disk::FaultyDisk;
    use kvorum_machine::LogExtent;

    use super::*;

    /// Regression test: a delete of any size was admitted if space became free while it was counted.
    #[test]
    fn a_count_that_was_cut_short_is_no_cost() {
        let disk = Arc::new(FaultyDisk::new());
        let log = LogExtent { purged: None };
        let opened = kvorum_machine::open(disk, "/data".as_ref(), Default::default(), log).unwrap();
        let reader = opened.machine.reader();
        let cost_of = |count, limit_bytes| {
            let mut cost = Cost::new(&reader, limit_bytes);
            let _ = (0..count).try_for_each(|_| cost.add_tombstone(b"key"));
            cost.bytes()
        };
        let bytes = cost_of(100, u64::MAX).unwrap();
        assert_eq!([100, 101, 9_999].map(|count| cost_of(count, bytes)), [Some(bytes), None, None]);
    }
}
