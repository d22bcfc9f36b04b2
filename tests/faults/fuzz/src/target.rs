//! The list of targets.

use crate::targets::{
    backup, block, checkpoint, config, damage, entry, gateway_json, heap_profile, heap_settings,
    http_path, http2, jwks, key_value, member_dir, membership, peer_answers, peer_call,
    peer_message, peer_stream, request, request_body, store, text, wal,
};

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the target, of its folder of regressions, and of its cargo-fuzz binary.
    pub name: &'static str,
    /// The function.
    pub run: fn(&[u8]),
    /// Valid inputs, from real encoders and from pinned files.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The memory limit in bytes for a short input. Longer inputs may use a small multiple of their size in addition.
    pub bytes_held: usize,
    /// The cost of a call, relative to the cheapest target. The suite runs this many times fewer cases.
    pub weight: usize,
}

const MIB: usize = 1 << 20;
/// The members' own size limit of a frame or message from a peer.
const PEER_MESSAGE_BYTES: usize = kvorum_consensus::MESSAGE_BYTES_MAX;

/// Makes a target with its seeds.
const fn target(
    name: &'static str,
    run: fn(&[u8]),
    seeds: fn() -> Vec<Vec<u8>>,
    bytes_held: usize,
    weight: usize,
) -> Target {
    Target { name, run, seeds, bytes_held, weight }
}

/// Every target.
pub const TARGETS: [Target; 24] = [
    target("wal", wal::wal, wal::seeds, 4 * MIB, 4),
    target("damage", damage::damage, damage::seeds, 8 * MIB, 4),
    target("block", block::block, block::seeds, 8 * MIB, 4),
    target("store", store::store, store::seeds, 8 * MIB, 4),
    target("checkpoint", checkpoint::checkpoint, checkpoint::seeds, 8 * MIB, 8),
    target("backup", backup::backup, backup::seeds, 8 * MIB, 8),
    target("member_dir", member_dir::member_dir, member_dir::seeds, 8 * MIB, 8),
    target("entry", entry::entry, entry::seeds, 8 * MIB, 4),
    target("membership", membership::membership, membership::seeds, MIB, 1),
    target(
        "peer_message",
        peer_message::peer_message,
        peer_message::seeds,
        2 * PEER_MESSAGE_BYTES,
        1,
    ),
    target("peer_answers", peer_answers::peer_answers, peer_answers::seeds, MIB, 2),
    target("peer_call", peer_call::peer_call, peer_call::seeds, 2 * PEER_MESSAGE_BYTES, 1),
    target("peer_stream", peer_stream::peer_stream, peer_stream::seeds, 2 * PEER_MESSAGE_BYTES, 1),
    target("request", request::request, request::seeds, 8 * MIB, 2),
    target("request_body", request_body::request_body, request_body::seeds, MIB, 1),
    target("http2", http2::http2, http2::seeds, 4 * MIB, 2),
    target("http_path", http_path::http_path, http_path::seeds, MIB, 1),
    target("gateway_json", gateway_json::gateway_json, gateway_json::seeds, 8 * MIB, 2),
    target("jwks", jwks::jwks, jwks::seeds, 4 * MIB, 2),
    target("key_value", key_value::key_value, key_value::seeds, MIB, 1),
    target("config", config::config, config::seeds, MIB, 2),
    target("heap_settings", heap_settings::heap_settings, heap_settings::seeds, MIB, 1),
    target("heap_profile", heap_profile::heap_profile, heap_profile::seeds, 8 * MIB, 1),
    target("text", text::text, text::seeds, MIB, 1),
];
