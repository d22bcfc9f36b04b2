//! Access for tests to the translation of JSON that anybody may send.

use bytes::Bytes;

use super::decode::decode;
use super::encode::{Escapes, JsonWriter};
use super::routes::Route;
use super::syntax::Scanner;

/// Reads a transaction from `json`, writes it as JSON, and reads that. Returns both messages as they are sent, the second
/// one empty if it cannot be read.
pub(crate) fn round_trip(json: &[u8]) -> Option<(Bytes, Bytes)> {
    let route = Route::of("/v3/kv/txn")?;
    let first = read(json, route)?;
    let mut writer = JsonWriter::new(first.clone(), route.request.clone(), Escapes::Html);
    let mut again = String::new();
    while !writer.write(&mut again, usize::MAX).ok()? {}
    Some((first, read(again.as_bytes(), route).unwrap_or_default()))
}

/// The message of the first value in `json`, without its prefix.
fn read(json: &[u8], route: &Route) -> Option<Bytes> {
    let mut scanner = Scanner::default();
    let end = match scanner.scan(json).ok()? {
        Some(end) => end,
        None if scanner.end().ok()? => json.len(),
        None => return None,
    };
    let framed = decode(json.get(..end)?.trim_ascii(), &route.request).ok()?;
    framed.split_first_chunk::<5>().map(|(_, message)| framed.slice_ref(message))
}
