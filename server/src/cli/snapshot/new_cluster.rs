//! The new cluster that is made from a backup: its revision, members and ids.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::HumanDuration;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use kvorum_client::times;
use kvorum_consensus::Bootstrap;
use kvorum_machine::InitialState;

use super::prefixes::PrefixState;
use super::progress::Progress;
use crate::cli::process::Failure;
use crate::config::MemberConfig;
use crate::storage::restore::{bootstrap, names};
use crate::storage::staging::Staging;

/// Maximum revision with which a new cluster may start: it leaves half of all revisions for new writes.
const REVISION_MAX: i64 = i64::MAX / 2;

/// The new member, and the changes that a restore makes to the state of its backup.
#[derive(Debug)]
pub(crate) struct RestoreSettings {
    /// Name, URLs and directories of the new member.
    pub(crate) member: Box<MemberConfig>,
    /// Skips the check of the backup's digest.
    pub(crate) skip_hash_check: bool,
    /// Amount by which the revision is raised.
    pub(crate) bump_revision: u64,
    /// Marks all history up to the raised revision as compacted.
    pub(crate) mark_compacted: bool,
    /// Only the keys with these prefixes are restored. Empty: all keys.
    pub(crate) prefixes: BTreeSet<String>,
}

/// A member that a restore has created.
pub(crate) struct Restored {
    pub(crate) bootstrap: Bootstrap,
    /// The revision with which it starts.
    pub(crate) revision: i64,
    /// Lines for operators: the state that was restored, its age, and its prefixes.
    pub(crate) state: String,
}

/// Writes a state into the empty directories of a new member. `marks` identify it, and `seconds` is its time if that is known.
pub(crate) fn restore(
    settings: &RestoreSettings,
    staging: Staging,
    state: &dyn InitialState,
    marks: &[u64],
    seconds: Option<u64>,
) -> Result<Restored, Failure> {
    let revision = bumped_revision(state.revision(), settings.bump_revision)?;
    let bootstrap = restored(settings, marks);
    let has_prefixes = !settings.prefixes.is_empty();
    let part = has_prefixes.then(|| PrefixState::of(state, &settings.prefixes)).transpose()?;
    staging.finish(part.as_ref().map_or(state, |part| part), bootstrap.clone())?;
    let time = seconds.map_or("an unknown time".to_owned(), time_and_age);
    let mut state = format!("  state      revision {}, of {time}\n", state.revision());
    if let Some(part) = part {
        let prefixes: Vec<_> = settings.prefixes.iter().map(|it| format!("{it:?}")).collect();
        state += &format!("  only       {}; leases {}\n", prefixes.join(", "), part.leases().len());
    }
    Ok(Restored { bootstrap, revision, state })
}

/// A time in the local zone, from seconds since the Unix epoch.
pub(crate) fn local_time(seconds: u64) -> String {
    times::format_unix(seconds, &TimeZone::system()).unwrap_or_default()
}

/// The present, in seconds since the Unix epoch.
pub(crate) fn unix_now() -> u64 {
    times::unix_seconds(Timestamp::now())
}

fn time_and_age(seconds: u64) -> String {
    match unix_now().checked_sub(seconds).map(Duration::from_secs) {
        Some(age) => format!("{}, {} ago", local_time(seconds), HumanDuration(age)),
        None => format!("{}, which is still to come here", local_time(seconds)),
    }
}

/// The revision after a bump, which must not exceed [`REVISION_MAX`].
fn bumped_revision(revision: i64, bump: u64) -> Result<i64, Failure> {
    revision.checked_add_unsigned(bump).filter(|raised| *raised <= REVISION_MAX).ok_or_else(|| {
        format!("--bump-revision {bump} raises revision {revision} beyond {REVISION_MAX}").into()
    })
}

/// Restores a state, as [`restore`] does. Returns lines that describe the member.
pub(crate) fn install(
    settings: &RestoreSettings,
    staging: Staging,
    state: &dyn InitialState,
    marks: &[u64],
    seconds: Option<u64>,
    progress: &Progress,
) -> Result<String, Failure> {
    progress.say(&format!("restoring into {}", settings.member.storage.data_dir.display()));
    let Restored { bootstrap, revision, state } =
        restore(settings, staging, state, marks, seconds)?;
    let Bootstrap { cluster, member, .. } = bootstrap;
    Ok(format!(
        "  member     {} {member}\n  cluster    {cluster} of {}\n  revision   {revision}\n{state}",
        settings.member.name,
        names(&bootstrap)
    ))
}

/// Like [`bootstrap`], with the settings of a restore.
pub(crate) fn restored(settings: &RestoreSettings, marks: &[u64]) -> Bootstrap {
    // Other prefixes make another cluster. 256 is no byte, so it separates them.
    let prefixes = settings.prefixes.iter().flat_map(|it| it.bytes().map(u64::from).chain([256]));
    let marks: Vec<u64> = marks.iter().copied().chain(prefixes).collect();
    Bootstrap {
        bump_revision: settings.bump_revision,
        mark_compacted: settings.mark_compacted,
        ..bootstrap(&settings.member, &marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bump_leaves_revisions_for_new_writes() {
        assert_eq!(bumped_revision(7, 0).unwrap(), 7);
        assert_eq!(bumped_revision(7, 1_000_000_000).unwrap(), 1_000_000_007);
        let refused = bumped_revision(7, u64::MAX).unwrap_err().to_string();
        assert!(
            refused.starts_with("--bump-revision 18446744073709551615 raises revision 7 beyond")
        );
        assert!(bumped_revision(7, i64::MAX.unsigned_abs() - 7).is_err());
    }
}
