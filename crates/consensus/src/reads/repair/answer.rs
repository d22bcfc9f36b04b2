//! Reads the records that a peer asks for.

use kvorum_mvcc::{DamageStatus, Read, ReadError, StoreReader};
use kvorum_proto::peer::{RecordCopy, RecordsReply, RecordsRequest};
use kvorum_types::Revision;

use super::RECORDS_MAX;
use crate::environment::MESSAGE_BYTES_MAX;
use crate::storage::Transfers;

/// A reply takes no further record once it has this many bytes.
const REPLY_BYTES: usize = 1024 * 1024;

/// The largest record that is sent. It is well above the largest request that a server accepts.
const RECORD_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 2 * REPLY_BYTES;

/// Answers a request. None if this member is stopping.
pub(crate) async fn answer(
    transfers: &Transfers,
    store: &StoreReader,
    request: RecordsRequest,
) -> Option<RecordsReply> {
    let store = store.clone();
    transfers.run(move || read(&store, &request)).await.ok()
}

fn read(store: &StoreReader, request: &RecordsRequest) -> RecordsReply {
    let view = store.view();
    let mut reply = RecordsReply::default();
    let mut bytes = 0;
    for requested in request.revisions.iter().take(RECORDS_MAX) {
        let revision = Revision::new(requested.main, requested.sub);
        // Not reported as absent, which would count towards declaring the record lost. The peer asks again.
        if revision.main > view.revision() || bytes >= REPLY_BYTES {
            continue;
        }
        match view.record_at(revision) {
            Ok(Some(record)) if record.bytes().len() <= RECORD_BYTES_MAX => {
                bytes += record.bytes().len();
                let record = record.bytes().to_vec().into();
                reply.copies.push(RecordCopy { revision: Some(*requested), record });
            }
            // The store may still mend it by itself.
            Err(ReadError::Damaged { .. })
                if !matches!(store.damage_at(revision), DamageStatus::Missing(_)) => {}
            Ok(_) | Err(_) => reply.absent.push(*requested),
        }
    }
    reply
}
