//! The consensus member on tokio and sockets.
//!
//! The consensus crate is generic over its environment, and rustc compiles an `async fn` in the crate that polls it. The
//! futures here are boxed, so Raft is compiled once, with this crate's optimisation, and not with the server's.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_consensus::{
    Channel, MakeSetup, Member, NotStarted, StartInputs, Started, TokioRuntime,
};
use kvorum_types::MemberId;

use crate::pipe::{PeerRx, PeerTx};
use crate::transport::PeerTransport;

/// A consensus member on tokio, and TCP or Unix sockets.
pub type CoreMember = Member<(TokioRuntime, PeerTransport)>;

/// Starts a member, as [`Member::start`] does.
#[inline(never)]
pub fn start<'a>(
    inputs: &'a StartInputs<'a>,
    make_setup: &'a MakeSetup<'a, PeerTransport>,
) -> BoxFuture<'a, Result<Started<(TokioRuntime, PeerTransport)>, NotStarted>> {
    Member::start(inputs, make_setup).boxed()
}

/// Serves one connection that a peer opened, as [`Member::serve`] does.
#[inline(never)]
pub fn serve(
    member: &CoreMember,
    channel: Channel,
    from: MemberId,
    tx: PeerTx,
    rx: PeerRx,
) -> BoxFuture<'_, ()> {
    member.serve(channel, from, tx, rx).boxed()
}
