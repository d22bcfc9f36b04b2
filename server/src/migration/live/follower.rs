//! The leader's work while its cluster follows the etcd: it replays revisions, leases and compactions.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use kvorum_proto::entry::Command;
use kvorum_types::LeaseId;
use tokio::time::sleep;

use super::changes::Revision;
use super::commands::{grant, replay, replay_deletions, revoke};
use super::compare::Replica;
use super::error::Result;
use super::fence;
use super::leases::{self, Grant};
use super::progress::ProgressTracker;
use super::remote::Remote;
use super::target::Target;

/// Interval at which the etcd is asked for what a watch does not show.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of polls between two looks at its leases and alarms.
const POLLS_PER_LEASES: u64 = 20;

/// Limits of one entry. A single revision may be larger.
const ENTRY_BYTES_MAX: usize = 1024 * 1024;
const ENTRY_REVISIONS_MAX: usize = 1024;

/// The leader of a cluster that follows an etcd.
pub(super) struct Follower<'a> {
    pub(super) source: &'a Remote,
    pub(super) target: &'a Target,
    pub(super) progress: &'a ProgressTracker,
    pub(super) data_dir: &'a Path,
}

/// The changes in the etcd that a watch does not show.
#[derive(Default)]
pub(super) struct Polled {
    compact_revision: i64,
    granted: Vec<Grant>,
    ended: Vec<i64>,
    alarm_members: Vec<u64>,
}

impl Follower<'_> {
    /// Applies revisions, after the grants of the leases that they name.
    pub(super) async fn replay(&self, revisions: &[Revision]) -> Result<()> {
        let leases = self.target.reader().leases();
        let is_known = |id| leases.get(LeaseId(id)).is_some();
        let grants = leases::named(self.source, revisions, is_known).await?;
        let mut commands: Vec<Command> = grants.iter().map(grant).collect();
        let (mut bytes, mut count, mut last) = (0, 0, self.target.revision());
        for revision in revisions {
            let is_large = revision.is_large_deletion();
            if (is_large || bytes >= ENTRY_BYTES_MAX || count >= ENTRY_REVISIONS_MAX) && count > 0 {
                self.target.apply(std::mem::take(&mut commands), last).await?;
                (bytes, count) = (0, 0);
            }
            let command = match is_large {
                // All earlier revisions are applied.
                true => replay_deletions(revision, &self.target.reader().store().view()),
                false => replay(revision),
            };
            (bytes, count, last) = (bytes + command.request.len(), count + 1, revision.main);
            commands.push(command);
        }
        self.target.apply(commands, last).await
    }

    /// Makes the leases of this cluster those of the etcd. True if they already were.
    pub(super) async fn sync_leases(&self) -> Result<bool> {
        let (granted, ended) = leases::differences(self.source, self.lease_ids()).await?;
        self.apply_leases(&granted, ended).await
    }

    /// Waits for the next poll, and makes it. `count` polls came before.
    pub(super) async fn poll(&self, count: u64) -> Result<Polled> {
        sleep(POLL_INTERVAL).await;
        let mut polled =
            Polled { compact_revision: self.compacted_at().await?, ..Polled::default() };
        if count.is_multiple_of(POLLS_PER_LEASES) {
            (polled.granted, polled.ended) =
                leases::differences(self.source, self.lease_ids()).await?;
            // The request for the fence of a take-over that has failed may arrive late.
            polled.alarm_members = self.source.corrupt_alarms().await?;
        }
        Ok(polled)
    }

    pub(super) async fn apply_polled(&self, polled: Polled) -> Result<()> {
        self.target.compact(polled.compact_revision).await?;
        self.apply_leases(&polled.granted, polled.ended).await?;
        fence::lift(self.source, self.target, polled.alarm_members).await
    }

    fn lease_ids(&self) -> BTreeSet<i64> {
        self.target.reader().leases().iter().map(|(id, _)| id.0).collect()
    }

    /// Grants and ends leases. True if there was nothing to do.
    async fn apply_leases(&self, granted: &[Grant], ended: Vec<i64>) -> Result<bool> {
        let known = self.target.reader().leases();
        // The etcd has deleted the keys of a lease that has ended, in a revision that may not be applied yet.
        let ended = ended.into_iter().filter(|id| known.keys(LeaseId(*id)).next().is_none());
        let commands: Vec<Command> = granted.iter().map(grant).chain(ended.map(revoke)).collect();
        let was_equal = commands.is_empty();
        if !was_equal {
            self.target.apply(commands, self.target.revision()).await?;
            self.target.check_alarms()?;
        }
        Ok(was_equal)
    }

    /// The revision at which the etcd was compacted last: the oldest one that it can still read. 0 if there is no news.
    async fn compacted_at(&self) -> Result<i64> {
        let mut oldest = self.target.reader().store().compact_revision().max(1);
        let mut newest = self.target.revision();
        if self.source.has_history_at(oldest).await? || !self.source.has_history_at(newest).await? {
            return Ok(0);
        }
        while oldest + 1 < newest {
            let middle = oldest + (newest - oldest) / 2;
            match self.source.has_history_at(middle).await? {
                true => newest = middle,
                false => oldest = middle,
            }
        }
        Ok(newest)
    }
}
