//! Requests on the hash lane: a member asks another for the hash of its history, or for a report on its state.
//!
//! ```text
//! member                                   member
//!   |== handshake for the hash lane =======|
//!   |-- Message: HashRequest -------------->|  waits briefly to reach the revision
//!   |<---------------- Message: HashReply --|
//! ```

use std::io;
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{Lane, PROGRESS_CHECK_TIME_MAX, PipeRx, PipeTx, Transport};
use kvorum_machine::Member;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{HashReply, HashRequest, Message, Report, ReportRequest};
use prost::Message as _;
use tokio::time::timeout;

use super::PeerTransport;
use super::pipe::{PeerRx, PeerTx};

/// Time limit for the reply: hashing much data takes a while.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// Time limit for a report, with the connection.
const REPORT_TIME_MAX: Duration = Duration::from_secs(2);

/// Time limit for a report with a check of the member's progress.
const CHECKED_REPORT_TIME_MAX: Duration =
    PROGRESS_CHECK_TIME_MAX.saturating_add(Duration::from_secs(1));

/// Asks a member for a report. One before version 0.3.0 closes the connection.
pub async fn ask_report(
    transport: &PeerTransport,
    member: &Member,
    request: ReportRequest,
) -> io::Result<Report> {
    let asking = async {
        let (mut tx, mut rx) = transport.connect(member.id, &member.peer_urls, Lane::Hash).await?;
        match exchange(&mut tx, &mut rx, Body::ReportRequest(request)).await? {
            Some(Body::Report(report)) => Ok(*report),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "expected a report")),
        }
    };
    let time_max = if request.checks_progress { CHECKED_REPORT_TIME_MAX } else { REPORT_TIME_MAX };
    timeout(time_max, asking).await?
}

/// Asks a member for the hash of its history up to a revision.
pub async fn ask_hash(
    transport: &PeerTransport,
    member: &Member,
    revision: i64,
) -> io::Result<HashReply> {
    let (mut tx, mut rx) = transport.connect(member.id, &member.peer_urls, Lane::Hash).await?;
    let asked = timeout(ANSWER_TIME_MAX, ask(&mut tx, &mut rx, revision)).await;
    asked.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Sends the request on a connection after its handshake.
pub(crate) async fn ask(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    revision: i64,
) -> io::Result<HashReply> {
    match exchange(tx, rx, Body::HashRequest(HashRequest { revision })).await? {
        Some(Body::HashReply(reply)) => Ok(reply),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected reply to a hash request")),
    }
}

async fn exchange(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    request: Body,
) -> io::Result<Option<Body>> {
    tx.send(&[Bytes::from(Message { id: 1, body: Some(request) }.encode_to_vec())]).await?;
    let answer = rx.receive().await?.ok_or(io::ErrorKind::ConnectionReset)?;
    Ok(Message::decode(answer)?.body)
}

/// Answers the single request of a hash connection, and closes it. `find` computes the hash at a revision.
pub async fn answer_hash(
    mut tx: PeerTx,
    mut rx: PeerRx,
    find: impl AsyncFnOnce(i64) -> HashReply,
    report: impl AsyncFnOnce(ReportRequest) -> Report,
) -> io::Result<()> {
    let asked = timeout(ANSWER_TIME_MAX, rx.receive()).await;
    let asked = asked.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let asked = asked.ok_or(io::ErrorKind::ConnectionReset)?;
    let Message { id, body } = Message::decode(asked)?;
    let body = match body {
        Some(Body::HashRequest(request)) => Body::HashReply(find(request.revision).await),
        Some(Body::ReportRequest(request)) => Body::Report(Box::new(report(request).await)),
        _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "expected a hash request")),
    };
    let reply = Message { id, body: Some(body) };
    tx.send(&[Bytes::from(reply.encode_to_vec())]).await?;
    // Wait for the peer to close first: closing at once could discard the reply if the peer has sent more data.
    let closed = timeout(ANSWER_TIME_MAX, rx.receive()).await;
    closed.map_or(Ok(()), |closed| closed.map(drop))
}
