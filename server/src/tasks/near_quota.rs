//! `--compact-near-quota`: the leader compacts before the data reaches the quota.
//!
//! At the quota even the write is refused with which Kubernetes begins its own compaction, so a full store would stay full.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{Clock, RepeatLimit};
use kvorum_mvcc::{Read, View};
use kvorum_peer::CoreMember;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::CompactionRequest;
use kvorum_types::{NamedUsage, UsageCounter};
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::usage;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The time for which history stays in any case.
const RETENTION: Duration = Duration::from_secs(10);

/// The pause after a look that found nothing to compact, since that walks over all history.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Percent of the quota: the size at which a compaction is due, the size after it, and the least that it must free.
const DUE_PERCENT: u64 = 90;
const TARGET_PERCENT: u64 = 75;
const GAIN_PERCENT_MIN: u64 = 2;

/// The levels of folders that a warning looks at, and the number of folders and of keys that it names.
const NAMED_DEPTH: usize = 3;
const NAMED_COUNT: usize = 5;
const NAME_BYTES_MAX: usize = 128;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Plan {
    CompactTo(i64),
    /// The history that would help is not old enough yet.
    Wait,
    /// No compaction helps.
    LiveData,
}

/// Watches the size of the data until the member stops, except while `is_suspended`.
pub(crate) async fn run(
    member: CoreMember,
    clock: Clock,
    quota_bytes: u64,
    is_suspended: fn(&CoreMember) -> bool,
) {
    let (store, warnings) = (member.reader().store(), RepeatLimit::new(clock.clone()));
    // Every member notes the revisions, so that a new leader knows their age.
    let (mut recent, mut old_revision, mut looks_at) = (VecDeque::new(), 0, Duration::ZERO);
    let mut unpaused = None;
    loop {
        sleep(LOOK_INTERVAL).await;
        let (revision, now) = (store.revision(), clock.now());
        recent.push_back((now, revision));
        while let Some((_, revision)) = recent.pop_front_if(|(at, _)| *at + RETENTION <= now) {
            old_revision = revision;
        }
        let is_swept = store.is_swept(store.compact_revision());
        let in_use_bytes = member.reader().in_use_bytes();
        let is_near = in_use_bytes >= percent(quota_bytes, DUE_PERCENT);
        // The space of the last compaction counts as free only after its sweep.
        drop(std::mem::replace(&mut unpaused, (is_near && !is_swept).then(|| store.unpause())));
        if !is_near
            || !is_swept
            || now < looks_at
            || !member.status().is_leader
            || is_suspended(&member)
        {
            continue;
        }
        let view = store.view();
        let planning =
            spawn_blocking(move || plan(&view, (in_use_bytes, quota_bytes), old_revision));
        let Ok(plan) = planning.await else { return };
        let view = store.view();
        match plan {
            Plan::CompactTo(revision) => compact(&member, revision).await,
            Plan::Wait | Plan::LiveData => looks_at = clock.now() + RETRY_INTERVAL,
        }
        report(plan, view, (in_use_bytes, quota_bytes), &warnings).await;
    }
}

fn plan(view: &View, (in_use_bytes, quota_bytes): (u64, u64), old_revision: i64) -> Plan {
    let wanted_bytes = in_use_bytes - percent(quota_bytes, TARGET_PERCENT);
    let possible = view.compaction_freeing(wanted_bytes, view.revision());
    if in_use_bytes.saturating_sub(possible.bytes)
        >= percent(quota_bytes, DUE_PERCENT - GAIN_PERCENT_MIN)
    {
        return Plan::LiveData;
    }
    let allowed = view.compaction_freeing(wanted_bytes, old_revision);
    let is_worthwhile = allowed.bytes >= percent(quota_bytes, GAIN_PERCENT_MIN).max(1);
    if is_worthwhile { Plan::CompactTo(allowed.revision) } else { Plan::Wait }
}

async fn compact(member: &CoreMember, revision: i64) {
    let request = CompactionRequest { revision, physical: false }.encode_to_vec();
    if let Err(error) = member.propose(CommandKind::Compaction, request.into()).await {
        debug!(revision, %error, "cannot compact near the quota, retrying");
    }
}

/// Warns with the largest folders and keys of `view`.
async fn report(
    plan: Plan,
    view: View,
    (in_use_bytes, quota_bytes): (u64, u64),
    warnings: &RepeatLimit,
) {
    let passed = match plan {
        Plan::CompactTo(_) => warnings.pass("compacted"),
        Plan::LiveData => warnings.pass("live data"),
        Plan::Wait => None,
    };
    let Some(suppressed) = passed else { return };
    let counter = UsageCounter::new(b"", NAMED_DEPTH, NAMED_COUNT, NAMED_COUNT);
    let summing = spawn_blocking(move || usage::summarize(&view, Bytes::new(), counter, |_| true));
    let Ok(summary) = summing.await else { return };
    let (prefixes, keys) = (names(&summary.folders), names(&summary.keys));
    if let Plan::CompactTo(revision) = plan {
        warn!(
            revision,
            in_use_bytes,
            quota_bytes,
            %prefixes,
            %keys,
            suppressed,
            "the data is near the quota, compacting its history: find the writer of these keys, or raise --quota-backend-bytes"
        );
    } else {
        warn!(
            in_use_bytes,
            quota_bytes,
            %prefixes,
            %keys,
            suppressed,
            "live data is near the quota, no compaction helps: delete keys, or raise --quota-backend-bytes"
        );
    }
}

fn names(largest: &[NamedUsage]) -> String {
    let describe = |NamedUsage { name, usage }: &NamedUsage| {
        let name = name[..name.len().min(NAME_BYTES_MAX)].escape_ascii();
        format!("\"{name}\" ({} bytes, {} of history)", usage.live_bytes, usage.history_bytes)
    };
    largest.iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn percent(bytes: u64, percent: u64) -> u64 {
    bytes / 100 * percent
}
