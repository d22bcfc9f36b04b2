//! Raises the cluster version: in a new cluster, and before a command that needs it is proposed. See `peers::versions`.

use kvorum_machine::cluster_version::{self, CLUSTER_VERSION_MAX, PEER_VERSION_MIN};
use kvorum_machine::{CommandError, Member};
use kvorum_proto::entry::RaiseClusterVersion;
use prost::Message;

use super::Writer;
use crate::environment::{Environment, ProposeError};
use crate::raft::RaftMember;

/// Maximum age, in election timeouts, of an announcement that counts for raising the cluster version. A member that
/// responds announces its cluster version four times in each election timeout.
const ANNOUNCEMENT_AGE_MAX: u32 = 3;

/// True if a member that has just opened its data is an initial member of a cluster that has never served: one that is
/// being bootstrapped, or was restored or converted.
pub(crate) fn is_in_new_cluster<E: Environment>(raft: &RaftMember<E>) -> bool {
    let members = raft.reader.members();
    if members.is_empty() {
        return raft.settings.initialise;
    }
    members.iter().any(|member| raft.is_me(member.id)) && !members.iter().any(has_started)
}

/// A member publishes its client URLs at its first start.
fn has_started(member: &Member) -> bool {
    !member.client_urls.is_empty()
}

impl<E: Environment> Writer<E> {
    /// Raises a new cluster to the highest version that its members support, if this member is the last to start.
    pub(crate) async fn raise_new_cluster(&self) -> Result<(), ProposeError> {
        if !self.is_in_new_cluster || !self.raft.reader.members().iter().all(has_started) {
            return Ok(());
        }
        // The first announcement of a member may come a little later than its client URLs.
        let deadline = self.raft.now() + self.raft.election_timeout();
        loop {
            match self.raise_version(CLUSTER_VERSION_MAX).await {
                Err(ProposeError::MemberUnresponsive { .. }) if self.raft.now() < deadline => {
                    E::sleep(self.raft.heartbeat_interval() / 4).await;
                }
                Err(
                    ProposeError::MemberUnresponsive { .. } | ProposeError::MemberTooOld { .. },
                ) => {
                    return self.raise_version(PEER_VERSION_MIN).await;
                }
                raised => return raised,
            }
        }
    }

    /// Raises the cluster version to `version` if it is lower. Must precede the proposal of a command that needs it.
    pub(crate) async fn raise_version(&self, version: u32) -> Result<(), ProposeError> {
        if version > self.raft.reader.cluster_version() {
            if version > CLUSTER_VERSION_MAX {
                return Err(CommandError::Malformed.into());
            }
            if version > PEER_VERSION_MIN {
                self.check_announcements(version).await?;
            }
            tracing::info!(
                cluster_version = version,
                "raising the cluster version: older versions can no longer join it"
            );
            let first_version = cluster_version::first_version(version).to_owned();
            let request =
                RaiseClusterVersion { cluster_version: version, first_version }.encode_to_vec();
            self.proposals.enqueue_raise(request.into()).await?;
        }
        // Also needed if another member has raised the version: the queue starts at 0 in every run.
        self.proposals.allow(version);
        Ok(())
    }

    /// Checks that every other member has announced `version` recently, because each will have to apply its commands.
    async fn check_announcements(&self, version: u32) -> Result<(), ProposeError> {
        // Before the first entry is applied, no members are known, and none would object.
        let listed = async {
            while self.raft.reader.members().is_empty() {
                E::sleep(self.raft.heartbeat_interval() / 4).await;
            }
        };
        let listed = E::timeout(self.raft.request_timeout(), Box::pin(listed)).await;
        listed.map_err(|_| ProposeError::Timeout)?;
        let members = self.raft.reader.members();
        let others = members.iter().filter(|member| !self.raft.is_me(member.id)).cloned();
        let age_max = self.raft.election_timeout() * ANNOUNCEMENT_AGE_MAX;
        let since = self.raft.now().saturating_sub(age_max);
        self.raft.peers.versions.check(&others.collect::<Vec<_>>(), version, since)
    }
}
