//! The alarms with which the way back stops the writes of the kvorum.

use crate::api::relay::{FOLLOWING, PAUSED};
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::remote::Remote;

/// The member id in the alarm of a kvorum whose data was saved for an etcd: `kvback` in ASCII. A kvorum that is fenced for
/// a running etcd has the id of that cluster there.
pub(super) const SAVED: u64 = 0x6b76_6261_636b;

/// True if the first of the `expected` alarms stands in the kvorum. Fails if one stands that is not among them.
pub(super) async fn has_alarm(source: &Remote, expected: &[u64]) -> Result<bool> {
    let alarm_members = source.corrupt_alarms().await?;
    match alarm_members.iter().find(|alarm| !expected.contains(alarm)) {
        Some(&alarm) => {
            Err(BackError::NoWrites { endpoints: source.endpoints(), reason: alarm_reason(alarm) }
                .into())
        }
        None => Ok(alarm_members.contains(&expected[0])),
    }
}

/// Ends the alarm that a failed step has raised. Returns that step's error, with the result.
pub(super) async fn roll_back(source: &Remote, alarm: u64, error: MigrateError) -> MigrateError {
    match source.end_alarm(alarm).await {
        Ok(()) => BackError::RolledBack(Box::new(error)).into(),
        Err(_) => BackError::StillPaused(Box::new(error)).into(),
    }
}

fn alarm_reason(alarm: u64) -> String {
    match alarm {
        SAVED => "its data was saved by `migrate back --to FILE`. If no etcd serves that, run `kvorumctl alarm disarm`"
            .to_owned(),
        _ if alarm == FOLLOWING.member.0 => "it follows an etcd".to_owned(),
        _ if alarm == PAUSED.member.0 => "a migration has paused it".to_owned(),
        _ => format!(
            "another etcd has taken over from it, or its members hold different data (alarm CORRUPT of {alarm:x}, see \
             kvorumctl alarm list)"
        ),
    }
}
