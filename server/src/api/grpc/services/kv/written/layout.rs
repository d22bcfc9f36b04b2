//! Encodes the response to a write without its values, and leaves gaps for them.
//!
//! The fields of a protobuf message may come in any order. So the values of an operation follow its other fields.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_proto::wire::response_op::Response;
use kvorum_proto::wire::{DeleteRangeResponse, PutResponse, ResponseHeader, TxnResponse};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use crate::api::errors::CallError;
use crate::api::grpc::wire::prefix::prefix;

/// The field of a `TxnResponse` that holds its operations.
const RESPONSES_FIELD: u32 = 3;

/// The field of an operation's response that takes the result of its read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ValueField {
    /// `RangeResponse.kvs`. The read gives the other fields too.
    Range,
    /// `PutResponse.prev_kv`.
    Put,
    /// `DeleteRangeResponse.prev_kvs`.
    Delete,
}

impl ValueField {
    pub(super) fn number(self) -> u32 {
        match self {
            ValueField::Range | ValueField::Put => 2,
            ValueField::Delete => 3,
        }
    }
}

/// The response to a put, a delete or a transaction.
pub(crate) trait Written {
    fn header(&mut self) -> &mut Option<ResponseHeader>;

    /// Its layout, with gaps in the operations of these ascending numbers.
    fn layout(&self, operations: &[usize]) -> Layout;
}

/// A message as a flat list.
#[derive(Default)]
pub(crate) struct Layout(Vec<Token>);

enum Token {
    /// The start of a nested message in the field of this number.
    Open(u32),
    Fields(Vec<u8>),
    Gap(ValueField),
    Close,
}

/// A part of a framed message.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Part {
    Encoded(Bytes),
    /// The values of the read with this index.
    Values {
        read: usize,
        field: ValueField,
    },
}

impl Written for PutResponse {
    fn header(&mut self) -> &mut Option<ResponseHeader> {
        &mut self.header
    }

    fn layout(&self, _: &[usize]) -> Layout {
        Layout(vec![Token::Fields(self.encode_to_vec()), Token::Gap(ValueField::Put)])
    }
}

impl Written for DeleteRangeResponse {
    fn header(&mut self) -> &mut Option<ResponseHeader> {
        &mut self.header
    }

    fn layout(&self, _: &[usize]) -> Layout {
        Layout(vec![Token::Fields(self.encode_to_vec()), Token::Gap(ValueField::Delete)])
    }
}

impl Written for TxnResponse {
    fn header(&mut self) -> &mut Option<ResponseHeader> {
        &mut self.header
    }

    fn layout(&self, operations: &[usize]) -> Layout {
        let own_fields = |&TxnResponse { header, succeeded, .. }: &TxnResponse| {
            Token::Fields(TxnResponse { header, succeeded, responses: Vec::new() }.encode_to_vec())
        };
        let mut tokens = vec![own_fields(self)];
        let mut open = vec![self.responses.iter()];
        let mut operation = 0;
        while let Some(responses) = open.last_mut() {
            let Some(response) = responses.find_map(|it| it.response.as_ref()) else {
                open.pop();
                // A nested transaction closes itself and its `ResponseOp`. The outermost one has opened neither.
                tokens.extend(
                    (!open.is_empty())
                        .then_some([Token::Close, Token::Close])
                        .into_iter()
                        .flatten(),
                );
                continue;
            };
            // The numbers are those of the choices in `ResponseOp`.
            let (choice, fields, gap) = match response {
                Response::ResponseRange(range) => (1, range.encode_to_vec(), ValueField::Range),
                Response::ResponsePut(put) => (2, put.encode_to_vec(), ValueField::Put),
                Response::ResponseDeleteRange(it) => (3, it.encode_to_vec(), ValueField::Delete),
                Response::ResponseTxn(nested) => {
                    tokens.extend([
                        Token::Open(RESPONSES_FIELD),
                        Token::Open(4),
                        own_fields(nested),
                    ]);
                    open.push(nested.responses.iter());
                    continue;
                }
            };
            tokens.extend([
                Token::Open(RESPONSES_FIELD),
                Token::Open(choice),
                Token::Fields(fields),
            ]);
            tokens.extend(operations.binary_search(&operation).is_ok().then_some(Token::Gap(gap)));
            tokens.extend([Token::Close, Token::Close]);
            operation += 1;
        }
        Layout(tokens)
    }
}

impl Layout {
    /// The field of each gap.
    pub(super) fn value_fields(&self) -> impl Iterator<Item = ValueField> {
        self.0
            .iter()
            .filter_map(|token| if let Token::Gap(field) = token { Some(*field) } else { None })
    }

    /// Encodes the framed message, given the length of each gap.
    pub(super) fn encode(&self, gap_lengths: &[usize]) -> Result<Vec<Part>, CallError> {
        let (message_bytes, mut lengths) = self.lengths(gap_lengths);
        let mut parts = Vec::new();
        let mut encoded = BytesMut::from(&prefix(message_bytes)?[..]);
        let mut read = 0;
        for token in &self.0 {
            match token {
                Token::Open(number) => {
                    encode_key(*number, WireType::LengthDelimited, &mut encoded);
                    encode_varint(lengths.pop().unwrap_or(0) as u64, &mut encoded);
                }
                Token::Fields(fields) => encoded.put_slice(fields),
                Token::Gap(field) => {
                    parts.push(Part::Encoded(encoded.split().freeze()));
                    parts.push(Part::Values { read, field: *field });
                    read += 1;
                }
                Token::Close => {}
            }
        }
        parts.push(Part::Encoded(encoded.freeze()));
        Ok(parts)
    }

    /// The length of the message, and those of all nested messages, the last one first.
    fn lengths(&self, gap_lengths: &[usize]) -> (usize, Vec<usize>) {
        let mut gap_lengths = gap_lengths.iter().rev();
        let mut lengths = Vec::new();
        let mut ends = Vec::new();
        let mut behind_bytes = 0;
        // Backwards, because the size of a length prefix depends on the content that follows it.
        for token in self.0.iter().rev() {
            match token {
                Token::Close => ends.push(behind_bytes),
                Token::Fields(fields) => behind_bytes += fields.len(),
                Token::Gap(_) => behind_bytes += gap_lengths.next().copied().unwrap_or(0),
                Token::Open(_) => {
                    let length = behind_bytes - ends.pop().unwrap_or(0);
                    lengths.push(length);
                    // The key of a field below 16 takes one byte.
                    behind_bytes += 1 + encoded_len_varint(length as u64);
                }
            }
        }
        (behind_bytes, lengths)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::api::mvccpb;
    use kvorum_proto::wire::{KeyValue, RangeResponse, ResponseOp};
    use prost::encoding::message;

    use super::*;
    use crate::api::grpc::wire::prefix::PREFIX_BYTES;

    fn txn(responses: impl IntoIterator<Item = Response>) -> TxnResponse {
        let responses = responses.into_iter().map(|it| ResponseOp { response: Some(it) }).collect();
        TxnResponse { header: Some(ResponseHeader::default()), succeeded: true, responses }
    }

    /// A transaction whose operations 0, 2 and 3 have this value, if any.
    fn nested(kv: Option<&KeyValue>) -> TxnResponse {
        let kvs: Vec<KeyValue> = kv.into_iter().cloned().collect();
        let range = RangeResponse { kvs: kvs.clone(), count: 1, ..RangeResponse::default() };
        let put = |prev_kv| Response::ResponsePut(PutResponse { header: None, prev_kv });
        let delete = DeleteRangeResponse { header: None, deleted: 1, prev_kvs: kvs };
        let inner = txn([put(None), put(kv.cloned()), Response::ResponseTxn(txn([]))]);
        txn([
            Response::ResponseRange(range),
            Response::ResponseTxn(inner),
            Response::ResponseDeleteRange(delete),
            put(None),
        ])
    }

    #[test]
    fn a_layout_with_its_gaps_filled_decodes_to_the_whole_response() {
        for value_bytes in [0, 100, 20_000] {
            let kv = mvccpb::KeyValue { value: vec![7; value_bytes].into(), ..Default::default() };
            let kv = KeyValue::from_trusted(kv.encode_to_vec().into());
            let layout = nested(None).layout(&[0, 2, 3]);
            let mut framed = Vec::new();
            for part in layout.encode(&[message::encoded_len(2, &kv); 3]).unwrap() {
                match part {
                    Part::Encoded(bytes) => framed.extend(bytes),
                    Part::Values { field, .. } => message::encode(field.number(), &kv, &mut framed),
                }
            }
            let (length, encoded) = framed.split_at(PREFIX_BYTES);
            assert_eq!(length, prefix(encoded.len()).unwrap());
            assert_eq!(TxnResponse::decode(encoded).unwrap(), nested(Some(&kv)));
        }
    }
}
