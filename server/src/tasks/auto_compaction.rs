//! Gathers the facts for [auto-compaction](kvorum_policy::compaction::periodic), and proposes its compactions.

use std::sync::Arc;

use kvorum_consensus::{Clock, ProposeError, RepeatLimit};
use kvorum_machine::CommandError;
use kvorum_peer::CoreMember;
use kvorum_policy::compaction::periodic::{Facts, Retention, Schedule};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::CompactionRequest;
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::revision_times::RevisionTimes;
use crate::config::AutoCompaction;

/// Runs auto-compaction until the member stops, except while `is_suspended`.
///
/// If the clock has jumped since the last poll, the writes since that poll may be from before or after the jump:
///
/// - With the machine's clock they count as new, because they may have arrived after a suspended machine has resumed.
/// - With `has_custom_clock` they count as old, because a test writes keys, moves its clock forward, and expects a compaction.
pub(crate) async fn run(
    member: CoreMember,
    revision_times: Arc<RevisionTimes>,
    clock: Clock,
    has_custom_clock: bool,
    policy: AutoCompaction,
    is_suspended: fn(&CoreMember) -> bool,
) {
    let retention = match policy {
        AutoCompaction::Off => return,
        AutoCompaction::Periodic(age) => Retention::Age(age),
        AutoCompaction::Revisions(count) => Retention::Revisions(count),
    };
    let mut schedule = Schedule::new(retention, clock.now());
    let mut polled_at = clock.now();
    let mut polled_instant = Instant::now();
    let warnings = RepeatLimit::new(clock.clone());
    loop {
        sleep(schedule.poll_interval()).await;
        // The revision and its time are read together, before anything that may take long.
        let revision = member.reader().store().revision();
        let now = clock.now();
        let now_without_jump = now.min(polled_at + polled_instant.elapsed());
        let revision_time = if has_custom_clock { now_without_jump } else { now };
        polled_at = now;
        polled_instant = Instant::now();
        if schedule.needs_revision_times(now) {
            let revision_times = revision_times.clone();
            let expired = spawn_blocking(move || revision_times.expired_revisions()).await;
            schedule.record_revision_times(expired.ok().flatten(), now);
        }
        let may_compact = member.status().is_leader && !is_suspended(&member);
        let facts = Facts { revision, revision_time, may_compact };
        let Some(revision) = schedule.decide(facts, now) else {
            continue;
        };
        match compact(&member, revision).await {
            Ok(()) => {
                info!(revision, "auto-compaction done");
                schedule.record_compaction(revision);
            }
            // Somebody else has compacted to this revision or further.
            Err(ProposeError::Command(CommandError::Compacted)) => {
                schedule.record_compaction(revision)
            }
            Err(ProposeError::Stopped) => return,
            Err(error) => {
                if let Some(suppressed) = warnings.pass(&error.to_string()) {
                    warn!(
                        member = %member.status().id,
                        %error,
                        revision,
                        suppressed,
                        "auto-compaction failed, retrying at the next interval"
                    );
                }
            }
        }
    }
}

pub(super) async fn compact(member: &CoreMember, revision: i64) -> Result<(), ProposeError> {
    let request = CompactionRequest { revision, physical: false }.encode_to_vec();
    member.propose(CommandKind::Compaction, request.into()).await.map(drop)
}
