//! The start of a member with autopilot, from examining its data to the ids under which it runs.

use std::io;

use kvorum_policy::membership::newcomer::{Unusable, Verdict};
use kvorum_policy::membership::scale_down::may_bootstrap;
use kvorum_proto::peer::{self, Joined, Newcomer};
use kvorum_types::{ClusterId, MemberId};

use super::holders::Holders;
use super::search::{Conclusion, Search, new_id};
use super::small_files::SmallFiles;
use super::verdict::{self, clear_unusable};
use super::{Arrival, JoinPeers};
use crate::environment::{Autopilot, Decision, InitialMember, Runtime, StartError, disk_error};
use crate::member::directory::set_aside::OldData;
use crate::member::directory::{Identity, wal_location};
use crate::membership::autopilot::known_urls::KnownUrls;
use crate::membership::autopilot::orchestrator::ask_repeatedly;
use crate::membership::removal;

/// The number of election timeouts after which a failed restore, or a bootstrap that was held back, is tried again.
const RETRY_ELECTIONS: u32 = 10;

/// The number of election timeouts for which an older copy looks for a leader. Then it is judged anew: the other disks may
/// have been put back too.
const OLDER_COPY_ELECTIONS: u32 = 20;

/// Decides the identity of a member with autopilot. For a newcomer that takes until its peers agree.
pub async fn identify_by_autopilot<R: Runtime>(
    arrival: &Arrival<'_>,
    peers: &impl JoinPeers,
) -> Result<Identity, StartError> {
    let Arrival { disk, member_dir, wal_dir, .. } = *arrival;
    let own = SmallFiles::of(arrival);
    let old_data = OldData { disk, member_dir, wal_dir };
    wal_location::check(disk, member_dir, wal_dir)?;
    old_data.finish_interrupted().map_err(disk_error)?;
    own.discard_unfinished_restore().map_err(disk_error)?;
    let (unusable, id) = match verdict::examine(arrival)? {
        Verdict::Usable(cluster, member) => {
            tracing::info!(%cluster, %member, "starting a member that has a log");
            // The file is of no use now, and does no harm if it stays.
            drop(own.save_holders(&Holders::default()));
            return Ok(stored(cluster, member));
        }
        Verdict::Empty => (None, own.id(new_id::<R>()).map_err(disk_error)?),
        Verdict::Unusable(unusable) => (Some(unusable), new_id::<R>()),
    };
    if let Some(unusable) = &unusable {
        tracing::warn!(
            reason = unusable.reason,
            "autopilot: this member's data cannot be used: asking to join under a new id, no action needed"
        );
    }
    let Autopilot { name, peer_urls, .. } = arrival.autopilot.clone();
    let former = unusable.as_ref().map(|it| it.former);
    let newcomer = Newcomer { member_id: id.0, name, peer_urls, former, ..Newcomer::default() };
    let finding = Box::pin(find_cluster::<R>(arrival, peers, newcomer, unusable.as_ref()));
    let found = match unusable.as_ref().filter(|it| it.is_older_copy) {
        None => finding.await?,
        Some(Unusable { former, .. }) => {
            // The next start asks the peers again, whatever ends this one.
            clear_unusable(disk, member_dir).map_err(disk_error)?;
            match R::timeout(OLDER_COPY_ELECTIONS * arrival.election_timeout, finding).await {
                Ok(found) => found?,
                Err(_) => {
                    tracing::info!(
                        "autopilot: no leader has listed this member: asking the peers about its data again"
                    );
                    return Ok(stored(ClusterId(former.cluster_id), MemberId(former.member_id)));
                }
            }
        }
    };
    let (joined, holders) = match found {
        Cluster::Restored(identity) => return Ok(identity),
        Cluster::Joined(joined, holders) => (joined, holders),
    };
    // The old data is moved only now that a cluster lists the new id: until then it may be the last copy.
    if let Some(unusable) = unusable {
        set_aside(&old_data, &unusable, &joined).map_err(disk_error)?;
        peers.count(Decision::SetAside);
    }
    own.save_id(MemberId(joined.member_id)).map_err(disk_error)?;
    own.save_holders(&holders).map_err(disk_error)?;
    KnownUrls::inherit(disk, member_dir, joined.known_urls.clone()).map_err(disk_error)?;
    let identity = identity_of(joined);
    let Identity { cluster, member, initialise: is_bootstrap, .. } = identity;
    if is_bootstrap {
        tracing::info!(%cluster, %member, "autopilot: bootstrapping a new cluster: all initial members are empty");
    } else {
        tracing::info!(%cluster, %member, "autopilot: joining the cluster: it has listed this member");
    }
    peers.count(if is_bootstrap { Decision::Bootstrap } else { Decision::Join });
    Ok(identity)
}

fn set_aside(old_data: &OldData<'_>, unusable: &Unusable, joined: &Joined) -> io::Result<()> {
    let is_forced =
        joined.was_removed_by_force || removal::has_yielded(old_data.disk, old_data.member_dir)?;
    let kept = match is_forced && unusable.has_data {
        true => old_data.preserve(MemberId(joined.member_id))?,
        false => old_data.discard(unusable.has_data)?,
    };
    tracing::info!(?kept, "autopilot: set the old data aside: this member has a new id");
    Ok(())
}

/// The identity of a member that starts on its log.
fn stored(cluster: ClusterId, member: MemberId) -> Identity {
    Identity { cluster, member, initial_members: Vec::new(), initialise: false }
}

/// The cluster of a newcomer.
enum Cluster {
    /// The newcomer has restored it from a backup.
    Restored(Identity),
    /// It lists the newcomer, or is bootstrapped with it.
    Joined(Joined, Holders),
}

async fn find_cluster<R: Runtime>(
    arrival: &Arrival<'_>,
    peers: &impl JoinPeers,
    newcomer: Newcomer,
    unusable: Option<&Unusable>,
) -> Result<Cluster, StartError> {
    let reason = unusable.map(|it| &*it.reason);
    loop {
        let holders = SmallFiles::of(arrival).holders().map_err(disk_error)?;
        let search = Search::new::<R>(arrival, newcomer.clone(), reason, holders);
        match search.run::<R>(peers).await.map_err(disk_error)? {
            Conclusion::AllEmpty { .. } if has_unlisted_pods::<R>(arrival, peers).await => {
                R::sleep(RETRY_ELECTIONS * arrival.election_timeout).await;
            }
            Conclusion::AllEmpty { joined, needs_backup } if arrival.autopilot.restores => {
                let identity = identity_of(joined);
                if let Some(restored) = restore::<R>(arrival, peers, identity, needs_backup).await?
                {
                    return Ok(Cluster::Restored(restored));
                }
            }
            Conclusion::AllEmpty { joined, .. } => {
                return Ok(Cluster::Joined(joined, Holders::default()));
            }
            Conclusion::Listed { joined, url } => {
                let holders = holders_after_join(&joined, &url);
                return Ok(Cluster::Joined(joined, holders));
            }
        }
    }
}

/// True, with a warning, if the orchestrator runs more members than the operator lists. False if it cannot be asked, since a pod may
/// have no way to it.
async fn has_unlisted_pods<R: Runtime>(arrival: &Arrival<'_>, peers: &impl JoinPeers) -> bool {
    let Some(orchestrator) = peers.orchestrator() else { return false };
    let Some(scale) = ask_repeatedly::<R>(orchestrator).await else { return false };
    let listed = arrival.autopilot.listed.len();
    if may_bootstrap(&scale, listed) {
        return false;
    }
    let replicas = scale.ordinals.len();
    tracing::warn!(
        replicas,
        listed,
        "autopilot: not bootstrapping: the StatefulSet has pods that --initial-cluster does not list, and they may have the data; \
         list them, and restart this pod"
    );
    peers.show_wait(&format!(
        "--initial-cluster lists {listed} of {replicas} pods, and the others may have the data"
    ));
    true
}

/// Records the member at `url`, which has listed the newcomer, as having data. A newcomer that restarts before its first
/// entry is empty again, and still must not bootstrap.
fn holders_after_join(joined: &Joined, url: &str) -> Holders {
    let mut holders = Holders::default();
    let others = || joined.members.iter().filter(|node| node.id != joined.member_id);
    let replier = others().find(|node| node.peer_urls.iter().any(|it| it == url));
    if let Some(node) = replier.or(others().next()).filter(|_| !joined.is_bootstrap) {
        holders.note(MemberId(node.id), Some(url));
    }
    holders
}

/// Restores a new cluster. None after a failure and a pause: the peers are asked again then.
async fn restore<R: Runtime>(
    arrival: &Arrival<'_>,
    peers: &impl JoinPeers,
    identity: Identity,
    needs_backup: bool,
) -> Result<Option<Identity>, StartError> {
    let own = SmallFiles::of(arrival);
    // The marker comes first, so that the next start discards a restore that a crash has interrupted.
    own.save_id(identity.member).and_then(|()| own.begin_restore()).map_err(disk_error)?;
    // A start without autopilot may have left an unused log, under other ids.
    kvorum_wal::discard_unused(arrival.disk, arrival.wal_dir)?;
    if let Err(error) = peers.restore(&identity, needs_backup).await {
        own.discard_unfinished_restore().map_err(disk_error)?;
        tracing::error!(
            error,
            "autopilot: all initial members are empty, and no backup can be restored: retrying; see the error"
        );
        peers.show_wait(&format!("no backup can be restored: {error}"));
        R::sleep(RETRY_ELECTIONS * arrival.election_timeout).await;
        return Ok(None);
    }
    own.end_restore().map_err(disk_error)?;
    peers.count(Decision::Bootstrap);
    Ok(Some(Identity { initial_members: Vec::new(), initialise: false, ..identity }))
}

fn identity_of(joined: Joined) -> Identity {
    let cluster = ClusterId(joined.cluster_id);
    let member = MemberId(joined.member_id);
    let initial = |it: peer::Node| InitialMember {
        id: MemberId(it.id),
        name: it.name,
        peer_urls: it.peer_urls,
    };
    let initial_members = joined.members.into_iter().map(initial).collect();
    Identity { cluster, member, initial_members, initialise: joined.is_bootstrap }
}
