//! Probes: short questions to peers about a member, such as whether it has had a log, was removed, or leads.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_machine::level::LEVEL;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;

use super::{HealthContext, full_disks, standings};
use crate::environment::Environment;
use crate::messages::codec;

/// Asks the member `asked` about the member `about`. None if there is no answer in time.
pub(crate) async fn ask<E: Environment>(
    shared: &HealthContext<E>,
    asked: MemberId,
    about: MemberId,
) -> Option<peer::ProbeReply> {
    let peer = shared.peers.get(asked);
    let standing = shared.is_me(about).then(|| standings::own(shared)).flatten();
    let question = peer::ProbeRequest { member_id: about.0, level: LEVEL, standing };
    let question = Body::ProbeRequest(question);
    let asking = peer.control.call::<E::Runtime>(question);
    let reply = match E::timeout(shared.peer_timeout(), Box::pin(asking)).await {
        Ok(Ok(Body::ProbeReply(reply))) => Some(reply),
        Ok(_) | Err(_) => None,
    };
    let now = shared.leadership.now();
    shared.one_way.record_reply(asked, reply.as_ref().is_some_and(|it| it.cannot_connect), now);
    let reply = reply?;
    shared.full_disks.record(asked, reply.is_disk_full, now);
    shared.peers.levels.announce(asked, reply.level, now);
    Some(reply)
}

/// Asks several members about `about` at once. Those that do not answer in time are left out.
pub(crate) async fn ask_all<E: Environment>(
    shared: &HealthContext<E>,
    asked: impl Iterator<Item = MemberId>,
    about: MemberId,
) -> Vec<(MemberId, peer::ProbeReply)> {
    let asking = asked.map(|id| async move { Some((id, ask(shared, id, about).await?)) });
    join_all(asking).await.into_iter().flatten().collect()
}

/// Answers a peer's probe, and records what the peer says about itself. The probe came on a connection that was opened at
/// `connected_at`, so the peer has been running since then.
pub(crate) fn answer<E: Environment>(
    shared: &HealthContext<E>,
    (from, connected_at): (MemberId, Duration),
    request: &peer::ProbeRequest,
) -> peer::ProbeReply {
    let id = MemberId(request.member_id);
    shared.peers.levels.announce(from, request.level, shared.leadership.now());
    // A member's standing is accepted from itself only.
    if let Some(standing) = request.standing.as_ref().filter(|_| from == id) {
        shared.standings.record(id, standing);
    }
    shared.one_way.record_probe(from, shared.leadership.now());
    let cannot_connect = shared.peers.dialer.cannot_connect(from, connected_at);
    peer::ProbeReply { cannot_connect, ..known_of(shared, id) }
}

/// This member's knowledge of `id`. A member that has announced its client addresses has had a log: the announcement
/// went through it.
fn known_of<E: Environment>(shared: &HealthContext<E>, id: MemberId) -> peer::ProbeReply {
    let members = shared.reader.members();
    let announced = members.iter().any(|member| member.id == id && !member.client_urls.is_empty());
    peer::ProbeReply {
        has_log: announced || shared.view.matched(id).is_some(),
        removed: shared.has_removed(id),
        begun: shared.has_log(),
        leads: shared.leadership.current().leader == Some(shared.settings.id),
        vote: shared.log.vote().as_ref().map(codec::log_vote_to_wire),
        seen: standings::seen(shared, id),
        is_disk_full: full_disks::is_own_full(shared),
        level: LEVEL,
        ..peer::ProbeReply::default()
    }
}

/// True if any member has seen `id` with a log, false if none has. None if that is not known: no member has, but the
/// leader, which would know best, did not answer.
pub(crate) async fn has_log<E: Environment>(
    shared: &HealthContext<E>,
    id: MemberId,
) -> Option<bool> {
    let own = known_of(shared, id);
    let members = shared.reader.members();
    let others = members.iter().map(|member| member.id);
    let others = others.filter(|other| *other != id && !shared.is_me(*other));
    let replies = ask_all(shared, others, id).await;
    if own.has_log || replies.iter().any(|(_, reply)| reply.has_log) {
        return Some(true);
    }
    (own.leads || replies.iter().any(|(_, reply)| reply.leads)).then_some(false)
}
