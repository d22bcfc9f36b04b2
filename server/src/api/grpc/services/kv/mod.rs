//! The KV service: reads and writes of keys.

pub(crate) mod range_stream;
mod unary;
mod written;

pub(crate) use unary::{compact, delete_range, put, range, txn};
