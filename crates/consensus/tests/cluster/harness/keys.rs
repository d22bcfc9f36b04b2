//! Values that do not compress, deletions and compactions.

use kvorum_proto::api::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use kvorum_proto::entry::CommandKind;
use prost::Message;

use super::Node;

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

    /// Deletes all keys with a prefix.
    pub async fn delete(&self, prefix: &str) {
        let (key, range_end) = (prefix.to_owned().into(), format!("{prefix}\x7f").into());
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        let deleted = self.member.propose(CommandKind::DeleteRange, request.encode_to_vec().into());
        deleted.await.expect("a deletion");
    }

    /// Compacts at the current revision.
    pub async fn compact(&self) {
        let request = CompactionRequest { revision: self.revision(), physical: false };
        let compacted =
            self.member.propose(CommandKind::Compaction, request.encode_to_vec().into());
        compacted.await.expect("a compaction");
    }
}
