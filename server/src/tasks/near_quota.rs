//! Gathers the facts for [`--compact-near-quota`](kvorum_policy::compaction::near_quota), compacts, and warns.

use bytes::Bytes;
use kvorum_consensus::{Clock, RepeatLimit};
use kvorum_mvcc::{Read, View};
use kvorum_peer::CoreMember;
use kvorum_policy::compaction::near_quota::{Action, Facts, Gain, NearQuota, POLL_INTERVAL, Step};
use kvorum_types::{NamedUsage, UsageCounter};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::auto_compaction::compact;
use super::usage;

/// The levels of folders that a warning looks at, and the number of folders and of keys that it names.
const NAMED_DEPTH: usize = 3;
const NAMED_COUNT: usize = 5;
const NAME_BYTES_MAX: usize = 128;

/// Watches the size of the data until the member stops, except while `is_suspended`.
pub(crate) async fn run(
    member: CoreMember,
    clock: Clock,
    quota_bytes: u64,
    is_suspended: fn(&CoreMember) -> bool,
) {
    let store = member.reader().store();
    let warnings = RepeatLimit::new(clock.clone());
    let mut policy = NearQuota::new(quota_bytes);
    // The sweep runs without its throttle while this holds a guard.
    let mut _hurry = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let facts = Facts {
            revision: store.revision(),
            // Read before the size, which is too large until the sweep has ended.
            is_swept: store.is_swept(store.compact_revision()),
            in_use_bytes: member.reader().in_use_bytes(),
            may_compact: member.status().is_leader && !is_suspended(&member),
        };
        let step = policy.poll(facts, clock.now());
        _hurry = (step == Step::HurrySweep).then(|| store.unpause());
        let Step::Measure(question) = step else { continue };
        let view = store.view();
        let measure = move |bytes, revision_max: i64| {
            let gain = view.compaction_freeing(bytes, revision_max.min(view.revision()));
            Gain { revision: gain.revision, bytes: gain.bytes }
        };
        let Ok(action) = spawn_blocking(move || question.decide(measure)).await else { return };
        policy.finish(action, clock.now());
        // The warning names the history that the compaction drops.
        let before = store.view();
        if let Action::Compact(revision) = action
            && let Err(error) = compact(&member, revision).await
        {
            debug!(revision, %error, "cannot compact near the quota, retrying");
        }
        report(action, before, facts.in_use_bytes, quota_bytes, &warnings).await;
    }
}

/// Warns with the largest folders and keys of `view`.
async fn report(
    action: Action,
    view: View,
    in_use_bytes: u64,
    quota_bytes: u64,
    warnings: &RepeatLimit,
) {
    let passed = match action {
        Action::Compact(_) => warnings.pass("compacted"),
        Action::WarnOfLiveData => warnings.pass("live data"),
        Action::Wait => None,
    };
    let Some(suppressed) = passed else { return };
    let counter = UsageCounter::new(b"", NAMED_DEPTH, NAMED_COUNT, NAMED_COUNT);
    let summing = spawn_blocking(move || usage::summarize(&view, Bytes::new(), counter, |_| true));
    let Ok(summary) = summing.await else { return };
    let prefixes = names(&summary.folders);
    let keys = names(&summary.keys);
    if let Action::Compact(revision) = action {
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
