//! Reads the values of a response in chunks: first the keys of an operation in their order, then some values at a time.

use std::sync::Arc;
use std::vec::IntoIter;

use bytes::Bytes;
use futures_util::{Stream, stream};
use kvorum_machine::{DeferredRead, DeferredReads, range};
use kvorum_mvcc::Read;
use kvorum_proto::wire::{KeyValue, RangeRequest};
use prost::Message;
use prost::encoding::message;

use super::super::context::Context;
use super::super::reads;
use super::layout::ValueField;
use crate::api::errors::CallError;
use crate::limits::memory::{Account, Charge};

/// A chunk ends with the value that makes it this long.
const PIECE_BYTES: usize = 64 * 1024;

/// The values of one response.
#[derive(Clone)]
pub(super) struct Values {
    context: Arc<Context>,
    account: Account,
    reads: Arc<DeferredReads>,
}

/// The keys of a read whose values have not been sent.
struct Remaining {
    keys: IntoIter<KeyValue>,
    _charge: Charge,
}

impl Values {
    pub(super) fn new(
        context: Arc<Context>,
        account: Account,
        reads: Arc<DeferredReads>,
    ) -> Values {
        Values { context, account, reads }
    }

    /// The encoded result of the read with this index, as entries of `field`.
    pub(super) fn chunks(
        &self,
        read: usize,
        field: ValueField,
    ) -> impl Stream<Item = Result<Bytes, CallError>> + Send + use<> {
        stream::try_unfold((self.clone(), None), move |(values, remaining)| async move {
            values.account.wait_for_reader().await;
            let (chunk, remaining) = match remaining {
                None => values.list(read, field).await?,
                Some(Remaining { keys, .. }) if keys.len() == 0 => return Ok(None),
                Some(remaining) => values.next_chunk(read, field, remaining).await?,
            };
            Ok(Some((values.account.hold(chunk.into()), (values, Some(remaining)))))
        })
    }

    /// Lists the keys of a read. Returns them with the fields of a range that are not values.
    async fn list(
        &self,
        read: usize,
        field: ValueField,
    ) -> Result<(Vec<u8>, Remaining), CallError> {
        let DeferredRead { point, request, .. } = &self.reads.reads()[read];
        let request = RangeRequest { keys_only: true, ..request.clone() };
        let view = self.reads.view().at_point(*point);
        let bytes = reads::estimated_bytes(self.reads.view(), &request);
        let list = move |_: &Context, view: &_| range::range(view, &request);
        let (mut listed, _charge) =
            reads::read_metered((&self.context, &self.account), view, bytes, list).await?;
        let keys = std::mem::take(&mut listed.kvs).into_iter();
        let fields = if field == ValueField::Range { listed.encode_to_vec() } else { Vec::new() };
        Ok((fields, Remaining { keys, _charge }))
    }

    async fn next_chunk(
        &self,
        read: usize,
        field: ValueField,
        mut remaining: Remaining,
    ) -> Result<(Vec<u8>, Remaining), CallError> {
        let reads = self.reads.clone();
        reads::run(&self.context, true, move |context| {
            let DeferredRead { point, request, .. } = &reads.reads()[read];
            let (view, mut chunk) = (reads.view().at_point(*point), Vec::new());
            while chunk.len() < PIECE_BYTES
                && let Some(mut kv) = remaining.keys.next()
            {
                if !request.keys_only {
                    let record = view.get(kv.key(), request.revision);
                    let record = record.map_err(|error| context.read_error(error))?;
                    kv = KeyValue::from_trusted(record.ok_or(CallError::Internal)?.into_bytes());
                }
                message::encode(field.number(), &kv, &mut chunk);
            }
            Ok((chunk, remaining))
        })
        .await
    }
}
