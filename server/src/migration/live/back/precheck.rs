//! Checks of both sides, before anything is changed.

use kvorum_auth::ROOT;
use kvorum_policy::migration::{PAUSED_ALARM, REPLAYING_ALARM};

use super::guard::Guard;
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::remote::Remote;

/// The member id in the alarm of a kvorum whose data was saved for an etcd: `kvback` in ASCII.
pub(super) const SAVED: u64 = 0x6b76_6261_636b;

/// Returns the alarms that stop the kvorum's writes. Fails if one of them is not expected.
pub(super) async fn check_alarms(
    source: &Remote,
    is_expected: impl Fn(u64) -> bool,
) -> Result<Vec<u64>> {
    let alarms = source.corrupt_alarms().await?;
    match alarms.iter().copied().find(|alarm| !is_expected(*alarm)).map(alarm_reason) {
        Some(reason) => Err(BackError::NoWrites { endpoints: source.endpoints(), reason }.into()),
        None => Ok(alarms),
    }
}

fn alarm_reason(alarm: u64) -> String {
    match alarm {
        SAVED => "its data was saved by `migrate back --to FILE`. If no etcd serves that, run `kvorumctl alarm disarm`"
            .to_owned(),
        REPLAYING_ALARM => "it is in a live migration from an etcd".to_owned(),
        PAUSED_ALARM => "a migration has paused it".to_owned(),
        _ => format!(
            "another etcd has taken over from it, or its members hold different data (alarm CORRUPT of {alarm:x}, see \
             kvorumctl alarm list)"
        ),
    }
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

/// Fails if the etcd is no copy of the kvorum: this command would lock out the clients of any other etcd. `ours` is the
/// kvorum's revision, and `theirs` the etcd's.
pub(super) async fn check_data(
    source: &Remote,
    etcd: &Remote,
    ours: i64,
    theirs: i64,
) -> Result<()> {
    let revision = ours.min(theirs);
    let original = source.sample(revision).await?;
    let copy = etcd.sample(revision).await?;
    if original.is_none() && theirs < ours {
        return Err(BackError::Compacted(theirs).into());
    }
    if original.is_some() && copy.is_some() && original != copy {
        return Err(MigrateError::OtherData { endpoints: etcd.endpoints(), revision });
    }
    Ok(())
}

/// Prints what the kvorum has and an etcd cannot hold.
pub(super) async fn print_omissions(source: &Remote) {
    errln!("an etcd keeps neither the times of changes nor the owners of leases");
    // These are only warnings, so a call that fails does not stop the command.
    let listed = source.client.quotas().await.unwrap_or_default();
    for quota in listed.into_iter().filter_map(|listed| listed.quota) {
        errln!(
            "Warning: an etcd has no quotas by prefix: that of \"{}\" is dropped",
            quota.prefix.escape_ascii()
        );
    }
    for role in source.client.privileges().await.unwrap_or_default().keys() {
        errln!("Warning: an etcd has no privileges: those of the role {role:?} are dropped");
    }
}

/// Fails unless the etcd has the users and roles of the kvorum, besides those of its guard.
pub(super) async fn check_users(source: &Remote, etcd: &Remote, guard: Guard) -> Result<()> {
    let ours = source.accounts().await?;
    let mut theirs = etcd.accounts().await?;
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
