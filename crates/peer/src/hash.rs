//! Requests on the hash channel: a member asks another for the hash of its history, or for a report on its state.
//!
//! ```text
//! member                                   member
//!   |== handshake for the hash channel =======|
//!   |-- Message: HashRequest -------------->|  waits briefly to reach the revision
//!   |<---------------- Message: HashReply --|
//! ```

use std::io;
use std::time::Duration;

use kvorum_consensus::{Channel, PROGRESS_CHECK_TIME_MAX, PipeRx, PipeTx, Transport};
use kvorum_machine::Member;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{HashReply, HashRequest, Message, Report, ReportRequest};
use tokio::time::timeout;

use super::PeerTransport;
use crate::pipe::{PeerRx, PeerTx, exchange, invalid, receive, send};

/// Time limit for each message, without the time for hashing.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// A member may take this many times as long for its hash as the member that asks has taken for the same data.
const SLOWNESS_MAX: u32 = 4;

/// Time limit for a report, once the connection is open.
const REPORT_TIME_MAX: Duration = Duration::from_secs(2);

/// Time limit for a report with a check of the member's progress.
const CHECKED_REPORT_TIME_MAX: Duration =
    PROGRESS_CHECK_TIME_MAX.saturating_mul(2).saturating_add(Duration::from_secs(1));

/// Asks a member for a report.
pub async fn ask_report(
    transport: &PeerTransport,
    member: &Member,
    request: ReportRequest,
) -> io::Result<Report> {
    let (mut tx, mut rx) = transport.connect(member.id, &member.peer_urls, Channel::Hash).await?;
    let asking = async {
        match exchange(&mut tx, &mut rx, Body::ReportRequest(request)).await? {
            Some(Body::Report(report)) => Ok(*report),
            _ => Err(invalid("expected a report")),
        }
    };
    let time_max = if request.checks_progress { CHECKED_REPORT_TIME_MAX } else { REPORT_TIME_MAX };
    timeout(time_max, asking).await?
}

/// Asks a member for the hash of its history up to a revision. `own_took` is the time that the caller's hash has taken.
pub async fn ask_hash(
    transport: &PeerTransport,
    member: &Member,
    revision: i64,
    own_took: Duration,
) -> io::Result<HashReply> {
    let (mut tx, mut rx) = transport.connect(member.id, &member.peer_urls, Channel::Hash).await?;
    timeout(ANSWER_TIME_MAX + SLOWNESS_MAX * own_took, ask(&mut tx, &mut rx, revision)).await?
}

/// Sends the request on a connection after its handshake.
pub(crate) async fn ask(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    revision: i64,
) -> io::Result<HashReply> {
    match exchange(tx, rx, Body::HashRequest(HashRequest { revision })).await? {
        Some(Body::HashReply(reply)) => Ok(reply),
        _ => Err(invalid("unexpected reply to a hash request")),
    }
}

/// Answers the single request of a hash connection, and closes it. `find` computes the hash at a revision.
pub async fn answer_hash(
    mut tx: PeerTx,
    mut rx: PeerRx,
    find: impl AsyncFnOnce(i64) -> HashReply,
    report: impl AsyncFnOnce(ReportRequest) -> Report,
) -> io::Result<()> {
    let Message { id, body } = timeout(ANSWER_TIME_MAX, receive(&mut rx)).await??;
    let body = match body {
        Some(Body::HashRequest(request)) => Body::HashReply(find(request.revision).await),
        Some(Body::ReportRequest(request)) => Body::Report(Box::new(report(request).await)),
        _ => return Err(invalid("expected a hash request")),
    };
    send(&mut tx, id, body).await?;
    // Wait for the peer to close first: closing at once could discard the reply if the peer has sent more data.
    let closed = timeout(ANSWER_TIME_MAX, rx.receive()).await;
    closed.map_or(Ok(()), |closed| closed.map(drop))
}
