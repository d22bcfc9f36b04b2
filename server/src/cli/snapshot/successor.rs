//! The checks before a restore by hand from a location: does it make the cluster that the operator means?
//!
//! The id of a restored cluster follows from the member flags and from the restored state. Each member is restored by a command
//! of its own, so the same flags may mean one more member of an existing cluster, or a new cluster.

use kvorum_backup::{Fetched, Point, Target, Timeline, TimelineId, Timelines};
use kvorum_machine::InitialState;
use kvorum_types::ClusterId;

use crate::cli::process::Failure;

/// The number of revisions that a current timeline without backups is taken to have made.
const UNSAVED_REVISIONS: i64 = 100_000_000;

/// Fails if the current timeline was restored with the flags of this restore. The operator then wants one more member of that
/// cluster, and would get a second cluster from that cluster's own backups. `cluster_of` gives the id that the flags make.
pub(super) fn refuse_second_cluster(
    timelines: &Timelines,
    target: Target,
    cluster_of: &dyn Fn(TimelineId, Point) -> ClusterId,
) -> Result<(), Failure> {
    for timeline in timelines.all().iter().filter(|it| !has_ended(timelines, it)) {
        let parent = timeline.parent().and_then(|id| timelines.get(id));
        let Some((origin, parent)) = timeline.origin().zip(parent) else { continue };
        let revision = match target {
            Target::Revision(revision) => Some(revision),
            Target::Newest | Target::Time(_) | Target::Index(_) => parent.revision_at(origin.index),
        };
        let point = revision.map(|revision| Point { index: origin.index, revision });
        if point.is_some_and(|point| cluster_of(parent.id, point) == timeline.id.cluster) {
            return Err(same_flags(timeline.id, parent.id));
        }
    }
    Ok(())
}

/// The timeline that has the id of the restored cluster already. The new member can only be one of that cluster, so this fails
/// unless `--backup-cluster` names the timeline that the state is from.
pub(super) fn cluster_to_join(
    state: &Fetched,
    named: Option<&str>,
    cluster: ClusterId,
) -> Result<Option<TimelineId>, Failure> {
    let parent = state.timeline();
    match state.listing().all().iter().map(|it| it.id).find(|id| id.cluster == cluster) {
        Some(id) if !named.is_some_and(|name| parent.has_name(name)) => Err(same_flags(id, parent)),
        found => Ok(found),
    }
}

/// Fails if a bump is too small for its purpose: clients of the replaced cluster have seen higher revisions.
pub(super) fn check_bump(state: &Fetched, cluster: ClusterId, bump: u64) -> Result<(), Failure> {
    let listing = state.listing();
    let is_other = listing.record().is_ok_and(|record| record.current.cluster != cluster);
    let unsaved = listing.unsaved_revision().filter(|_| is_other);
    let unsaved = unsaved.map_or(0, |first| first.saturating_add(UNSAVED_REVISIONS));
    let used = listing.highest_revision(state.timeline()).max(unsaved);
    let raised = state.revision().saturating_add_unsigned(bump);
    if bump == 0 || raised > used {
        return Ok(());
    }
    let enough = used.abs_diff(state.revision()).saturating_add(bump);
    Err(format!(
        "--bump-revision {bump} gives revision {raised}, but revisions up to {used} may have been used: take --bump-revision {enough}"
    )
    .into())
}

fn has_ended(timelines: &Timelines, timeline: &Timeline) -> bool {
    timelines.record().is_ok_and(|record| record.has_ended(timeline))
}

fn same_flags(timeline: TimelineId, parent: TimelineId) -> Failure {
    format!(
        "cluster {timeline} was restored with these flags, and has begun to upload: add --backup-cluster {parent} to restore \
         one more of its members; a new cluster needs a new --initial-cluster-token"
    )
    .into()
}
