//! The Downgrade call: the version that a cluster is to be downgraded to. It is checked, stored and
//! [reported](crate::config::version::reported) as in etcd, so that tools work; kvorum's own formats do not depend on it.

use bytes::Bytes;
use kvorum_machine::Reply;
use kvorum_proto::api::etcdserverpb::downgrade_request::DowngradeAction;
use kvorum_proto::api::etcdserverpb::{DowngradeRequest, DowngradeResponse};
use kvorum_proto::entry::{CommandKind, Downgrade};
use kvorum_proto::errors::EtcdError;
use prost::Message;
use tracing::warn;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::frame;
use crate::config::version::{VERSIONS, reported};

/// Validates, sets or cancels a downgrade.
pub(crate) async fn downgrade(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: DowngradeRequest = call.accept()?;
    let context = call.context;
    let action = DowngradeAction::try_from(request.action);
    let action = action.map_err(|_| CallError::UnknownMethod)?;
    let change = match action {
        DowngradeAction::Validate => {
            check(&call, &request.version).await?;
            None
        }
        DowngradeAction::Enable => {
            let target = check(&call, &request.version).await?;
            Some(Downgrade { enabled: true, target_version: target.with_patch() })
        }
        // Without a downgrade there is nothing to cancel, and nothing is written.
        DowngradeAction::Cancel => {
            context.read_barrier().await?;
            call.permit.confirm(context)?;
            context.reader().downgrade().is_some().then(Downgrade::default)
        }
    };
    // The response has the version before the change. etcd has left the patch out here since 3.6.
    let version = reported(context.reader().downgrade().is_some()).cluster_minor().to_owned();
    if let Some(change) = change {
        let change = change.encode_to_vec().into();
        match context.propose(&call.permit, None, CommandKind::Downgrade, change).await?.reply {
            Reply::Downgrade => {}
            _ => return Err(CallError::Internal),
        }
    }
    if action == DowngradeAction::Enable {
        warn!(
            "a downgrade changes only the reported versions, and no etcd can start on this data; move to an etcd with \
             `kvorum migrate back` or a backup"
        );
    }
    let header = context.current_header();
    frame(&DowngradeResponse { header, version })
}

/// Checks a target version: it must be one minor version below the cluster's, and no other downgrade may be in
/// progress. The checks run in etcd's order: an invalid version is refused even without a leader. The state machine
/// checks again when the request is applied.
async fn check(call: &Call<'_>, version: &str) -> Result<MinorVersion, CallError> {
    let target = MinorVersion::parse(version);
    let target = target.ok_or(EtcdError::WrongDowngradeVersionFormat)?;
    let cluster = MinorVersion::parse(VERSIONS.cluster);
    let cluster = cluster.ok_or(EtcdError::ClusterVersionUnavailable)?;
    call.context.read_barrier().await?;
    call.permit.confirm(call.context)?;
    if cluster.minor.checked_sub(1) != Some(target.minor) || cluster.major != target.major {
        return Err(EtcdError::InvalidDowngradeTargetVersion.into());
    }
    if call.context.reader().downgrade().is_some() {
        return Err(EtcdError::DowngradeInProcess.into());
    }
    Ok(target)
}

/// A version without its patch number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct MinorVersion {
    major: u64,
    minor: u64,
}

impl MinorVersion {
    /// Reads `3.6.0` and, as etcd does, `3.6`.
    fn parse(text: &str) -> Option<MinorVersion> {
        let mut parts = text.split('.');
        let mut number = || {
            let part = parts.next()?;
            part.bytes().all(|byte| byte.is_ascii_digit()).then(|| part.parse::<u64>().ok())?
        };
        let major = number()?;
        let minor = number()?;
        // A patch may have a pre-release suffix, whose value does not matter.
        let patch = parts.next().unwrap_or("0");
        let patch = patch.split(['-', '+']).next()?;
        let is_number = !patch.is_empty() && patch.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then_some(MinorVersion { major, minor })
    }

    fn with_patch(self) -> String {
        format!("{}.{}.0", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_downgrade_reports_the_only_valid_target() {
        let [present, lowered] =
            [false, true].map(|on| MinorVersion::parse(reported(on).cluster).unwrap());
        assert_eq!(lowered, MinorVersion { minor: present.minor - 1, ..present });
    }

    #[test]
    fn versions_are_read_as_etcd_reads_them() {
        let read = |text| MinorVersion::parse(text).map(|version| (version.major, version.minor));
        assert_eq!(read("3.6.0"), Some((3, 6)));
        assert_eq!(read("3.6"), Some((3, 6)));
        assert_eq!(read("3.6.4-rc.1"), Some((3, 6)));
        for bad in ["", "3", "3.", ".6", "3.x.0", "v3.6.0", "3.6.", "3.6.x", "+3.6", "3.-6"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
