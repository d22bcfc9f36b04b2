//! Protobuf fields, for the encoders that are written by hand to avoid copies.

use bytes::BufMut;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

pub(crate) fn framed_len(field: u32, len: usize) -> usize {
    key_len(field) + encoded_len_varint(len as u64) + len
}

pub(crate) fn number_len(field: u32, value: u64) -> usize {
    if value == 0 { 0 } else { key_len(field) + encoded_len_varint(value) }
}

/// Writes a number field. Zero is left out, as in protobuf.
pub(crate) fn put_number(field: u32, value: u64, into: &mut impl BufMut) {
    if value != 0 {
        encode_key(field, WireType::Varint, into);
        encode_varint(value, into);
    }
}

pub(crate) fn put_len(field: u32, len: usize, into: &mut impl BufMut) {
    encode_key(field, WireType::LengthDelimited, into);
    encode_varint(len as u64, into);
}
