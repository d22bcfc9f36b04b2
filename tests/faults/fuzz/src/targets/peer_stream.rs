//! The data that a member receives on its peer port: a magic, a handshake, frames.
//!
//! Input: flag for correct checksums; the stream.
//!
//! - The received messages are the payloads of the frames, in order, up to the first invalid frame.
//! - No message is received before the handshake.

use std::cell::OnceCell;

use kvorum_proto::peer::{Channel, Handshake};
use kvorum_server::fuzz::{self, CALLED, PeerStream};
use prost::Message;
use tokio::runtime::{Builder, Runtime};

use super::peer_message;
use crate::input::{Input, Writer, raw_and_sealed};
use crate::seal;

/// The size limit of a message between members.
pub(super) const MESSAGE_BYTES_MAX: u32 = kvorum_consensus::MESSAGE_BYTES_MAX as u32;

/// The length of the magic, which a caller sends before its frames.
pub(super) const MAGIC_BYTES: usize = 8;

/// Runs a future that only waits for a stream in memory.
pub fn block_on<F: Future>(future: F) -> F::Output {
    thread_local! {
        static RUNTIME: OnceCell<Runtime> = const { OnceCell::new() };
    }
    RUNTIME.with(|runtime| {
        let build = || Builder::new_current_thread().enable_time().build();
        runtime.get_or_init(|| build().expect("a runtime without sockets")).block_on(future)
    })
}

/// Runs the target.
pub fn peer_stream(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let is_sealed = input.flag();
    let mut stream = input.rest().to_vec();
    if is_sealed {
        seal::peer_stream(&mut stream);
    }
    let came = block_on(fuzz::peer_stream(&stream, MESSAGE_BYTES_MAX));
    let PeerStream { caller, messages, error } = came;
    assert!(caller.is_some() || (messages.is_empty() && error.is_some()), "no hands were shaken");
    let sent = payloads(&stream);
    assert!(messages.len() <= sent.len().saturating_sub(1), "more frames than were sent");
    for (message, payload) in messages.iter().zip(sent.iter().skip(1)) {
        assert_eq!(message, payload, "a frame was changed on its way");
    }
    let whole: usize = MAGIC_BYTES + sent.iter().map(|payload| 8 + payload.len()).sum::<usize>();
    if caller.is_some() && error.is_none() {
        assert_eq!(whole, stream.len(), "bytes were left, and nothing was said");
    }
}

/// The payloads of the frames after the magic, whatever their checksums.
pub(super) fn payloads(stream: &[u8]) -> Vec<&[u8]> {
    let mut payloads = Vec::new();
    let mut rest = stream.get(MAGIC_BYTES..).unwrap_or_default();
    while let Some((length, behind)) = rest.split_first_chunk::<4>() {
        let length = u32::from_le_bytes(*length) as usize;
        let Some((payload, behind)) = behind.get(4..).and_then(|b| b.split_at_checked(length))
        else {
            break;
        };
        payloads.push(payload);
        rest = behind;
    }
    payloads
}

/// Frames with these payloads and correct checksums.
pub(super) fn frames(payloads: &[Vec<u8>]) -> Vec<u8> {
    let mut stream = vec![0; MAGIC_BYTES];
    for payload in payloads {
        let length = u32::try_from(payload.len()).expect("a seed is short");
        stream.extend(length.to_le_bytes());
        stream.extend([0; 4]);
        stream.extend(payload);
    }
    seal::peer_stream(&mut stream);
    stream.split_off(MAGIC_BYTES)
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let (cluster, member, _) = CALLED;
    let handshake = |channel: Channel| Handshake {
        protocol_version: 1,
        cluster_id: cluster.0,
        from: 1,
        to: member.0,
        incarnation: 5,
        channel: channel.into(),
        has_session_handshake: !matches!(channel, Channel::Discovery | Channel::Hash),
    };
    let stream = |channel, messages: &[Vec<u8>]| {
        let payloads = [&[handshake(channel).encode_to_vec()], messages].concat();
        [b"kvorum\r\n", &*frames(&payloads)].concat()
    };
    let messages = peer_message::seeds();
    let streams = [
        stream(Channel::Append, &messages[..2]),
        stream(Channel::Snapshot, &messages[2..5]),
        stream(Channel::Discovery, &[]),
        stream(Channel::Hash, &[Vec::new(), vec![0; 300]]),
    ];
    streams.iter().flat_map(|stream| raw_and_sealed(&Writer::new().raw(stream))).collect()
}
