//! Stops a member that has been removed from the cluster, and keeps it from starting again.
//!
//! The member learns of its removal in three ways:
//!
//! - A peer of the same history refuses its connection, because its vote counts for no majority any more. That is enough
//!   to stop, unless the removal was forced (`exclusion`).
//! - It applies its own removal. Its vote may still count then (see `config_diff`), so it goes on, and regularly asks the
//!   others whether it may stop.
//! - It has no leader, and asks the others. A learner would not hear of it otherwise: it does not stand for election, so it
//!   opens no connection that could be refused.
//!
//! Before the member stops, it answers those who asked it for changes of members, since one of these removed it. It
//! also writes a marker file into its data directory: its log may end before the removal, and then nothing else would
//! keep it from starting again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::{Disk, write_atomically};
use kvorum_machine::Machine;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;

use super::ChangeContext;
use super::exclusion::{self, Facts, Force, Verdict};
use crate::environment::{Environment, FatalError, StartError};
use crate::health::{member_probe, peer_health};
use crate::peers::Refusal;
use crate::peers::messages::membership;

/// The name of the marker file in the member's directory.
const MARK: &str = "removed";
/// The interval for checking whether all requests for changes of members are answered.
const ANSWER_INTERVAL: Duration = Duration::from_millis(5);

/// The marker file of a removed member.
pub(crate) struct RemovalMarker {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl RemovalMarker {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> RemovalMarker {
        RemovalMarker { disk, path: data_dir.join(MARK) }
    }

    /// Removes the marker file, if there is one.
    pub(crate) fn remove(&self) -> io::Result<()> {
        if self.disk.exists(&self.path)? { self.disk.remove(&self.path) } else { Ok(()) }
    }

    /// Refuses to start if the marker file exists.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        match self.disk.exists(&self.path) {
            Ok(false) => Ok(()),
            Ok(true) => Err(StartError::Removed),
            Err(error) => Err(StartError::Fatal(FatalError::Log(Arc::new(error)))),
        }
    }
}

/// Refuses to start if the state says that this member was removed and that its vote counts for no majority any more.
pub(crate) fn check_state(machine: &Machine, me: MemberId) -> Result<(), StartError> {
    if !machine.reader().removed().contains(&me) {
        return Ok(());
    }
    let membership = machine.membership().map(|(_, encoded)| membership::decode(encoded));
    match membership {
        Some(Ok(membership)) if membership.get_node(&me.0).is_none() => Err(StartError::Removed),
        Some(_) | None => Ok(()),
    }
}

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<ChangeContext<E>>) {
    let watching = async {
        let mut forced = None;
        loop {
            let refused = Box::pin(shared.peers.refusals.wake.notified());
            drop(E::timeout(shared.interval(shared.settings.election_timeout / 2), refused).await);
            let mut by = *shared.peers.refusals.removed_by.lock();
            match exclusion::decide(&gather(&shared, &mut forced)) {
                Verdict::StopAsSplit(peer) => {
                    let evidence = format_args!(
                        "member {peer} has another, and no quorum is left for this one"
                    );
                    return shared.stop.fail(FatalError::split(evidence));
                }
                Verdict::YieldToForce(peer) => {
                    tracing::warn!(
                        %peer,
                        "a forced member has removed this one, which has no quorum: it may have acknowledged writes that \
                         the forced one lacks; keep a copy of this data directory"
                    );
                    by = Some(peer);
                }
                verdict => report(&shared, verdict),
            }
            if by.is_some() || can_stop(&shared).await {
                return stop_for_removal(&shared, by).await;
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(watching)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

/// Gathers the facts about peers that refuse this member. `forced` keeps the first forced peer, and the time of its refusal.
fn gather<E: Environment>(
    shared: &ChangeContext<E>,
    forced: &mut Option<(MemberId, Duration)>,
) -> Facts {
    let (refusals, now) = (&shared.peers.refusals, shared.leadership.now());
    let refusing = refusals.peers(Refusal::RemovedByForce, now);
    let force = refusing.first().map(|peer| {
        let (by, since) = *forced.get_or_insert((*peer, now));
        let has_answered =
            |id: &MemberId| shared.is_me(*id) || shared.peer_health.heard_at(*id) > Some(since);
        let answered = shared.view.voters().into_iter().filter(has_answered).collect();
        Force { by, age: now - since, answered }
    });
    Facts {
        voters: shared.view.voters(),
        split: refusals.peers(Refusal::Split, now),
        force,
        election_timeout: shared.settings.election_timeout,
    }
}

/// Tells the operator why this member stays.
fn report<E: Environment>(shared: &ChangeContext<E>, verdict: Verdict) {
    shared.doubts.set_about_peers(match verdict {
        Verdict::StayApartFrom(peer) => Some(format!(
            "member {peer} has another history, and this member may have writes that it lacks: start the other members, \
             or move this data directory away to join that one"
        )),
        Verdict::StayDespiteForce(peer) => Some(format!(
            "member {peer} was forced to form a cluster of its own, while this one had a quorum: stop one of the two"
        )),
        Verdict::Stay | Verdict::StopAsSplit(_) | Verdict::YieldToForce(_) => None,
    });
    if let Verdict::StayDespiteForce(peer) = verdict
        && let Some(suppressed) = shared.peers.warnings.pass(&format!("forced: {peer}"))
    {
        tracing::error!(
            %peer,
            suppressed,
            "a member was forced to form a cluster of its own, and this cluster has a quorum: two clusters take writes; \
             decide whose data counts, and stop the other"
        );
    }
}

/// True if this member was removed, and its vote counts for no majority any more.
async fn can_stop<E: Environment>(shared: &ChangeContext<E>) -> bool {
    let has_applied = shared.reader.removed().contains(&shared.settings.id);
    let may_be_removed = has_applied || !shared.configure.has_answered_all();
    if !may_be_removed && shared.leadership.current().leader.is_some() {
        return false;
    }
    if has_applied && shared.has_removed(shared.settings.id) {
        return true;
    }
    // A member that is removed before its first entry knows its peers only from the list that it joined with.
    let others = peer_health::others(shared).into_iter();
    let replies = member_probe::ask_all(shared, others, shared.settings.id).await;
    replies.iter().any(|(_, reply)| reply.removed)
}

async fn stop_for_removal<E: Environment>(shared: &ChangeContext<E>, by: Option<MemberId>) {
    let refused_by = by.map(tracing::field::display);
    tracing::info!(refused_by, "this member has been removed from the cluster: stopping");
    shared.configure.release();
    let answering = async {
        while !shared.configure.has_answered_all() {
            E::sleep(ANSWER_INTERVAL).await;
        }
        // Gives the last answer time to leave.
        E::sleep(shared.settings.heartbeat_interval).await;
    };
    drop(E::timeout(shared.settings.election_timeout, Box::pin(answering)).await);
    let (disk, path) = (shared.removal_marker.disk.clone(), shared.removal_marker.path.clone());
    let text = format!(
        "member {} was removed from cluster {}\n",
        shared.settings.id, shared.settings.cluster
    );
    let marking = shared.transfers.run(move || write_atomically(&*disk, &path, &[text.as_bytes()]));
    match E::timeout(shared.settings.election_timeout, Box::pin(marking)).await {
        Ok(Ok(Ok(()))) => {}
        // Without the marker file, the other members tell this one of its removal at its next start.
        Ok(Ok(Err(error)) | Err(error)) => tracing::warn!(
            %error,
            "cannot save that this member was removed: do not start it again, and delete its data directory"
        ),
        Err(_) => tracing::warn!(
            "timed out saving that this member was removed: do not start it again, and delete its data directory"
        ),
    }
    shared.stop.fail(FatalError::Removed);
}
