//! Checks of the etcd that is to follow, before anything is changed there.

use kvorum_auth::ROOT;

use super::guard::Guard;
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::remote::Remote;

/// The state of an etcd that was restored from a copy of the kvorum.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum TargetState {
    /// It lacks changes, or clients cannot write to it yet.
    Follows,
    /// It has taken over, and has this revision.
    HasTakenOver(i64),
}

/// Fails for the two clusters that have the kvorum's data and are no copy of it: itself, and the etcd that it has taken over
/// from. `cluster` is the id of `etcd`.
pub(super) async fn check_is_copy(source: &Remote, etcd: &Remote, cluster: u64) -> Result<()> {
    if source.cluster().await? == cluster {
        return Err(BackError::SameCluster.into());
    }
    match etcd.corrupt_alarms().await?.is_empty() {
        true => Ok(()),
        false => Err(BackError::TargetIsFenced(etcd.endpoints()).into()),
    }
}

/// Finds out if the etcd has taken over from a kvorum that `is_fenced`. Fails if the etcd is no copy of the kvorum: this
/// command would lock out the clients of any other etcd.
pub(super) async fn check_target(
    source: &Remote,
    etcd: &Remote,
    guard: Guard,
    is_fenced: bool,
) -> Result<TargetState> {
    let (ours, theirs) = (source.revision(true).await?, etcd.revision(true).await?);
    let revision = ours.min(theirs);
    let (original, copy) = (source.sample(revision).await?, etcd.sample(revision).await?);
    if original.is_none() && theirs < ours {
        return Err(BackError::Compacted(theirs).into());
    }
    if original.is_some() && copy.is_some() && original != copy {
        return Err(MigrateError::OtherData { endpoints: etcd.endpoints(), revision });
    }
    match is_fenced {
        true if theirs > ours || (theirs == ours && guard != Guard::Closed) => {
            Ok(TargetState::HasTakenOver(theirs))
        }
        false if theirs > ours => {
            Err(BackError::ChangedByOthers { found: theirs, expected: ours }.into())
        }
        _ => Ok(TargetState::Follows),
    }
}

/// Prints what the kvorum has and an etcd cannot hold.
pub(super) async fn print_omissions(source: &Remote) {
    errln!("an etcd keeps neither the times of changes nor the owners of leases");
    // Older versions do not know the call.
    let listed = source.client.quotas().await.unwrap_or_default();
    for quota in listed.into_iter().filter_map(|listed| listed.quota) {
        errln!(
            "Warning: an etcd has no quotas by prefix: that of \"{}\" is dropped",
            quota.prefix.escape_ascii()
        );
    }
}

/// Fails unless the etcd has the users and roles of the kvorum, besides those of its guard.
pub(super) async fn check_users(source: &Remote, etcd: &Remote, guard: Guard) -> Result<()> {
    let (ours, mut theirs) = (source.accounts().await?, etcd.accounts().await?);
    // An interrupted run may have added the guard's user, and not enabled authentication.
    if guard != Guard::OwnUsers && ours.users.is_empty() {
        theirs.users.remove(ROOT);
        theirs.state.is_enabled = false;
    }
    // Only the revision shows a new password.
    let revisions =
        ours.state.revision.zip(theirs.state.revision).filter(|_| !ours.users.is_empty());
    match ours.has_same_content(&theirs) && revisions.is_none_or(|(ours, theirs)| ours <= theirs) {
        true => Ok(()),
        false => Err(BackError::UsersDiffer.into()),
    }
}
