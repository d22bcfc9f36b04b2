//! The phase of a live migration, as this member has applied it.

use std::time::Duration;

use kvorum_consensus::ReadBarrierError;
use kvorum_machine::{Alarm, AlarmKind, MachineReader};
use kvorum_peer::CoreMember;
use kvorum_policy::migration::{PAUSED_ALARM, Phase, REPLAYING_ALARM};
use kvorum_types::MemberId;
use tokio::time::sleep;

/// Pause before the state is looked at again if the member takes no more waiters.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The phase that the alarms record.
pub(crate) fn phase_of(state: &MachineReader) -> Phase {
    let alarms = state.alarms();
    Phase::of(|id| alarms.contains(&corrupt_alarm(id)))
}

/// True while the member must not compact by itself: a cluster that replays an etcd is compacted as that is.
pub(crate) fn is_suspended(member: &CoreMember) -> bool {
    phase_of(member.reader()).is_migrating()
}

/// True for an alarm that records a phase, and reports no fault.
pub(crate) fn is_migration_alarm(alarm: &Alarm) -> bool {
    [REPLAYING_ALARM, PAUSED_ALARM].map(corrupt_alarm).contains(alarm)
}

/// True if an alarm of this kind is raised that records no phase.
pub(crate) fn has_other_alarm(state: &MachineReader, kind: AlarmKind) -> bool {
    state.alarms().iter().any(|alarm| alarm.kind == kind && !is_migration_alarm(alarm))
}

/// Waits until the applied state meets a condition. Returns false if the member stops before.
pub(crate) async fn wait_until(
    member: &CoreMember,
    is_met: impl Fn(&MachineReader) -> bool,
) -> bool {
    loop {
        let next = member.reader().applied().map_or(0, |applied| applied.index + 1);
        if is_met(member.reader()) {
            return true;
        }
        match member.applied_up_to(next).await {
            Ok(()) => {}
            Err(ReadBarrierError::Stopped) => return false,
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

pub(crate) fn corrupt_alarm(member: u64) -> Alarm {
    Alarm { member: MemberId(member), kind: AlarmKind::Corrupt }
}
