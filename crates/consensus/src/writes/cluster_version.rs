//! Raises the cluster's level before a command that needs it is proposed: see [`crate::peers::versions`].

use std::sync::Arc;

use bytes::Bytes;
use kvorum_machine::level::{self, LEVEL};
use kvorum_machine::{CommandError, Reply};
use kvorum_proto::entry::{CommandKind, RaiseLevel};
use prost::Message;

use super::WriteContext;
use super::milestones::MilestoneRecorder;
use super::proposals::{Answer, Sender};
use crate::environment::{Environment, ProposeError};

/// Maximum age, in election timeouts, of an announcement that counts for raising the cluster's level. A member that
/// responds announces its level four times in each election timeout.
const ANNOUNCEMENT_AGE_MAX: u32 = 3;

/// Proposes a command, and first raises the cluster's level if the command needs it.
pub(crate) async fn propose<E: Environment>(
    shared: &WriteContext<E>,
    sender: Sender,
    kind: CommandKind,
    request: Bytes,
    milestones: Option<Arc<MilestoneRecorder>>,
) -> Answer {
    if kind == CommandKind::RaiseLevel {
        let wanted = RaiseLevel::decode(request).map_err(|_| CommandError::Malformed)?;
        raise(shared, wanted.level).await?;
        return Ok(Reply::LevelRaised.into());
    }
    let level = level::of_command(kind);
    if level > 0 {
        raise(shared, level).await?;
    }
    shared.proposals.propose(sender, kind, request, milestones).await
}

/// Raises the cluster's level to `level` if it is lower. Must be called before a command of that level is proposed.
pub(crate) async fn raise<E: Environment>(
    shared: &WriteContext<E>,
    level: u32,
) -> Result<(), ProposeError> {
    if level > shared.reader.level() {
        if level > LEVEL {
            return Err(CommandError::Malformed.into());
        }
        // Before the first entry is applied, no members are known, and none would object.
        let listed = async {
            while shared.reader.members().is_empty() {
                E::sleep(shared.settings.heartbeat_interval / 4).await;
            }
        };
        let listed = E::timeout(shared.settings.request_timeout(), Box::pin(listed)).await;
        listed.map_err(|_| ProposeError::Timeout)?;
        let members = shared.reader.members();
        let others = members.iter().filter(|member| !shared.is_me(member.id)).cloned();
        let age_max = shared.settings.election_timeout * ANNOUNCEMENT_AGE_MAX;
        let since = shared.leadership.now().saturating_sub(age_max);
        shared.peers.levels.check(&others.collect::<Vec<_>>(), level, since)?;
        tracing::info!(
            cluster_version = level,
            "raising the cluster version: older versions can no longer join it"
        );
        let first_version = level::first_version(level).to_owned();
        let request = RaiseLevel { level, first_version }.encode_to_vec();
        shared.proposals.propose_raise(request.into()).await?;
    }
    shared.proposals.allow(level);
    Ok(())
}
