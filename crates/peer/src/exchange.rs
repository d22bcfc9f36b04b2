//! Single requests and replies, for the connections that this crate answers itself: discovery, joins and hashes.

use std::io;

use kvorum_consensus::{PipeRx, PipeTx};
use kvorum_proto::peer::Message;
use kvorum_proto::peer::message::Body;
use prost::Message as _;

/// Sends a message, and returns the body of the next one that arrives.
pub(crate) async fn exchange(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    request: Body,
) -> io::Result<Option<Body>> {
    send(tx, 1, request).await?;
    Ok(receive(rx).await?.body)
}

pub(crate) async fn send(tx: &mut impl PipeTx, id: u64, body: Body) -> io::Result<()> {
    tx.send(&[Message { id, body: Some(body) }.encode_to_vec().into()]).await
}

pub(crate) async fn receive(rx: &mut impl PipeRx) -> io::Result<Message> {
    Ok(Message::decode(rx.receive().await?.ok_or(io::ErrorKind::ConnectionReset)?)?)
}

pub(crate) fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
