//! The phases of a live migration, which two alarms of the kind CORRUPT record.
//!
//! Such an alarm is replicated, survives restarts, and makes the state machine refuse the writes of clients.
//!
//! | [`FOLLOWING`] | [`PAUSED`] | writes | linearizable reads |
//! |---|---|---|---|
//! | yes | | go to the etcd | wait for the etcd's revision |
//! | yes | yes | wait | wait |
//! | | yes | wait | are answered here |
//! | | | are made here | are answered here |

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_consensus::ReadBarrierError;
use kvorum_machine::{Alarm, AlarmKind, MachineReader};
use kvorum_peer::CoreMember;
use kvorum_types::MemberId;
use tokio::time::sleep;

/// The alarm of a cluster that follows an etcd. Its member id is `kvorum` in ASCII.
pub(crate) const FOLLOWING: Alarm = corrupt(0x6b76_6f72_756d);

/// The alarm of a cluster whose data is changing hands: `kvwait` in ASCII.
pub(crate) const PAUSED: Alarm = corrupt(0x6b76_7761_6974);

/// Pause before the state is looked at again if the member takes no more waiters.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The phase of a cluster. The default is one that does not migrate.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Phase {
    pub(crate) is_following: bool,
    pub(crate) is_paused: bool,
}

impl Phase {
    pub(crate) fn of(alarms: &BTreeSet<Alarm>) -> Phase {
        Phase { is_following: alarms.contains(&FOLLOWING), is_paused: alarms.contains(&PAUSED) }
    }

    pub(crate) fn is_migrating(self) -> bool {
        self.is_following || self.is_paused
    }

    /// The alarms that stand in this phase.
    pub(crate) fn alarms(self) -> impl Iterator<Item = Alarm> {
        self.is_following.then_some(FOLLOWING).into_iter().chain(self.is_paused.then_some(PAUSED))
    }
}

/// True for an alarm that records a phase, and reports no fault.
pub(crate) fn is_migration_alarm(alarm: &Alarm) -> bool {
    [FOLLOWING, PAUSED].contains(alarm)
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

const fn corrupt(member: u64) -> Alarm {
    Alarm { member: MemberId(member), kind: AlarmKind::Corrupt }
}
