//! Health checks for `/livez` and `/readyz`: named checks, run one after the other.
//!
//! A member that is not live should be restarted; one that is not ready should get no clients for now. So liveness
//! depends on this member alone, and readiness on the cluster too.

use std::fmt::Write;

use http::{Response, StatusCode};
use kvorum_machine::{Alarm, AlarmKind};
use kvorum_proto::errors::EtcdError;
use tracing::warn;

use super::query::Query;
use super::respond;
use crate::api::errors::CallError;
use crate::api::grpc::{Context, ReplyBody};
use crate::migration::relay::is_migration_alarm;

/// A health check.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Check {
    /// No CORRUPT alarm is raised.
    DataCorruption,
    /// A read of this member's own state succeeds.
    SerializableRead,
    /// A linearizable read succeeds, which needs a majority.
    LinearizableRead,
    /// This member is a voter, an observer or a spare.
    NonLearner,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }

    async fn run(self, context: &Context) -> Result<(), String> {
        match self {
            Check::DataCorruption => check_no_corruption(context),
            Check::SerializableRead => {
                read_check(context, true).await.map_err(|error| error.to_string())
            }
            Check::LinearizableRead => check_linearizable_read(context).await,
            Check::NonLearner => check_non_learner(context),
        }
    }
}

/// Fails while the alarm CORRUPT is active.
fn check_no_corruption(context: &Context) -> Result<(), String> {
    let corrupt = AlarmKind::Corrupt;
    if faults(context).iter().any(|alarm| alarm.kind == corrupt) {
        return Err(format!("alarm activated: {}", corrupt.name()));
    }
    Ok(())
}

/// Fails with the first known reason why this member should get no clients. Without one, it tries a linearizable read.
async fn check_linearizable_read(context: &Context) -> Result<(), String> {
    let no_leader = || CallError::from(EtcdError::NoLeader).to_string();

    // The member's own data is missing, or not ready to be served.
    if let Some(reason) = lost_directory(context) {
        return Err(reason);
    }
    if let Some(reason) = context.member.restore_wait() {
        return Err(reason);
    }

    // The member has no leader. Say so at once, because a probe times out long before the read does.
    if let Some(wait_reason) = wait_reason(context) {
        return Err(format!("{}; {wait_reason}", no_leader()));
    }
    if is_cut_off(context) {
        return Err(no_leader() + quorum_advice(context));
    }

    // Failing here halts a rolling update with a mistake in TLS, while the other members are still a quorum.
    if let Some(reason) = context.member.tls_wait() {
        return Err(reason);
    }
    if context.awaits_auth() {
        return Err("authentication is not enabled yet".to_owned());
    }
    read_check(context, false).await.map_err(|error| error.to_string() + quorum_advice(context))
}

/// Fails for a member that is meant to vote and does not yet. Observers and spares are not meant to.
fn check_non_learner(context: &Context) -> Result<(), String> {
    if context.is_observer() || context.member.is_spare() {
        return Ok(());
    }
    if context.is_learner() {
        return Err("not supported for learner".to_owned());
    }
    if !context.member.has_vote() {
        return Err("this member has no vote yet".to_owned());
    }
    Ok(())
}

/// The reason why a member whose directory is gone is not ready. It stays live, because a restart would drop its open files.
pub(super) fn lost_directory(context: &Context) -> Option<String> {
    let dir = context.resources.storage.as_ref()?.gone_dir()?;
    Some(format!("{} was deleted or moved", dir.display()))
}

/// The reason why a member without a leader waits.
fn wait_reason(context: &Context) -> Option<String> {
    context.member.wait_reason().filter(|_| context.leader().is_none())
}

/// True if a member with autopilot or a witness, or an observer, has had no leader for an election timeout.
fn is_cut_off(context: &Context) -> bool {
    let config = &context.config;
    (config.role.autopilot.is_some() || context.member.has_witness() || context.is_observer())
        && context.member.leaderless_time() >= Some(config.raft.election_timeout)
}

/// The next step if the autopilot cannot help, as a continuation of an error's text.
fn quorum_advice(context: &Context) -> &'static str {
    let member = &context.member;
    // The other side of a partition may accept writes, so forcing a new cluster could cause split brain.
    if member.has_witness() {
        return "";
    }
    let mut answering = member.reachable();
    answering.push(member.status().id);
    let lacks_quorum = member.voters().iter().any(|voters| {
        answering.iter().filter(|id| voters.contains(id)).count() <= voters.len() / 2
    });
    match lacks_quorum && member.has_vote() && context.config.role.autopilot.is_some() {
        true => {
            "; no quorum answers, so the autopilot does nothing: start the other members or repair the network. If a \
             majority has lost its data, start the member with the newest data once with --force-new-cluster"
        }
        false => "",
    }
}

const LIVE: &[Check] = &[Check::SerializableRead];
const READY: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

/// The checks that a path selects: a whole list, or a single check.
pub(super) fn find(path: &str) -> Option<&'static [Check]> {
    let (list, one) = match path.strip_prefix('/')?.split_once('/') {
        Some((list, one)) => (list, Some(one)),
        None => (path.strip_prefix('/')?, None),
    };
    let checks = match list {
        "livez" => LIVE,
        "readyz" => READY,
        _ => return None,
    };
    match one {
        None => Some(checks),
        Some(one) => checks.chunks(1).find(|chunk| chunk.iter().any(|check| check.name() == one)),
    }
}

/// The first name in a path that [`find`] knows: `livez` or `readyz`.
pub(super) fn kind(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}

/// Runs the checks that [`find`] returned for a path.
pub(super) async fn answer(
    context: &Context,
    path: &str,
    checks: &[Check],
    query: &Query<'_>,
) -> Response<ReplyBody> {
    // A check requested by its own path always runs, whatever the query excludes.
    let is_list = checks.len() > 1 || path == "/livez";
    let mut report = String::new();
    let mut has_failed = false;
    for check in checks {
        let kind = kind(path);
        let name = check.name();
        if is_list && query.excludes(name) {
            continue;
        }
        let outcome = check.run(context).await;
        context.telemetry.metrics.events.count_check(kind, name, outcome.is_ok());
        // Writing to a string cannot fail.
        let _ = match outcome {
            Ok(()) => writeln!(report, "[+]{name} ok"),
            Err(reason) => {
                has_failed = true;
                writeln!(report, "[-]{name} failed: {reason}")
            }
        };
    }
    if has_failed {
        if let Some(suppressed) = context.telemetry.warnings.pass(&format!("{path}: {report}")) {
            warn!(
                path,
                report,
                suppressed,
                "health check failed, answered 503: the report names the failed check and its cause"
            );
        }
        return respond::error(StatusCode::SERVICE_UNAVAILABLE, report);
    }
    let mut body = if query.has("verbose") { report } else { String::new() };
    body.push_str("ok\n");
    respond::text(body)
}

/// The alarms that report a fault. Those of a migration do not, on a member that passes requests on.
pub(super) fn faults(context: &Context) -> Vec<Alarm> {
    let is_fault = |alarm: &&Alarm| !(is_migration_alarm(alarm) && context.has_upstream());
    context.reader().alarms().iter().filter(is_fault).copied().collect()
}

/// Reads one key, after a read barrier unless `is_serializable`.
pub(super) async fn read_check(context: &Context, is_serializable: bool) -> Result<(), CallError> {
    if !is_serializable {
        context.admit_read(false).await?;
    }
    context.member.check_read().map_err(|error| context.read_error(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_a_list_or_one_of_it() {
        let names = |path: &str| {
            let checks = find(path)?;
            Some(checks.iter().map(|check| check.name()).collect::<Vec<_>>())
        };
        assert_eq!(names("/livez"), Some(vec!["serializable_read"]));
        assert_eq!(names("/livez/serializable_read"), Some(vec!["serializable_read"]));
        let all = ["data_corruption", "serializable_read", "linearizable_read", "non_learner"];
        assert_eq!(names("/readyz"), Some(all.to_vec()));
        for name in all {
            assert_eq!(names(&format!("/readyz/{name}")), Some(vec![name]));
        }
        for path in ["/livez/linearizable_read", "/livez/", "/readyz/x", "/", "", "/metrics"] {
            assert_eq!(names(path), None, "{path}");
        }
    }
}
