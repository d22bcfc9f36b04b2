//! The etcd that a member knows: its checks before requests go there, and the polls of every member.

use std::sync::Arc;
use std::time::Duration;

use kvorum_peer::CoreMember;
use kvorum_policy::migration::{Phase, is_fence_for};
use kvorum_proto::api::etcdserverpb::ResponseHeader;
use kvorum_proto::api::mvccpb::KeyValue;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tracing::{debug, info};

use super::back::Guard;
use super::error::{MigrateError, Result};
use super::progress::ProgressTracker;
use super::remote::Remote;
use super::target::read_page;
use crate::migration::relay::{EVERY_KEY, Upstream, UpstreamSlot, phase_of, revision_request};

/// Interval at which the etcd is asked for its revision and its users.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of polls between two messages in the log.
const POLLS_PER_REPORT: u64 = 10;

/// An etcd that the cluster replays, or is about to.
pub(super) struct Source {
    pub(super) remote: Remote,
    /// The id of the etcd cluster. None on a member that has joined, until it connects.
    cluster: Option<u64>,
    /// True if it was named by `kvorum migrate back`, and so may be guarded.
    pub(super) is_way_back: bool,
    /// Set once requests may go there.
    poller: Option<JoinHandle<()>>,
}

impl Source {
    pub(super) fn new(remote: Remote, cluster: Option<u64>, is_way_back: bool) -> Source {
        Source { remote, cluster, is_way_back, poller: None }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.poller.is_some()
    }

    /// Returns the etcd's guard, and the etcd as a user who may write there.
    pub(super) async fn log_in(&self) -> Result<(Guard, Remote)> {
        match self.is_way_back {
            true => Guard::find(&self.remote).await,
            false => Ok((Guard::Open, self.remote.clone())),
        }
    }

    /// True if a poll has found another cluster, or one that has gone back in time. It must then be checked again.
    pub(super) fn needs_confirmation(&self) -> bool {
        self.poller.as_ref().is_some_and(JoinHandle::is_finished)
    }

    /// Checks the cluster id of `etcd`, which is this source as some user, and returns it.
    pub(super) async fn check_id(&self, etcd: &Remote) -> Result<u64> {
        let found = etcd.cluster().await?;
        match self.cluster.filter(|followed| *followed != found) {
            Some(followed) => {
                Err(MigrateError::OtherCluster { endpoints: etcd.endpoints(), found, followed })
            }
            None => Ok(found),
        }
    }

    /// Checks that the etcd is the cluster whose data the member has. Returns its id.
    pub(super) async fn check(&self, member: &CoreMember) -> Result<u64> {
        let (guard, etcd) = self.log_in().await?;
        let endpoints = etcd.endpoints();
        let found = self.check_id(&etcd).await?;
        let own = member.status().cluster;
        if etcd.corrupt_alarms().await?.into_iter().any(|alarm| !is_fence_for(own.0, alarm)) {
            return Err(MigrateError::ForeignAlarm(endpoints));
        }
        // A member that has joined knows only by the data whether its leader replays the same etcd.
        let own_revision = member.reader().store().revision();
        let revision = own_revision.min(etcd.revision(true).await?);
        let phase = phase_of(member.reader());
        // The leader undoes an unfinished hand-over to an etcd that is behind.
        let is_unfinished = self.is_way_back && (phase.is_paused || guard == Guard::Closed);
        let is_behind = revision < own_revision && phase.is_replaying && !is_unfinished;
        let ours = read_page(member, revision, EVERY_KEY).await?;
        let differs = etcd.sample(revision).await?.zip(ours).is_some_and(|((_, theirs), ours)| {
            let head = |kv: &KeyValue| (kv.key.clone(), kv.create_revision, kv.mod_revision);
            let is_shorter = ours.is_last && ours.keys.len() < theirs.len();
            is_shorter
                || ours.keys.is_empty() != theirs.is_empty()
                || theirs.iter().zip(&ours.keys).any(|(theirs, ours)| head(theirs) != head(ours))
        });
        if is_behind || differs {
            Err(MigrateError::OtherData { endpoints, revision })
        } else {
            Ok(found)
        }
    }

    /// Begins to poll the etcd, and returns it for requests.
    pub(super) fn connect(
        &mut self,
        cluster: u64,
        member: &CoreMember,
        progress: &Arc<ProgressTracker>,
    ) -> UpstreamSlot {
        let upstream = Arc::new(Upstream::new(&self.remote.client, cluster));
        self.cluster = Some(cluster);
        self.poller = Some(tokio::spawn(poll(upstream.clone(), member.clone(), progress.clone())));
        UpstreamSlot::Ready(upstream)
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.poller.iter().for_each(JoinHandle::abort);
    }
}

/// Reads the etcd's revision and its users, while the cluster replays it. Ends if the etcd has been replaced.
async fn poll(upstream: Arc<Upstream>, member: CoreMember, progress: Arc<ProgressTracker>) {
    let first = member.reader().store().revision();
    for count in 0_u64.. {
        if phase_of(member.reader()) == Phase::REPLAYING {
            drop(upstream.refresh_auth_state().await);
            let found = upstream.client.range(revision_request(true)).await;
            let revision = member.reader().store().revision();
            let header = found.map(|found| found.header.unwrap_or_default());
            // That read may be stale, so a linearizable one has to confirm a suspicion.
            let is_other =
                |it: &ResponseHeader| it.cluster_id != upstream.cluster || it.revision < revision;
            if header.as_ref().is_ok_and(is_other)
                && let Ok(confirmed) = upstream.client.range(revision_request(false)).await
                && confirmed.header.as_ref().is_some_and(is_other)
                && phase_of(member.reader()) == Phase::REPLAYING
            {
                return;
            }
            match header.map(|header| header.revision) {
                // Until a change has arrived, the etcd may have compacted those that are missing.
                Ok(newest) if newest > revision && revision == first => {}
                Ok(newest) => progress.record(newest, revision),
                Err(error) => {
                    debug!(%error, "cannot ask the etcd for its revision");
                    progress.record_outage();
                }
            }
            if count.is_multiple_of(POLLS_PER_REPORT) {
                info!("{}", progress.current());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
