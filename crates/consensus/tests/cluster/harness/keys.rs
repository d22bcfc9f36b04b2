//! Values that do not compress, deletions, compactions and defragmentations.

use kvorum_consensus::ProposeError;
use kvorum_mvcc::DefragmentationStatus;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
};
use kvorum_proto::entry::CommandKind;
use prost::Message;

use super::{Node, eventually};

/// Text that the store does not compress, so it takes its length on the disk. It differs by `seed`.
pub fn noise(seed: usize, bytes: usize) -> String {
    let mut state = (seed as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8 & 0x7f
    };
    String::from_utf8((0..bytes).map(|_| next()).collect()).expect("it is ASCII")
}

impl Node {
    /// Puts `count` keys with a prefix, and values that do not compress.
    pub async fn put_noise(&self, prefix: &str, count: usize, value_bytes: usize) {
        for number in 0..count {
            let put = self.put(&format!("{prefix}{number}"), &noise(number, value_bytes)).await;
            put.expect("a put");
        }
    }

    /// Puts keys in one transaction.
    pub async fn put_all(&self, pairs: &[(String, String)]) -> Result<(), ProposeError> {
        let put = |(key, value): &(String, String)| PutRequest {
            key: key.clone().into(),
            value: value.clone().into(),
            ..PutRequest::default()
        };
        self.transact(pairs.iter().map(put).collect()).await
    }

    /// Puts keys again with the values that they have, in one transaction.
    pub async fn touch_all(&self, keys: &[String]) -> Result<(), ProposeError> {
        let put = |key: &String| PutRequest {
            key: key.clone().into(),
            ignore_value: true,
            ..PutRequest::default()
        };
        self.transact(keys.iter().map(put).collect()).await
    }

    async fn transact(&self, puts: Vec<PutRequest>) -> Result<(), ProposeError> {
        let operation = |put| RequestOp { request: Some(Request::RequestPut(put)) };
        let success = puts.into_iter().map(operation).collect();
        let request = TxnRequest { success, ..TxnRequest::default() };
        self.member.propose(CommandKind::Txn, request.encode_to_vec().into()).await.map(drop)
    }

    /// Deletes all keys with a prefix.
    pub async fn delete(&self, prefix: &str) {
        self.try_delete(prefix).await.expect("a deletion");
    }

    pub async fn try_delete(&self, prefix: &str) -> Result<(), ProposeError> {
        let (key, range_end) = (prefix.to_owned().into(), format!("{prefix}\x7f").into());
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        let deleted = self.member.propose(CommandKind::DeleteRange, request.encode_to_vec().into());
        deleted.await.map(drop)
    }

    /// Compacts at the current revision.
    pub async fn compact(&self) {
        self.try_compact().await.expect("a compaction");
    }

    pub async fn try_compact(&self) -> Result<(), ProposeError> {
        let request = CompactionRequest { revision: self.revision(), physical: false };
        let compacted =
            self.member.propose(CommandKind::Compaction, request.encode_to_vec().into());
        compacted.await.map(drop)
    }

    /// Defragments as a server does. False if the disk has no space for that.
    pub async fn defragment(&self) -> bool {
        let store = self.member.reader().store();
        let defragmentation = store.defragment();
        let is_running =
            || matches!(defragmentation.status(), DefragmentationStatus::Running { .. });
        let is_stalled = || store.lacks_space() || store.is_discarded();
        eventually("the end of a defragmentation", || !is_running() || is_stalled()).await;
        defragmentation.status() == DefragmentationStatus::Done
            && self.member.erase_old_files().await.is_ok()
    }
}
