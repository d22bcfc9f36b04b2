//! Publishes this member's attributes to the cluster, through the log: its name, its client URLs, and its role as an observer.

use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{ProposeError, RepeatLimit};
use kvorum_machine as machine;
use kvorum_machine::CommandError;
use kvorum_peer::{CoreMember, clock};
use kvorum_proto::entry::{CommandKind, MemberAttributes, MemberObserve};
use kvorum_types::MemberId;
use prost::Message;
use tokio::time::sleep;
use tracing::{info, warn};

/// Pause between a failed attempt and the next one.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes the name and the client URLs, retrying until it succeeds. Returns `true` once the member is ready: it
/// follows a leader, has applied every write acknowledged before, and the other members know its name and URLs. Returns
/// `false` when the member stops first.
pub(crate) async fn publish(
    member: CoreMember,
    is_foreign: impl Fn() -> bool,
    name: String,
    client_urls: Vec<String>,
) -> bool {
    let id = member.status().id;
    let is_mine = |known: &machine::Member| {
        known.id == id && known.name == name && known.client_urls == client_urls
    };
    let attributes = MemberAttributes {
        member_id: id.0,
        name: name.clone(),
        client_urls: client_urls.clone(),
        history_mark: rand::random_range(1..=u64::MAX),
    };
    let request = Bytes::from(attributes.encode_to_vec());
    let warnings = clock::repeat_limit();
    // An automatic restore begins with this member alone, so the releases of the others are not known.
    let knows_initial_members = !member.is_restoring();
    let finish = async || !knows_initial_members || raise_new_cluster(&member).await;
    // A proposal that has timed out may still be applied.
    let mut has_proposed = false;
    loop {
        // After a restart the cluster already knows these attributes; only a read barrier is missing.
        if member.reader().members().iter().any(is_mine) {
            match member.read_barrier().await {
                Ok(()) if has_proposed => return finish().await,
                Ok(()) => return true,
                Err(kvorum_consensus::ReadBarrierError::Stopped) => return false,
                Err(_) => {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
            }
        }
        has_proposed = true;
        match member.propose(CommandKind::MemberAttributes, request.clone()).await {
            Ok(_) => {
                info!(name, ?client_urls, "published the member's name and client URLs");
                return finish().await;
            }
            Err(ProposeError::Stopped) => return false,
            Err(error) => warn_unpublished(&warnings, id, &error, is_foreign()),
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Gives a new cluster its cluster version. Returns `false` when the member stops first.
async fn raise_new_cluster(member: &CoreMember) -> bool {
    loop {
        match member.raise_new_cluster().await {
            Ok(()) => return true,
            Err(ProposeError::Stopped) => return false,
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Turns this member from a learner into an observer. Retries until it is one, cannot become one, or stops.
pub(crate) async fn declare_observer(member: &CoreMember) {
    let id = member.status().id;
    let warnings = clock::repeat_limit();
    while !member.is_stopped() {
        // The list is current after this.
        if member.read_barrier().await.is_ok() {
            let members = member.reader().members();
            let own = members.iter().find(|known| known.id == id);
            let declared = match own {
                Some(own) if own.is_observer => return,
                // The log would refuse a voter, at each of its starts.
                Some(own) if !own.is_learner => Err(CommandError::MemberNotLearner.into()),
                _ => {
                    let request = MemberObserve { member_id: id.0 }.encode_to_vec().into();
                    member.propose(CommandKind::MemberObserve, request).await
                }
            };
            match declared {
                Ok(_) => return info!("this member is an observer now"),
                Err(ProposeError::Command(CommandError::MemberNotLearner)) => {
                    return warn!(
                        member = %id,
                        "--observer is ignored: this member is a voter; remove it from the cluster, and let it join again"
                    );
                }
                Err(error) => {
                    if let Some(suppressed) = warnings.pass(&error.to_string()) {
                        warn!(member = %id, %error, suppressed, "cannot become an observer yet, retrying; see the error");
                    }
                }
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Logs why this member is not ready. A member that was added to a running cluster, but started as one of a new
/// cluster, is refused by its peers as long as it runs.
fn warn_unpublished(
    warnings: &RepeatLimit,
    member: MemberId,
    error: &ProposeError,
    is_foreign: bool,
) {
    let cause = if is_foreign { "another cluster" } else { "not published" };
    let Some(suppressed) = warnings.pass(cause) else { return };
    if is_foreign {
        warn!(
            %member,
            suppressed,
            "the peers belong to another cluster than this member. If it was added to theirs: start it again with \
             --initial-cluster-state existing. If all are new: start it again with their \
             --initial-cluster and --initial-cluster-token. If they were converted from etcd's data with other writes, and serve \
             that data: move this member's data aside, and start it with --initial-cluster-state existing"
        );
    } else {
        warn!(
            %member,
            %error,
            suppressed,
            "cannot publish this member's name and client URLs, retrying; check that the cluster has quorum, or wait until this member has caught up"
        );
    }
}
