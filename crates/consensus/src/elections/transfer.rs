//! Transfers the leadership to another member.
//!
//! During a transfer no member can write, and an engine that has begun one does not take the leadership back. So the
//! other member must hold nearly all of the log first. Writes go on while that is waited for.

use std::cmp::Reverse;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;

use crate::environment::{Environment, TransferError};
use crate::health::{HealthContext, member_probe};
use crate::raft::progress;

/// The interval for checking whether the other member has caught up, or leads.
const INTERVAL: Duration = Duration::from_millis(5);

/// Transfers the leadership to `to`, or to the first of the [`candidates`].
pub(crate) async fn transfer<E: Environment>(
    shared: &HealthContext<E>,
    to: Option<MemberId>,
) -> Result<(), TransferError> {
    let time_limit = match to {
        // Half the time limit of a request, because the rest of the transfer takes time as well.
        Some(_) => shared.settings.request_timeout() / 2,
        None => shared.settings.election_timeout,
    };
    let mut gone = Vec::new();
    let (chosen, election) = loop {
        let choosing = E::timeout(time_limit, Box::pin(choose_target(shared, to, &gone)));
        let chosen = choosing.await.map_err(|_| TransferError::Timeout)??;
        start_transfer(shared, chosen).await?;
        let electing = E::timeout(shared.settings.election_timeout, other_leads(shared));
        if to.is_some() {
            break (chosen, electing.await);
        }
        match E::select2(Box::pin(electing), Box::pin(stops(shared, chosen))).await {
            Select2::First(election) => break (chosen, election),
            // Members are often stopped together. Another voter takes over, if any is left.
            Select2::Second(()) => gone.push(chosen),
        }
    };
    if let Ok(leader) = election {
        if to.is_none() {
            return Ok(());
        }
        return if leader == chosen {
            wait_until_it_reports_leading(shared, chosen).await
        } else {
            Err(TransferError::Timeout)
        };
    }
    if shared.stop.is_stopped() {
        return Err(TransferError::Stopped);
    }
    // The engine does not take the leadership back. A request to hand it to another member makes it release all voters
    // from their promise not to elect anyone else.
    let candidates = candidates(shared, shared.settings.election_timeout);
    if let Some(other) = candidates.iter().find(|candidate| **candidate != chosen) {
        start_transfer(shared, *other).await?;
    }
    Err(TransferError::Timeout)
}

/// Returns when a member fails two probes in a row. The first may have used a connection to its last run.
async fn stops<E: Environment>(shared: &HealthContext<E>, id: MemberId) {
    let answers = || member_probe::ask(shared, id, shared.settings.id);
    while answers().await.is_some() || answers().await.is_some() {
        E::sleep(shared.settings.heartbeat_interval / 2).await;
    }
}

/// Waits until `to` can take over, or any voter if `to` is none. Those that are `gone` do not count.
async fn choose_target<E: Environment>(
    shared: &HealthContext<E>,
    to: Option<MemberId>,
    gone: &[MemberId],
) -> Result<MemberId, TransferError> {
    loop {
        if shared.stop.is_stopped() {
            return Err(TransferError::Stopped);
        }
        if shared.view.leading_term().is_none() {
            return Err(TransferError::NotLeader);
        }
        let is_possible = match to {
            Some(to) => may_lead(shared, to),
            None => is_majority_heard(shared, gone),
        };
        if !is_possible {
            return Err(TransferError::BadTransferee);
        }
        // The engine of the new leader gives up after half an election timeout if it still lacks entries.
        let candidates = candidates(shared, shared.settings.election_timeout / 4);
        let mut candidates = candidates.iter().filter(|candidate| !gone.contains(candidate));
        // Without `to` this leader leaves anyway, and a voter that reaches no quorum only ranks low.
        let is_target = |id: MemberId, to| id == to && !shared.candidacies.of(id).is_cut_off;
        let chosen = candidates.find(|candidate| to.is_none_or(|to| is_target(**candidate, to)));
        if let Some(chosen) = chosen {
            return Ok(*chosen);
        }
        // A voter that has just stopped still counts as heard, and will never catch up.
        let all_stop = || join_all(others(shared).into_iter().map(|id| stops(shared, id)));
        let time_limit = shared.settings.heartbeat_interval / 2;
        if to.is_none() && E::timeout(time_limit, all_stop()).await.is_ok() {
            return Err(TransferError::BadTransferee);
        }
        E::sleep(INTERVAL).await;
    }
}

/// True if `id` is another member that has a vote, or will have one.
fn may_lead<E: Environment>(shared: &HealthContext<E>, id: MemberId) -> bool {
    let members = shared.reader.members();
    // Before the first entry is applied, no members are known.
    let is_known = members.iter().any(|member| member.id == id && !member.is_learner);
    !shared.is_me(id) && (is_known || members.is_empty())
}

/// True if another voter could take over, and enough voters respond to elect it.
fn is_majority_heard<E: Environment>(shared: &HealthContext<E>, gone: &[MemberId]) -> bool {
    let timeout = shared.settings.election_timeout;
    let is_heard = |id: &MemberId| !gone.contains(id) && progress::is_heard(shared, *id, timeout);
    let voters = shared.view.voters();
    others(shared).iter().any(is_heard)
        && voters.iter().filter(|id| is_heard(id)).count() > voters.len() / 2
}

pub(crate) async fn start_transfer<E: Environment>(
    shared: &HealthContext<E>,
    to: MemberId,
) -> Result<(), TransferError> {
    assert!(!shared.is_me(to), "member {to} transfers the leadership to itself");
    tracing::info!(%to, "transferring the leadership");
    let handed = shared.engine.trigger().transfer_leader(to.0).await;
    handed.map_err(|_| TransferError::Stopped)
}

/// The voters that can take over, because they have what this leader had at the time `within` before now. They are
/// sorted by their candidacy, and then by how much of the log they have.
pub(crate) fn candidates<E: Environment>(
    shared: &HealthContext<E>,
    within: Duration,
) -> Vec<MemberId> {
    // A new leader first waits for the entries that it lacks, and no member can write meanwhile.
    let mut candidates = others(shared)
        .into_iter()
        .filter(|id| progress::keeps_up(shared, *id, within))
        .filter_map(|id| Some((shared.view.matched(id)?.index, id)))
        .collect::<Vec<_>>();
    candidates
        .sort_by_key(|(index, id)| (Reverse((shared.candidacies.of(*id).rank(), *index)), *id));
    candidates.into_iter().map(|(_, id)| id).collect()
}

/// The other voters of the engine's configuration, without removed members.
fn others<E: Environment>(shared: &HealthContext<E>) -> Vec<MemberId> {
    let removed = shared.reader.removed();
    let voters = shared.view.voters().into_iter();
    voters.filter(|id| !shared.is_me(*id) && !removed.contains(id)).collect()
}

async fn other_leads<E: Environment>(shared: &HealthContext<E>) -> MemberId {
    loop {
        match shared.voted_leader() {
            Some(leader) if !shared.is_me(leader.id) => return leader.id,
            Some(_) | None => E::sleep(INTERVAL).await,
        }
    }
}

/// Waits until the new leader itself reports that it leads, so that the next request to it gets the same answer. The
/// transfer counts as done even if that takes too long.
async fn wait_until_it_reports_leading<E: Environment>(
    shared: &HealthContext<E>,
    leader: MemberId,
) -> Result<(), TransferError> {
    let asking = async {
        while !member_probe::ask(shared, leader, leader).await.is_some_and(|reply| reply.leads) {
            E::sleep(INTERVAL).await;
        }
    };
    drop(E::timeout(shared.settings.election_timeout, Box::pin(asking)).await);
    Ok(())
}
