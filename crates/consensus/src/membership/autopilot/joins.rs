//! Answers a newcomer: a member with autopilot that has no usable log.
//!
//! Any member tells a newcomer that it is listed. Only the leader lists one. First it removes the **predecessors**: the
//! members with the newcomer's name, or with one of its peer URLs. It does so only while a quorum answers, and only if
//! they are silent.
//!
//! # Two processes with one name
//!
//! The second one is refused while the first answers. The first must then stay silent for as long as the second has been
//! refused, up to the time after which any member is dead. So a restart or a short outage costs it nothing, and the two
//! never take turns.

use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::Member;
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{self, JoinDeferral, JoinReply, Joined, Newcomer};
use kvorum_types::{ClusterId, MemberId};
use tokio::sync::oneshot;

use super::{PilotContext, announcements, are_same};
use crate::environment::{Autopilot, Decision, Environment};
use crate::health::member_probe;
use crate::membership::{MemberChange, MemberChangeError, reconfigure};

/// The most members that newcomers can make a cluster have.
const MEMBERS_MAX: usize = 32;

/// The number of election timeouts for which a predecessor must be silent, unless the newcomer has taken its address.
const SILENT_ELECTIONS: u32 = 3;

const NO_LEADER: &str = "it has data, but no leader: start the other members. If a majority has lost its data, \
                         see Disaster recovery in docs/operate/backups.md";

/// A reply that tells a newcomer to ask again. Without a reason, it is only a matter of moments.
pub(crate) fn deferral(reason: impl Into<String>) -> JoinDeferral {
    JoinDeferral { reason: reason.into(), ..JoinDeferral::default() }
}

fn unchanged(error: &MemberChangeError) -> JoinDeferral {
    deferral(format!("it cannot change the members: {error}"))
}

/// A decision goes on if the caller stops waiting, and the newcomer's next request finds its result.
pub(crate) async fn answer<E: Environment>(
    shared: &Arc<PilotContext<E>>,
    newcomer: Newcomer,
) -> JoinReply {
    let (shared, (reply, replied)) = (shared.clone(), oneshot::channel());
    E::spawn(async move {
        let defer = |it| Outcome::Deferral(JoinDeferral { holder_id: shared.settings.id.0, ..it });
        drop(reply.send(decide(&shared, &newcomer).await.unwrap_or_else(defer)));
    });
    JoinReply { outcome: replied.await.ok() }
}

async fn decide<E: Environment>(
    shared: &PilotContext<E>,
    newcomer: &Newcomer,
) -> Result<Outcome, JoinDeferral> {
    let autopilot = shared.settings.autopilot.as_ref();
    let autopilot = autopilot.ok_or_else(|| deferral("it runs without --autopilot"))?;
    if newcomer.is_announcement {
        return Err(announcements::answer(shared, newcomer));
    }
    check(shared, newcomer).map_err(deferral)?;
    if let Some(outcome) = look_up(shared, newcomer) {
        return Ok(outcome);
    }
    let leader = shared.leadership.current().leader.ok_or_else(|| deferral(NO_LEADER))?;
    if !shared.is_me(leader) {
        return Err(JoinDeferral { peer_urls: shared.peers.addresses.of(leader), ..deferral("") });
    }
    // A forced member leads before it has seen itself alone.
    if !shared.is_admitted() {
        return Err(deferral(""));
    }
    let _turn =
        E::timeout(shared.peer_timeout(), shared.turn.lock()).await.map_err(|_| deferral(""))?;
    // The list is current after this, and a quorum has answered.
    shared.reads.barrier().await.map_err(|_| deferral(NO_LEADER))?;
    if look_up(shared, newcomer).is_none() {
        admit(shared, autopilot, newcomer).await?;
    }
    look_up(shared, newcomer).ok_or_else(|| deferral(""))
}

/// Fails with the reason why a request can never succeed.
fn check<E: Environment>(shared: &PilotContext<E>, newcomer: &Newcomer) -> Result<(), String> {
    if newcomer.member_id == 0 || newcomer.name.is_empty() || newcomer.peer_urls.is_empty() {
        return Err("a member needs a name and a peer URL".to_owned());
    }
    let (own, former) =
        (shared.settings.cluster, newcomer.former.map(|it| ClusterId(it.cluster_id)));
    match former.filter(|former| former.0 != 0 && *former != own) {
        None => Ok(()),
        Some(former) => Err(format!(
            "it is in cluster {own}, and this member's data is of cluster {former}: move the data directory away to join"
        )),
    }
}

/// The outcome for a newcomer that is listed, or was.
fn look_up<E: Environment>(shared: &PilotContext<E>, newcomer: &Newcomer) -> Option<Outcome> {
    let asked = MemberId(newcomer.member_id);
    if shared.reader.removed().contains(&asked) {
        return Some(Outcome::IsRemoved(true));
    }
    let (members, is_bootstrap) = list(shared);
    let former = newcomer.former.map(|it| it.member_id);
    // An operator has added it, and it has never run.
    let is_reserved = |node: &&peer::Node| {
        node.name.is_empty()
            && are_same(&node.peer_urls, &newcomer.peer_urls)
            && Some(node.id) != former
            && !member_probe::has_seen_log(shared, MemberId(node.id))
    };
    let own =
        members.iter().find(|node| node.id == asked.0).or(members.iter().find(is_reserved))?;
    Some(Outcome::Joined(Joined {
        cluster_id: shared.settings.cluster.0,
        member_id: own.id,
        members,
        is_bootstrap,
        known_urls: shared.known_urls.list().urls,
        was_removed_by_force: former.is_some_and(|id| may_be_forced_out(shared, MemberId(id))),
    }))
}

/// True if a force has removed this id. Damaged data may have no readable one: then any force counts.
fn may_be_forced_out<E: Environment>(shared: &PilotContext<E>, id: MemberId) -> bool {
    let is_forced_out = |id: &MemberId| shared.reader.was_removed_by_force(*id);
    is_forced_out(&id) || (id.0 == 0 && shared.reader.removed().iter().any(is_forced_out))
}

/// The members, and true if they are the initial ones of a cluster that has applied nothing here yet.
fn list<E: Environment>(shared: &PilotContext<E>) -> (Vec<peer::Node>, bool) {
    let node = |id: MemberId, name: &str, peer_urls: &[String]| peer::Node {
        id: id.0,
        name: name.to_owned(),
        peer_urls: peer_urls.to_vec(),
    };
    let (applied, stored) = (shared.reader.members(), shared.view.membership());
    if !applied.is_empty() {
        return (applied.iter().map(|it| node(it.id, &it.name, &it.peer_urls)).collect(), false);
    }
    match stored.log_id() {
        Some(at) => {
            let nodes = stored.nodes().map(|(id, it)| node(MemberId(*id), &it.name, &it.peer_urls));
            (nodes.collect(), at.index == 0)
        }
        None => {
            let initial = shared.settings.initial_members.iter();
            (
                initial.map(|it| node(it.id, &it.name, &it.peer_urls)).collect(),
                shared.settings.initialise,
            )
        }
    }
}

/// Removes the predecessors of a newcomer, and adds it in the same entry: as a voter if one of them was and it is no
/// observer, else as a learner.
async fn admit<E: Environment>(
    shared: &PilotContext<E>,
    autopilot: &Autopilot,
    newcomer: &Newcomer,
) -> Result<(), JoinDeferral> {
    let (members, id) = (shared.reader.members(), MemberId(newcomer.member_id));
    let is_predecessor = |it: &&Member| {
        it.name == newcomer.name || it.peer_urls.iter().any(|url| newcomer.peer_urls.contains(url))
    };
    let predecessors: Vec<&Member> = members.iter().filter(is_predecessor).collect();
    if members.len() - predecessors.len() >= MEMBERS_MAX {
        return Err(deferral(format!("the cluster has {MEMBERS_MAX} members already")));
    }
    for predecessor in &predecessors {
        check_silence(shared, autopilot, newcomer, predecessor).await?;
    }
    let is_learner = newcomer.is_observer || predecessors.iter().all(|it| it.is_learner);
    let add = MemberChange::Add { id, peer_urls: newcomer.peer_urls.clone(), is_learner };
    let removed: Vec<MemberId> = predecessors.iter().map(|it| it.id).collect();
    let changed = match removed.is_empty() {
        true => reconfigure::decide(shared, add).await,
        false => reconfigure::replace(shared, &removed, add).await,
    };
    changed.map_err(|error| unchanged(&error))?;
    for predecessor in predecessors {
        shared.count(Decision::Replace);
        tracing::info!(
            member = %predecessor.id,
            name = predecessor.name,
            successor = %id,
            "autopilot: removed a member: it is silent, and a newcomer has its name or address"
        );
    }
    shared.count(Decision::Add);
    let (name, urls) = (&newcomer.name, newcomer.peer_urls.join(","));
    if is_learner {
        tracing::info!(member = %id, name, urls, "autopilot: added a learner: it has asked to join");
    } else {
        shared.count(Decision::Promote);
        tracing::info!(member = %id, name, urls, "autopilot: added a voter: it inherits its predecessor's vote");
    }
    Ok(())
}

/// Succeeds if a predecessor has been silent for long enough.
async fn check_silence<E: Environment>(
    shared: &PilotContext<E>,
    autopilot: &Autopilot,
    newcomer: &Newcomer,
    predecessor: &Member,
) -> Result<(), JoinDeferral> {
    let Member { id, name, peer_urls, .. } = predecessor;
    let described = format!("member {id} ({name}) at {}", peer_urls.join(","));
    if shared.is_me(*id) || member_probe::ask(shared, *id, shared.settings.id).await.is_some() {
        let reason = format!(
            "{described} has this name or address, and runs: stop one of the two, or rename it"
        );
        return Err(JoinDeferral { is_duplicate: true, ..deferral(reason) });
    }
    let silence = shared.silence(*id).await;
    // A member that has never answered may still be starting.
    let is_displaced =
        silence.has_answered && name == &newcomer.name && are_same(peer_urls, &newcomer.peer_urls);
    let least = if is_displaced {
        Duration::ZERO
    } else {
        SILENT_ELECTIONS * shared.settings.election_timeout
    };
    let needed =
        least.max(Duration::from_millis(newcomer.duplicate_millis).min(autopilot.remove_after));
    match silence.time >= needed {
        true => Ok(()),
        false => Err(deferral(format!(
            "{described} has this name or address: it is replaced once it has been silent for {} s",
            needed.as_secs().max(1)
        ))),
    }
}
