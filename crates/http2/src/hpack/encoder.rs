//! Encodes the header blocks of responses.
//!
//! Only the two fields of every successful gRPC call go into the client's table, where they take one byte from then on.
//! All others are written out, without Huffman coding.

use http::{HeaderMap, StatusCode};

use super::field::is_of_http1;
use super::{FIRST_DYNAMIC_INDEX, TABLE_BYTES};

/// The fields that are added to the client's table.
const FREQUENT: [(&str, &str); 2] = [("content-type", "application/grpc"), ("grpc-status", "0")];

/// The index of `:status: 200` in the static table.
const STATUS_OK_INDEX: usize = 8;

/// The first bits of each representation (RFC 7541, section 6).
const INDEXED: u8 = 0x80;
const LITERAL_ADDED: u8 = 0x40;
const TABLE_SIZE: u8 = 0x20;
const LITERAL: u8 = 0;

/// The encoder keeps a buffer of at most this size.
const IDLE_BYTES_MAX: usize = 1024;

/// The encoder of one connection.
pub(crate) struct Encoder {
    table: ClientTable,
    block: Vec<u8>,
}

/// The state of the client's dynamic table.
enum ClientTable {
    /// It holds these of the [`FREQUENT`] fields, newest first.
    Used(Vec<usize>),
    /// The client has asked for a smaller table, so the next block must announce a size. That is 0.
    Shrunk,
    Unused,
}

impl Encoder {
    pub(crate) fn new() -> Encoder {
        Encoder { table: ClientTable::Used(Vec::new()), block: Vec::new() }
    }

    /// Takes the client's setting for the size of its table.
    pub(crate) fn limit_table(&mut self, bytes: usize) {
        if bytes < TABLE_BYTES && matches!(self.table, ClientTable::Used(_)) {
            self.table = ClientTable::Shrunk;
        }
    }

    /// Encodes the head of a response, or trailers if there is no status. Blocks must be sent in the order of the calls.
    pub(crate) fn encode(&mut self, status: Option<StatusCode>, fields: &HeaderMap) -> &[u8] {
        self.block.clear();
        self.block.shrink_to(IDLE_BYTES_MAX);
        if matches!(self.table, ClientTable::Shrunk) {
            self.number(TABLE_SIZE, 5, 0);
            self.table = ClientTable::Unused;
        }
        match status {
            Some(StatusCode::OK) => self.number(INDEXED, 7, STATUS_OK_INDEX),
            Some(status) => {
                self.number(LITERAL, 4, STATUS_OK_INDEX);
                self.text(status.as_str().as_bytes());
            }
            None => {}
        }
        for (name, value) in fields.iter().filter(|(name, _)| !is_of_http1(name)) {
            self.field(name.as_str(), value.as_bytes());
        }
        &self.block
    }

    fn field(&mut self, name: &str, value: &[u8]) {
        let frequent = FREQUENT.iter().position(|it| it.0 == name && it.1.as_bytes() == value);
        let mut representation = LITERAL;
        if let (Some(frequent), ClientTable::Used(added)) = (frequent, &mut self.table) {
            if let Some(age) = added.iter().position(|added| *added == frequent) {
                return self.number(INDEXED, 7, FIRST_DYNAMIC_INDEX + age);
            }
            added.insert(0, frequent);
            representation = LITERAL_ADDED;
        }
        self.block.push(representation);
        self.text(name.as_bytes());
        self.text(value);
    }

    fn text(&mut self, text: &[u8]) {
        self.number(0, 7, text.len());
        self.block.extend_from_slice(text);
    }

    /// Writes an integer that starts in the last `prefix_bits` of a byte, after `first_bits`.
    fn number(&mut self, first_bits: u8, prefix_bits: u32, number: usize) {
        let prefix_max = (1 << prefix_bits) - 1;
        self.block.push(first_bits | number.min(prefix_max) as u8);
        let Some(mut rest) = number.checked_sub(prefix_max) else { return };
        while rest >= 0x80 {
            self.block.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.block.push(rest as u8);
    }
}
