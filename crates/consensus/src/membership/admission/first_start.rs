//! Admits a member whose log is unused: one that starts for the first time, or one that was wiped.
//!
//! A wiped member has forgotten votes and entries that others count on, and looks like a new one. So every member with an
//! unused log asks its peers, whatever its flags are and whatever earlier starts have left. Until it is admitted it answers
//! no leader and no candidate, and its log stays unused: the next start asks again.
//!
//! 1. It asks all peers whether they know of an earlier start. Nothing is saved, so a member that finds too few of them
//!    may still be wiped.
//! 2. It has them record its directory id (`health::start_records`).
//!
//! A peer that knows of an earlier start, or of a removal, stops the member. Each round needs enough voters to make a
//! majority with this member. The voters are those of the newest Raft membership that a peer has, or the initial members.
//!
//! The initial members may all be wiped, and the cluster go on with later ones. If such a member calls, it is asked too, and
//! the initial members are no majority any more.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use kvorum_proto::peer;
use kvorum_types::MemberId;

use super::bootstrap;
use crate::environment::{Environment, FatalError};
use crate::health::{HealthContext, member_probe};
use crate::peers::messages::{Membership, codec, membership};

/// The first level whose members record starts.
const RECORDING_LEVEL: u32 = 2;
const _: () = assert!(RECORDING_LEVEL <= kvorum_machine::level::LEVEL);

/// The number of election timeouts after which a member with autopilot looks for its cluster anew. The members that it
/// waits for may have been wiped.
const AUTOPILOT_ELECTIONS_MAX: u32 = 10;

/// The peers that have answered a round, with their answers.
pub(super) type Replies = Vec<(MemberId, peer::ProbeReply)>;

/// Returns when the member is admitted, or stops.
pub(crate) async fn run<E: Environment>(shared: Arc<HealthContext<E>>) {
    let admitting = async {
        let recording = Box::pin(record_start(&shared));
        let recorded = match shared.settings.autopilot {
            Some(_) => E::timeout(AUTOPILOT_ELECTIONS_MAX * shared.peer_timeout(), recording).await,
            None => Ok(recording.await),
        };
        let Ok(recorded) = recorded else { return shared.stop.fail(FatalError::NotAdmitted) };
        let Some(replies) = recorded else { return };
        match shared.settings.initialise {
            true => bootstrap::run(&shared, &replies).await,
            false => shared.set_admitted(),
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(admitting)).await;
}

/// Asks until enough voters have recorded this start, and returns their answers. None if the member has to stop.
async fn record_start<E: Environment>(shared: &HealthContext<E>) -> Option<Replies> {
    loop {
        for id in later_members(shared) {
            // Its URLs are unknown, so it has to offer a connection (`peers::dialer`).
            shared.peers.addresses.add_fallback(id, &[]);
        }
        let replies = ask(shared, shared.peers.addresses.known(), false).await?;
        if is_quorum(shared, &replies, |_| true) {
            let has_leader = replies.iter().any(|(_, reply)| reply.leads);
            let replies = ask(shared, replies.iter().map(|(id, _)| *id).collect(), true).await?;
            // Older versions know of a start once a leader has seen it, or the member list shows it.
            let counts_unrecorded = has_leader || shared.settings.initialise;
            let counts = |reply: &peer::ProbeReply| {
                reply.is_start_recorded || (reply.level < RECORDING_LEVEL && counts_unrecorded)
            };
            if is_quorum(shared, &replies, counts) {
                return Some(replies);
            }
        }
        E::sleep(shared.settings.heartbeat_interval).await;
    }
}

/// Probes these members. None if one of them refuses this member, which is then stopped.
async fn ask<E: Environment>(
    shared: &HealthContext<E>,
    peers: Vec<MemberId>,
    record: bool,
) -> Option<Replies> {
    let first_start = Some(peer::FirstStart { directory_id: shared.starts.directory_id(), record });
    let request =
        peer::ProbeRequest { member_id: shared.settings.id.0, first_start, ..Default::default() };
    let peers = peers.into_iter().filter(|id| !shared.is_me(*id));
    let asking =
        peers.map(|id| async move { Some((id, member_probe::send(shared, id, request).await?)) });
    let replies: Replies = join_all(asking).await.into_iter().flatten().collect();
    if let Some((peer, _)) = replies.iter().find(|(_, reply)| reply.removed) {
        // The `removal` task then stops this member.
        shared.peers.refusals.note_removal(*peer);
        return None;
    }
    if let Some((peer, _)) = replies.iter().find(|(_, reply)| reply.has_log) {
        shared.stop.fail(FatalError::LogLost { peer: *peer });
        return None;
    }
    // The operator's list may lack members that have joined since.
    for (id, node) in newest_membership(&replies).iter().flat_map(Membership::nodes) {
        shared.peers.addresses.add_fallback(MemberId(*id), &node.peer_urls);
    }
    Some(replies)
}

/// The members with a log that have called an initial member, and are none themselves.
fn later_members<E: Environment>(shared: &HealthContext<E>) -> Vec<MemberId> {
    let settings = &shared.settings;
    let is_later = |id: &MemberId| !settings.initial_members.iter().any(|it| it.id == *id);
    shared
        .starts
        .heard_with_log()
        .into_iter()
        .filter(|id| settings.initialise && is_later(id))
        .collect()
}

fn newest_membership(replies: &Replies) -> Option<Membership> {
    let configurations = replies.iter().filter_map(|(_, reply)| reply.configuration.as_ref());
    let newest = configurations.max_by_key(|it| it.at.map(codec::position_from_wire))?;
    membership::decode(newest.membership.clone()).ok()
}

/// True if the voters whose reply `counts` are a majority together with this member.
fn is_quorum<E: Environment>(
    shared: &HealthContext<E>,
    replies: &Replies,
    counts: impl Fn(&peer::ProbeReply) -> bool,
) -> bool {
    let settings = &shared.settings;
    let mut voters: BTreeSet<MemberId> = match newest_membership(replies) {
        Some(membership) => membership.voter_ids().map(MemberId).collect(),
        None if settings.initialise && !later_members(shared).is_empty() => return false,
        None if settings.initialise => settings.initial_members.iter().map(|it| it.id).collect(),
        // Only a leader of an older version answers without a membership.
        None => return replies.iter().any(|(_, reply)| reply.leads && counts(reply)),
    };
    voters.insert(settings.id);
    let agreed = replies.iter().filter(|(id, reply)| voters.contains(id) && counts(reply));
    agreed.count() + 1 > voters.len() / 2
}
