//! The consensus member on tokio and sockets.
//!
//! The consensus crate is generic over its environment. In builds for development and tests, rustc compiles a generic
//! function for given types once, in the lowest crate that uses it, and shares the result with the crates above. The
//! functions here are not generic, so the whole consensus engine is compiled with this crate, and not again with the
//! server and its tests.

use bytes::Bytes;
use kvorum_consensus::{
    BackupRules, Lane, Member, MemberChange, Reconfiguration, Sender, Start, StartError,
    TokioRuntime, Workers,
};
use kvorum_proto::entry::CommandKind;
use kvorum_types::{LeaseId, MemberId};

use crate::pipe::{PeerRx, PeerTx};
use crate::transport::PeerTransport;

/// A consensus member on tokio, and TCP or Unix sockets.
pub type CoreMember = Member<(TokioRuntime, PeerTransport)>;

/// Starts a member, as [`Member::start`] does.
pub async fn start(given: Start<PeerTransport>) -> Result<(CoreMember, Workers), StartError> {
    Member::start(given).await
}

/// Serves one connection that a peer opened, as [`Member::serve`] does.
pub async fn serve(member: &CoreMember, lane: Lane, from: MemberId, tx: PeerTx, rx: PeerRx) {
    member.serve(lane, from, tx, rx).await;
}

/// Calls the asynchronous functions of a member that the server uses. It is there to be compiled, not to be called: see
/// the module's documentation.
#[doc(hidden)]
pub async fn use_member(
    member: CoreMember,
    (kind, request, lease): (CommandKind, Bytes, LeaseId),
    (change, rules): (MemberChange, Reconfiguration),
    backup: BackupRules,
) {
    let _ = member.caught_up().await;
    let _ = member.propose(kind, request.clone()).await;
    let _ = member.propose_for(Sender::Member, kind, request.clone()).await;
    let _ = member.append(request).await;
    let _ = member.read_barrier().await;
    let _ = member.keep_alive(lease).await;
    let _ = member.time_to_live(lease).await;
    let _ = member.backup(backup).await;
    let _ = member.discovery_reply().await;
    let _ = member.answer_newcomer(Default::default()).await;
    let _ = member.change_members(change, rules).await;
    let _ = member.transfer_leadership(None).await;
    member.make_room(None).await;
    member.shutdown().await;
}
