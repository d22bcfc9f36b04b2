//! Raises the cluster version before a command that needs it is proposed: see `peers::versions`.

use kvorum_machine::CommandError;
use kvorum_machine::cluster_version::{self, CLUSTER_VERSION_MAX};
use kvorum_proto::entry::RaiseLevel;
use prost::Message;

use super::Writer;
use crate::environment::{Environment, ProposeError};

/// Maximum age, in election timeouts, of an announcement that counts for raising the cluster version. A member that
/// responds announces its cluster version four times in each election timeout.
const ANNOUNCEMENT_AGE_MAX: u32 = 3;

impl<E: Environment> Writer<E> {
    /// Raises the cluster version to `version` if it is lower. Must precede the proposal of a command that needs it.
    pub(crate) async fn raise_version(&self, version: u32) -> Result<(), ProposeError> {
        if version > self.raft.reader.cluster_version() {
            if version > CLUSTER_VERSION_MAX {
                return Err(CommandError::Malformed.into());
            }
            // Before the first entry is applied, no members are known, and none would object.
            let listed = async {
                while self.raft.reader.members().is_empty() {
                    E::sleep(self.raft.heartbeat_interval() / 4).await;
                }
            };
            let listed = E::timeout(self.raft.request_timeout(), Box::pin(listed)).await;
            listed.map_err(|_| ProposeError::Timeout)?;
            // Every member will have to apply the new commands, so each must have announced recently that it can.
            let members = self.raft.reader.members();
            let others = members.iter().filter(|member| !self.raft.is_me(member.id)).cloned();
            let age_max = self.raft.election_timeout() * ANNOUNCEMENT_AGE_MAX;
            let since = self.raft.now().saturating_sub(age_max);
            self.raft.peers.versions.check(&others.collect::<Vec<_>>(), version, since)?;
            tracing::info!(
                cluster_version = version,
                "raising the cluster version: older versions can no longer join it"
            );
            let first_version = cluster_version::first_version(version).to_owned();
            let request = RaiseLevel { level: version, first_version }.encode_to_vec();
            self.proposals.enqueue_raise(request.into()).await?;
        }
        // Also needed if another member has raised the version: the queue starts at 0 in every run.
        self.proposals.allow(version);
        Ok(())
    }
}
