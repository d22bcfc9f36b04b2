//! Commands about the cluster itself: its members, alarms, cluster version and downgrades. They change only the metadata.

use bytes::Bytes;
use kvorum_proto::entry::{
    CommandKind, Downgrade, MemberAdd, MemberAttributes, MemberObserve, MemberPromote,
    MemberRemove, MemberUpdate, RaiseClusterVersion,
};
use kvorum_types::MemberId;
use prost::Message;

use crate::command_error::CommandError;
use crate::outcome::Reply;
use crate::state::State;

/// Applies a command about the cluster.
pub(crate) fn apply(
    state: &mut State,
    kind: CommandKind,
    request: Bytes,
) -> Result<Reply, CommandError> {
    match kind {
        CommandKind::Alarm => apply_alarm(state, request),
        CommandKind::Downgrade => apply_downgrade(state, request),
        CommandKind::RaiseClusterVersion => raise_cluster_version(state, request),
        _ => apply_to_members(state, kind, request),
    }
}

fn apply_to_members(
    state: &mut State,
    kind: CommandKind,
    request: Bytes,
) -> Result<Reply, CommandError> {
    let members = &mut state.members;
    match kind {
        CommandKind::MemberAttributes => {
            let attributes = MemberAttributes::decode(request)?;
            let is_first = members.is_unannounced();
            let mark = attributes.history_mark;
            members.set_attributes(attributes)?;
            if is_first && state.history == 0 {
                state.history = mark;
            }
        }
        CommandKind::MemberAdd => members.add(MemberAdd::decode(request)?)?,
        CommandKind::MemberRemove => {
            let remove = MemberRemove::decode(request)?;
            let id = MemberId(remove.member_id);
            members.remove(remove)?;
            // A removed member can no longer clear its own NOSPACE alarm.
            state.alarms.end_no_space_of(id);
        }
        CommandKind::MemberUpdate => members.update(MemberUpdate::decode(request)?)?,
        CommandKind::MemberPromote => members.promote(MemberPromote::decode(request)?)?,
        CommandKind::MemberObserve => members.observe(MemberObserve::decode(request)?)?,
        other => panic!("{other:?} does not concern the cluster"),
    }
    state.touch();
    Ok(match kind {
        CommandKind::MemberAttributes => Reply::MemberAttributes,
        _ => Reply::MembersChanged,
    })
}

fn apply_alarm(state: &mut State, request: Bytes) -> Result<Reply, CommandError> {
    let alarms = state.alarms.execute(request, &state.members)?;
    state.touch();
    Ok(Reply::Alarm(alarms))
}

fn apply_downgrade(state: &mut State, request: Bytes) -> Result<Reply, CommandError> {
    let Downgrade { enabled, target_version } = Downgrade::decode(request)?;
    // The downgrade state may have changed since the request was proposed.
    match (enabled, &state.downgrade) {
        (true, Some(_)) => return Err(CommandError::DowngradeInProcess),
        (false, None) => return Err(CommandError::NoDowngrade),
        (true, None) | (false, Some(_)) => {}
    }
    state.downgrade = enabled.then(|| target_version.into());
    state.touch();
    Ok(Reply::Downgrade)
}

fn raise_cluster_version(state: &mut State, request: Bytes) -> Result<Reply, CommandError> {
    let RaiseClusterVersion { cluster_version, first_version } =
        RaiseClusterVersion::decode(request)?;
    if cluster_version > state.cluster_version {
        state.cluster_version = cluster_version;
        state.first_version = first_version.into();
        state.touch();
    }
    Ok(Reply::ClusterVersionRaised)
}
