//! The data that a member receives on a connection it has opened to a peer: the handshake reply, and an answer.
//!
//! Input: flag for correct checksums; the stream.
//!
//! - A hash is accepted only from the intended member, and unchanged.
//! - A joining member accepts its place in a cluster only if the answer lists it, and says that it never had a log.

use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember, HandshakeReply, HashReply, Message};
use kvorum_server::fuzz::{self, CALLED, LISTED};
use prost::Message as _;

use super::peer_stream::{MAGIC_BYTES, MESSAGE_BYTES_MAX, block_on, frames, payloads};
use crate::input::{Input, Writer, raw_and_sealed};
use crate::seal;

/// Runs the target.
pub fn peer_call(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let is_sealed = input.flag();
    // In this direction no magic comes before the frames.
    let mut stream = [&[0; MAGIC_BYTES], input.rest()].concat();
    if is_sealed {
        seal::peer_stream(&mut stream);
    }
    let came = block_on(fuzz::peer_answer(&stream[MAGIC_BYTES..], MESSAGE_BYTES_MAX));
    let sent = payloads(&stream);
    let reply = sent.first().and_then(|reply| HandshakeReply::decode(*reply).ok());
    let answer = sent.get(1).and_then(|answer| Message::decode(*answer).ok()?.body);
    if let Ok(hash) = came.hash {
        let by = reply.map(|reply| (reply.accepted, reply.cluster_id, reply.member_id));
        assert_eq!(by, Some((true, CALLED.0.0, CALLED.1.0)), "the hash of somebody else");
        assert_eq!(answer, Some(Body::HashReply(hash)), "another hash than was sent");
    } else if let Ok((cluster, member)) = came.joined {
        assert!(reply.is_some_and(|reply| reply.accepted), "joined where it was refused");
        let Some(Body::DiscoverReply(discovered)) = answer else {
            panic!("joined without an answer")
        };
        let is_new = |discovered: &DiscoveredMember| {
            !discovered.has_log && discovered.client_urls.is_empty()
        };
        let has_place = discovered
            .members
            .iter()
            .any(|discovered| discovered.id == member.0 && is_new(discovered));
        assert!(has_place, "{member} of {discovered:?}");
        assert_eq!((cluster.0, discovered.members.len()), (discovered.cluster_id, LISTED.len()));
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let (cluster, member, incarnation) = CALLED;
    let reply = |accepted| HandshakeReply {
        accepted,
        refusal: 0,
        member_id: member.0,
        cluster_id: cluster.0,
        incarnation: incarnation.0,
    };
    let members = (1..).zip(LISTED).map(|(id, url)| DiscoveredMember {
        id,
        name: format!("m{id}"),
        peer_urls: vec![url.to_owned()],
        ..DiscoveredMember::default()
    });
    let discovered = DiscoverReply {
        cluster_id: 9,
        members: members.collect(),
        certain: true,
        configuration_at: None,
    };
    let hash = HashReply { found: true, hash: 7, compact_revision: 3, revision: 9 };
    let stream = |accepted, body| {
        let answer = Message { id: 1, body: Some(body) }.encode_to_vec();
        frames(&[reply(accepted).encode_to_vec(), answer])
    };
    let streams = [
        stream(true, Body::HashReply(hash)),
        stream(true, Body::DiscoverReply(discovered)),
        stream(false, Body::HashReply(hash)),
    ];
    streams.iter().flat_map(|stream| raw_and_sealed(&Writer::new().raw(stream))).collect()
}
