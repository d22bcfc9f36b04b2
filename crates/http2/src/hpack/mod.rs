//! Header compression (HPACK, RFC 7541).

mod decoder;
mod encoder;
mod field;
mod huffman;
mod table;

pub(crate) use decoder::Decoder;
pub(crate) use encoder::Encoder;
pub(crate) use field::{Field, is_of_http1};

/// The size of both dynamic tables unless a setting changes it. This server never asks for another size.
const TABLE_BYTES: usize = 4096;

/// The index of the newest entry of a dynamic table. Lower ones belong to the static table.
const FIRST_DYNAMIC_INDEX: usize = 62;
