//! The handshake: the first frames of a connection, with the identity of both members and the channel.
//!
//! ```text
//! caller                                   callee
//!   |-- magic (8 bytes) ------------------->|
//!   |-- frame: Handshake ------------------>|  checks protocol, cluster, ids and channel
//!   |<------------------ frame: HandshakeReply|
//!   |  checks the reply                      |
//!   |== frames of the channel, both ways =======|
//! ```
//!
//! A joining member has no id and does not know the cluster id. It may only open a discovery connection
//! ([`super::discovery`]), and sends 0 for everything it does not know.
//!
//! Both sides check that they belong to the same cluster, and that the callee is the member the caller expected, so that
//! two clusters with mixed-up addresses never exchange a message. A refusal gives its reason and closes the connection.
//!
//! The member decides whether it talks to the caller's process and history, by the session handshake in the first message. A caller that
//! asks for a hash sends none, so it is refused here if it was removed. On any other channel, a caller that announces no session
//! handshake runs a release before 0.5.0, and is refused.

use std::io;

use bytes::Bytes;
use kvorum_consensus::{Channel, OtherCluster, Removed};
use kvorum_proto::peer;
use kvorum_types::{ClusterId, Incarnation, MemberId};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};

use super::frame::{FrameError, FrameReader, FrameWriter};

/// First bytes of every connection. The line end makes a server of a text protocol answer at once instead of waiting
/// for more.
const MAGIC: [u8; 8] = *b"kvorum\r\n";

/// Version of the peer protocol, which covers handshake, channels and messages.
const PROTOCOL_VERSION: u32 = 1;

/// Maximum size of a handshake or its reply. Both hold a handful of numbers.
pub(crate) const HANDSHAKE_BYTES_MAX: u32 = 256;

/// This member's identity, sent in every handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Local {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) incarnation: Incarnation,
}

/// The identity of an accepted caller.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Caller {
    /// A member of the cluster, and the channel of the connection.
    Member { member: MemberId, channel: Channel },
    /// A joining member that asks for the member list.
    Joining,
}

impl Caller {
    /// The member id under which the connection is counted; 0 for a joining member.
    pub(crate) fn member(self) -> MemberId {
        match self {
            Caller::Member { member, .. } => member,
            Caller::Joining => MemberId::default(),
        }
    }
}

/// Error of a handshake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The other side does not speak the peer protocol.
    #[error("not a kvorum member: the connection began with {0:02x?}")]
    Magic([u8; 8]),
    /// A frame could not be read, or is no handshake.
    #[error("invalid handshake: {0}")]
    Frame(#[from] FrameError),
    /// The connection failed while sending.
    #[error("cannot send during the handshake: {0}")]
    Io(#[from] io::Error),
    /// The frame does not decode as the expected message.
    #[error("invalid handshake: {0}")]
    Decode(#[from] prost::DecodeError),
    /// The other side closed the connection first.
    #[error("the connection was closed during the handshake")]
    Closed,
    /// The handshake has exceeded its time limit.
    #[error("the handshake timed out")]
    TimedOut,
    /// This member refused the caller.
    #[error("refused member {from}: {}", reason(*refusal))]
    Refused { from: MemberId, refusal: peer::Refusal },
    /// The callee refused this member.
    #[error("refused by member {by}: {}", reason(*refusal))]
    RefusedBy { by: MemberId, refusal: peer::Refusal },
    /// The address belongs to another member.
    #[error("reached member {found} of cluster {found_cluster}, expected {expected}")]
    WrongCallee { expected: MemberId, found: MemberId, found_cluster: ClusterId },
}

impl From<HandshakeError> for io::Error {
    fn from(error: HandshakeError) -> io::Error {
        let kind = match &error {
            HandshakeError::Io(error) => error.kind(),
            HandshakeError::Frame(FrameError::Io(error)) => error.kind(),
            HandshakeError::Closed => io::ErrorKind::ConnectionReset,
            HandshakeError::TimedOut => io::ErrorKind::TimedOut,
            HandshakeError::RefusedBy { refusal: peer::Refusal::Removed, .. } => {
                // The caller tries no other address after this error, so it needs a typed error and not only a text.
                return io::Error::new(io::ErrorKind::ConnectionRefused, Removed);
            }
            HandshakeError::RefusedBy { refusal: peer::Refusal::WrongCluster, .. } => {
                return io::Error::new(
                    io::ErrorKind::ConnectionRefused,
                    OtherCluster(error.to_string()),
                );
            }
            HandshakeError::RefusedBy { .. } => io::ErrorKind::ConnectionRefused,
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, error)
    }
}

/// The text of a refusal, for the logs of both sides.
pub(crate) fn reason(refusal: peer::Refusal) -> &'static str {
    match refusal {
        peer::Refusal::Unspecified => "no reason given",
        peer::Refusal::ProtocolVersion => "it speaks another version of the peer protocol",
        peer::Refusal::WrongCluster => "it belongs to another cluster",
        peer::Refusal::WrongMember => "it expected another member",
        peer::Refusal::Removed => "it has been removed from the cluster",
        peer::Refusal::OldIncarnation => "a newer start of it has been seen",
        peer::Refusal::TooManyConnections => "too many connections",
        peer::Refusal::UnknownChannel => "it asked for an unknown channel",
    }
}

/// The caller's side of a handshake with the member `to`.
pub(crate) async fn call<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    local: Local,
    to: MemberId,
    channel: Channel,
    reader: &mut FrameReader<R>,
    writer: &mut FrameWriter<W>,
) -> Result<(), HandshakeError> {
    let handshake = peer::Handshake {
        protocol_version: PROTOCOL_VERSION,
        cluster_id: local.cluster.0,
        from: local.member.0,
        to: to.0,
        incarnation: local.incarnation.0,
        channel: channel.to_wire().into(),
        has_session_handshake: channel != Channel::Hash,
    };
    let reply = exchange(handshake, reader, writer).await?;
    let found = MemberId(reply.member_id);
    let found_cluster = ClusterId(reply.cluster_id);
    if found != to || found_cluster != local.cluster {
        return Err(HandshakeError::WrongCallee { expected: to, found, found_cluster });
    }
    Ok(())
}

/// The caller's side of a handshake for discovery, by a joining member.
pub(crate) async fn call_as_joining_member<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    reader: &mut FrameReader<R>,
    writer: &mut FrameWriter<W>,
) -> Result<(), HandshakeError> {
    let handshake = peer::Handshake {
        protocol_version: PROTOCOL_VERSION,
        channel: peer::Channel::Discovery.into(),
        ..peer::Handshake::default()
    };
    exchange(handshake, reader, writer).await.map(drop)
}

/// Sends a handshake and reads the reply; a refusal is an error.
async fn exchange<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    handshake: peer::Handshake,
    reader: &mut FrameReader<R>,
    writer: &mut FrameWriter<W>,
) -> Result<peer::HandshakeReply, HandshakeError> {
    writer.preamble(&MAGIC).await?;
    writer.send(&[Bytes::from(handshake.encode_to_vec())]).await?;
    let reply = reader.next().await?.ok_or(HandshakeError::Closed)?;
    let reply = peer::HandshakeReply::decode(reply)?;
    if reply.accepted {
        return Ok(reply);
    }
    let by = MemberId(reply.member_id);
    Err(HandshakeError::RefusedBy { by, refusal: reply.refusal() })
}

/// The callee's side of a handshake: checks the caller, and replies. `admit` assigns a connection slot, if one is free.
pub(crate) async fn answer<R: AsyncRead + Unpin, W: AsyncWrite + Unpin, F, P>(
    local: Local,
    is_removed: impl Fn(MemberId) -> bool,
    admit: impl FnOnce(Caller) -> F,
    reader: &mut FrameReader<R>,
    writer: &mut FrameWriter<W>,
) -> Result<(Caller, P), HandshakeError>
where
    F: Future<Output = Option<P>>,
{
    let handshake = read(reader).await?;
    let decision = match check(local, is_removed, &handshake) {
        Ok(caller) => match admit(caller).await {
            Some(slot) => Ok((caller, slot)),
            None => Err(peer::Refusal::TooManyConnections),
        },
        Err(refusal) => Err(refusal),
    };
    let refusal = decision.as_ref().err().copied();
    let reply = peer::HandshakeReply {
        accepted: decision.is_ok(),
        refusal: refusal.unwrap_or_default().into(),
        member_id: local.member.0,
        cluster_id: local.cluster.0,
        incarnation: local.incarnation.0,
    };
    writer.send(&[Bytes::from(reply.encode_to_vec())]).await?;
    decision.map_err(|refusal| HandshakeError::Refused { from: MemberId(handshake.from), refusal })
}

/// The callee's side before it is a member. It accepts a joining member. Any other caller gets no reply, and its id is
/// returned with the one that it has called.
pub(crate) async fn answer_as_joining_member<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    reader: &mut FrameReader<R>,
    writer: &mut FrameWriter<W>,
) -> Result<Option<(MemberId, MemberId)>, HandshakeError> {
    let handshake = read(reader).await?;
    if handshake.channel() != peer::Channel::Discovery {
        return Ok(Some((MemberId(handshake.from), MemberId(handshake.to))));
    }
    let reply = peer::HandshakeReply { accepted: true, ..peer::HandshakeReply::default() };
    writer.send(&[Bytes::from(reply.encode_to_vec())]).await?;
    Ok(None)
}

async fn read<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
) -> Result<peer::Handshake, HandshakeError> {
    let magic = reader.preamble().await?;
    if magic != MAGIC {
        return Err(HandshakeError::Magic(magic));
    }
    let handshake = reader.next().await?.ok_or(HandshakeError::Closed)?;
    Ok(peer::Handshake::decode(handshake)?)
}

fn check(
    local: Local,
    is_removed: impl Fn(MemberId) -> bool,
    handshake: &peer::Handshake,
) -> Result<Caller, peer::Refusal> {
    if handshake.protocol_version != PROTOCOL_VERSION {
        return Err(peer::Refusal::ProtocolVersion);
    }
    if handshake.channel() == peer::Channel::Discovery {
        return Ok(Caller::Joining);
    }
    if handshake.cluster_id != local.cluster.0 {
        return Err(peer::Refusal::WrongCluster);
    }
    if handshake.to != local.member.0 {
        return Err(peer::Refusal::WrongMember);
    }
    let member = MemberId(handshake.from);
    let channel = Channel::from_wire(handshake.channel()).ok_or(peer::Refusal::UnknownChannel)?;
    match channel {
        // A caller with this member's own id is a second process with the same identity.
        Channel::Hash if member == local.member => return Err(peer::Refusal::WrongMember),
        Channel::Hash if is_removed(member) => return Err(peer::Refusal::Removed),
        Channel::Hash => {}
        _ if !handshake.has_session_handshake => return Err(peer::Refusal::ProtocolVersion),
        _ => {}
    }
    Ok(Caller::Member { member, channel })
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use kvorum_pool::BufferPool;

    use super::*;

    const CALLER: Local =
        Local { cluster: ClusterId(9), member: MemberId(1), incarnation: Incarnation(5) };
    const CALLEE: Local =
        Local { cluster: ClusterId(9), member: MemberId(2), incarnation: Incarnation(1) };

    type Ends = (Result<(), HandshakeError>, Result<(Caller, ()), HandshakeError>);

    fn is_removed(member: MemberId) -> bool {
        member == MemberId(7)
    }

    async fn meet(caller: Local, to: MemberId, channel: Channel, has_slot: bool) -> Ends {
        let (near, far) = tokio::io::duplex(512);
        let pool = BufferPool::new(1 << 20);
        let (near_rx, near_tx) = tokio::io::split(near);
        let (far_rx, far_tx) = tokio::io::split(far);
        let mut near_rx = FrameReader::new(near_rx, pool.clone(), HANDSHAKE_BYTES_MAX);
        let mut far_rx = FrameReader::new(far_rx, pool, HANDSHAKE_BYTES_MAX);
        let mut near_tx = FrameWriter::new(near_tx, HANDSHAKE_BYTES_MAX);
        let mut far_tx = FrameWriter::new(far_tx, HANDSHAKE_BYTES_MAX);
        tokio::join!(
            call(caller, to, channel, &mut near_rx, &mut near_tx),
            answer(CALLEE, is_removed, |_| ready(has_slot.then_some(())), &mut far_rx, &mut far_tx),
        )
    }

    fn refusal(ends: Ends) -> peer::Refusal {
        match ends {
            (
                Err(HandshakeError::RefusedBy { by: MemberId(2), refusal: reported }),
                Err(HandshakeError::Refused { refusal: meant, .. }),
            ) if reported == meant => reported,
            ends => panic!("not a refusal known to both: {ends:?}"),
        }
    }

    #[tokio::test]
    async fn two_members_of_one_cluster_connect() {
        let ends = meet(CALLER, MemberId(2), Channel::Forward, true).await;
        assert!(ends.0.is_ok(), "{ends:?}");
        assert_eq!(
            ends.1.unwrap().0,
            Caller::Member { member: MemberId(1), channel: Channel::Forward }
        );
    }

    #[tokio::test]
    async fn every_refusal_names_its_reason_to_both_sides() {
        let stranger = Local { cluster: ClusterId(8), ..CALLER };
        let ends = meet(stranger, MemberId(2), Channel::Forward, true).await;
        assert_eq!(refusal(ends), peer::Refusal::WrongCluster);

        let ends = meet(CALLER, MemberId(3), Channel::Forward, true).await;
        assert_eq!(refusal(ends), peer::Refusal::WrongMember);

        let ends = meet(CALLER, MemberId(2), Channel::Forward, false).await;
        assert_eq!(refusal(ends), peer::Refusal::TooManyConnections);

        let removed = Local { member: MemberId(7), ..CALLER };
        let ends = meet(removed, MemberId(2), Channel::Hash, true).await;
        assert_eq!(refusal(ends), peer::Refusal::Removed);
    }

    #[tokio::test]
    async fn a_caller_with_a_session_handshake_is_checked_by_the_member() {
        for member in [MemberId(7), MemberId(2)] {
            let ends = meet(Local { member, ..CALLER }, MemberId(2), Channel::Control, true).await;
            assert!(ends.0.is_ok() && ends.1.is_ok(), "{ends:?}");
        }
    }

    #[tokio::test]
    async fn a_second_process_of_the_callee_gets_no_hash() {
        let ends = meet(CALLEE, CALLEE.member, Channel::Hash, true).await;
        assert_eq!(refusal(ends), peer::Refusal::WrongMember);
    }

    #[test]
    fn a_caller_that_announces_no_session_handshake_is_too_old() {
        for channel in [Channel::Append, Channel::Control, Channel::Forward, Channel::Snapshot] {
            let checked = |has_session_handshake| {
                let handshake = peer::Handshake {
                    protocol_version: PROTOCOL_VERSION,
                    cluster_id: CALLER.cluster.0,
                    from: CALLER.member.0,
                    to: CALLEE.member.0,
                    incarnation: CALLER.incarnation.0,
                    channel: channel.to_wire().into(),
                    has_session_handshake,
                };
                check(CALLEE, is_removed, &handshake)
            };
            assert_eq!(checked(false), Err(peer::Refusal::ProtocolVersion));
            assert_eq!(checked(true), Ok(Caller::Member { member: CALLER.member, channel }));
        }
    }

    #[tokio::test]
    async fn a_caller_of_another_protocol_is_detected_by_its_first_bytes() {
        let (mut near, far) = tokio::io::duplex(512);
        tokio::io::AsyncWriteExt::write_all(&mut near, b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let (rx, tx) = tokio::io::split(far);
        let mut rx = FrameReader::new(rx, BufferPool::new(1 << 20), HANDSHAKE_BYTES_MAX);
        let mut tx = FrameWriter::new(tx, HANDSHAKE_BYTES_MAX);
        let answered = answer(CALLEE, is_removed, |_| ready(Some(())), &mut rx, &mut tx).await;
        assert!(matches!(answered, Err(HandshakeError::Magic(_))), "{answered:?}");
    }
}
