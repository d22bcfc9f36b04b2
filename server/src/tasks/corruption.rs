//! Detection of members whose data differs from the others'.
//!
//! Members with the same history have the same hash at a given revision, if they are compacted to the same revision.
//! The leader asks every member for its hash, periodically and after compactions. If more than half of all members have
//! the same hash, the members with another one are corrupt. Without such a majority nobody knows which member is
//! corrupt, and the CORRUPT alarm is raised for member 0, as in etcd. A member that does not answer, lags, or is
//! compacted to another revision is compared at the next check.
//!
//! The periodic check also catches members that are ahead of the leader after the leader has applied everything
//! committed, and a leader whose own hash changes when it is computed again. Both are etcd's checks. Differences from
//! etcd:
//!
//! | | etcd | here |
//! |---|---|---|
//! | periodic check | alarm for the first member unlike the leader | alarm for the members unlike the majority |
//! | hashed after a compaction | what was written since the one before, while compacting | all that is left |
//! | compactions checked | the last ten, until one was compared on all members | the last one |
//!
//! A difference in history that a compaction has removed, which nobody can read any more, is therefore not found here.
//! Each check hashes all data that is left, on every member; etcd's check costs little on top of the compaction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_machine::{Alarm, AlarmKind};
use kvorum_mvcc::Read;
use kvorum_peer::{CoreMember, PeerRx, PeerTransport, PeerTx, answer_hash, ask_hash};
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{AlarmRequest, AlarmType};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::peer::{HashReply, Report, ReportRequest};
use kvorum_types::MemberId;
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, error, info, warn};

use super::mended_read::read_mended;
use crate::config::CorruptionChecks;

/// Time that a member waits to reach the revision it is asked about.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(10);

/// Number of attempts before the alarm is raised for an unknown member.
const ATTEMPTS_MAX: usize = 5;

/// The member id of an alarm when it is unknown which member is corrupt.
const UNKNOWN_MEMBER: MemberId = MemberId(0);

/// Counters behind [`CorruptionFigures`].
#[derive(Debug, Default)]
pub(crate) struct ChecksDone {
    periodic: AtomicU64,
    compactions: AtomicU64,
}

/// Number of checks in which this member, as leader, compared all members and found the same data everywhere.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CorruptionFigures {
    /// Periodic checks.
    pub checks: u64,
    /// Checks after a compaction.
    pub compaction_checks: u64,
}

impl ChecksDone {
    pub(crate) fn stats(&self) -> CorruptionFigures {
        CorruptionFigures {
            checks: self.periodic.load(Ordering::Relaxed),
            compaction_checks: self.compactions.load(Ordering::Relaxed),
        }
    }
}

/// The hash of one member's data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct MemberHash {
    /// The member's newest revision.
    newest_revision: i64,
    compact_revision: i64,
    /// Hash at the requested revision.
    hash: u32,
}

/// The answers of the members for one revision.
type MemberHashes = BTreeMap<MemberId, MemberHash>;

/// Result of comparing all members.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    /// The revision at which the members were compared.
    pub(crate) revision: i64,
    /// Every member of the cluster, sorted by id.
    pub(crate) members: Vec<ComparedMember>,
    verdict: Verdict,
}

/// One member of a [`Comparison`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ComparedMember {
    pub(crate) id: MemberId,
    /// Hash and compact revision; `None` if the member did not answer.
    pub(crate) hash: Option<(u32, i64)>,
    /// True when the member is compacted to the same revision as the member that asked; otherwise hashes cannot be
    /// compared.
    pub(crate) is_comparable: bool,
    pub(crate) is_corrupt: bool,
}

/// Runs the periodic checks until the member stops. Only the leader compares.
pub(crate) async fn watch(
    member: CoreMember,
    transport: Arc<PeerTransport>,
    checks: CorruptionChecks,
    done: Arc<ChecksDone>,
) {
    let every = |interval: Option<Duration>| interval.map(|interval| Instant::now() + interval);
    let (mut all_at, mut compaction_at) =
        (every(checks.interval), every(checks.compaction_interval));
    let mut compared = 0;
    loop {
        let Some(next) = [all_at, compaction_at].into_iter().flatten().min() else { return };
        sleep_until(next).await;
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= Instant::now());
        let compacted = member.reader().store().compact_revision();
        let (is_all_due, is_compaction_due) = (is_due(all_at), is_due(compaction_at));
        if member.status().is_leader {
            if is_all_due
                && compare(&member, &transport)
                    .await
                    .is_some_and(|compared| compared.verdict == Verdict::Same)
            {
                done.periodic.fetch_add(1, Ordering::Relaxed);
            }
            // A member that was down, or that has not applied the compaction yet, is compared at the next check.
            if is_compaction_due
                && compacted > compared
                && check_compaction(&member, &transport, compacted).await == Some(Verdict::Same)
            {
                compared = compacted;
                done.compactions.fetch_add(1, Ordering::Relaxed);
            }
        }
        if is_all_due {
            all_at = every(checks.interval);
        }
        if is_compaction_due {
            compaction_at = every(checks.compaction_interval);
        }
    }
}

/// Outcome of a comparison.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    /// All members hold the same data.
    Same,
    /// No difference was found, but some members could not be compared.
    Incomplete,
    /// Some members hold different data.
    Different,
}

/// Compares all members at the newest revision, and raises alarms. `None` if this member cannot compute its own hash.
pub(crate) async fn compare(member: &CoreMember, transport: &PeerTransport) -> Option<Comparison> {
    let (revision, hashes) = collect_until_conclusive(member, transport, 0).await?;
    let own = member.status().id;
    // Everything that another member has applied is committed, so after the barrier it is applied here too.
    member.read_barrier().await.ok()?;
    let store = member.reader().store();
    let (newest, compacted) = (store.revision(), store.compact_revision());
    let first = hashes.get(&own)?;
    let again = match (newest, compacted) == (revision, first.compact_revision) {
        true => hash(member, 0).await,
        false => None,
    };
    let mut corrupt = find_corrupt(own, &hashes, member.reader().members().len());
    corrupt.extend(members_ahead(own, &hashes, newest, compacted));
    if let Some((revision_again, again)) = again
        && hash_changed((revision, first), (revision_again, &again))
    {
        corrupt.insert(own);
    }
    let members = member.reader().members();
    let compared = members.iter().map(|other| ComparedMember {
        id: other.id,
        hash: hashes.get(&other.id).map(|one| (one.hash, one.compact_revision)),
        is_comparable: is_comparable(&hashes, own, other.id),
        is_corrupt: corrupt.contains(&other.id),
    });
    let members = compared.collect();
    Some(Comparison { revision, members, verdict: raise_alarms(member, &hashes, corrupt).await })
}

/// Compares all members at a compacted revision, and raises alarms. `None` if this member cannot compute its own hash.
async fn check_compaction(
    member: &CoreMember,
    transport: &PeerTransport,
    compacted: i64,
) -> Option<Verdict> {
    let (_, hashes) = collect_until_conclusive(member, transport, compacted).await?;
    let corrupt = find_corrupt(member.status().id, &hashes, member.reader().members().len());
    Some(raise_alarms(member, &hashes, corrupt).await)
}

/// Raises a CORRUPT alarm for each corrupt member, and returns the verdict.
async fn raise_alarms(
    member: &CoreMember,
    hashes: &MemberHashes,
    corrupt: BTreeSet<MemberId>,
) -> Verdict {
    let (own, members) = (member.status().id, member.reader().members());
    if corrupt.is_empty() {
        let is_whole = members.iter().all(|other| is_comparable(hashes, own, other.id));
        return if is_whole { Verdict::Same } else { Verdict::Incomplete };
    }
    let standing = member.reader().alarms();
    for id in corrupt {
        let alarm = Alarm { member: id, kind: AlarmKind::Corrupt };
        if standing.contains(&alarm) {
            continue;
        }
        error!(
            member = %id,
            found = describe(hashes),
            "members hold different data, raising the CORRUPT alarm: writes are refused until the named member \
             (0: unknown) is replaced and the alarm is disarmed"
        );
        let request = AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: id.0,
            alarm: AlarmType::Corrupt.into(),
        };
        let proposed = member.propose(CommandKind::Alarm, request.encode_to_vec().into()).await;
        if let Err(error) = proposed {
            warn!(member = %id, %error, "cannot raise the CORRUPT alarm, retrying at the next check");
        }
    }
    Verdict::Different
}

/// The answers of all members, for the log.
fn describe(hashes: &MemberHashes) -> String {
    let describe = |(id, one): (&MemberId, &MemberHash)| {
        let MemberHash { newest_revision, compact_revision, hash } = one;
        format!(
            "{id} has hash {hash} (newest revision {newest_revision}, compacted {compact_revision})"
        )
    };
    hashes.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Compares this member's data with the others' before it serves clients. The error lists those that differ.
pub(crate) async fn check_at_start(
    member: &CoreMember,
    transport: &PeerTransport,
) -> Result<(), String> {
    let own = member.status().id;
    let Some((_, hashes)) = collect_hashes(member, transport, 0).await else { return Ok(()) };
    let others = hashes.iter().filter(|(id, one)| **id != own && differs(&hashes, own, one));
    let others: Vec<String> = others.map(|(id, _)| id.to_string()).collect();
    if others.is_empty() {
        info!(compared = hashes.len().saturating_sub(1), "initial corruption check passed");
        return Ok(());
    }
    Err(others.join(", "))
}

/// Asks all members, and asks again while some differ and missing answers could still tell which one is corrupt.
/// Otherwise one slow member would cause an alarm that names nobody.
async fn collect_until_conclusive(
    member: &CoreMember,
    transport: &PeerTransport,
    revision: i64,
) -> Option<(i64, MemberHashes)> {
    let (own, member_count) = (member.status().id, member.reader().members().len());
    let mut asked = collect_hashes(member, transport, revision).await?;
    for _ in 1..ATTEMPTS_MAX {
        if !is_inconclusive(own, &asked.1, member_count) {
            break;
        }
        asked = collect_hashes(member, transport, revision).await?;
    }
    Some(asked)
}

/// True when the missing answers could decide which member is corrupt.
fn is_inconclusive(own: MemberId, hashes: &MemberHashes, member_count: usize) -> bool {
    let compared = hashes.keys().filter(|id| is_comparable(hashes, own, **id)).count();
    compared < member_count && find_corrupt(own, hashes, member_count).contains(&UNKNOWN_MEMBER)
}

/// Asks every member for its hash at `revision` (0: the newest). Returns the revision and all answers; `None` if this
/// member has no hash itself.
async fn collect_hashes(
    member: &CoreMember,
    transport: &PeerTransport,
    revision: i64,
) -> Option<(i64, MemberHashes)> {
    let (revision, own) = hash(member, revision).await?;
    let id = member.status().id;
    let members = member.reader().members();
    let others = members.iter().filter(|other| other.id != id);
    let asked = others.map(async |other| (other.id, ask_hash(transport, other, revision).await));
    let mut hashes = MemberHashes::from([(id, own)]);
    for (other, answer) in join_all(asked).await {
        match answer {
            Ok(HashReply { found: true, hash, compact_revision, revision: newest_revision }) => {
                hashes.insert(other, MemberHash { newest_revision, compact_revision, hash });
            }
            Ok(_) => {
                debug!(member = %other, revision, "member has no hash at this revision, skipping it")
            }
            Err(error) => {
                debug!(member = %other, %error, "cannot ask member for its hash, skipping it")
            }
        }
    }
    Some((revision, hashes))
}

/// True when both members have answered and are compacted to the same revision.
fn is_comparable(hashes: &MemberHashes, from: MemberId, to: MemberId) -> bool {
    let compacted = |id| hashes.get(&id).map(|one| one.compact_revision);
    compacted(to).is_some_and(|to| compacted(from) == Some(to))
}

fn differs(hashes: &MemberHashes, from: MemberId, one: &MemberHash) -> bool {
    let own = hashes.get(&from);
    own.is_some_and(|own| own.compact_revision == one.compact_revision && own.hash != one.hash)
}

/// The members that are corrupt by their hashes; [`UNKNOWN_MEMBER`] if there is no majority. `member_count` counts all
/// members.
fn find_corrupt(own: MemberId, hashes: &MemberHashes, member_count: usize) -> BTreeSet<MemberId> {
    if !hashes.values().any(|one| differs(hashes, own, one)) {
        return BTreeSet::new();
    }
    let compacted = hashes.get(&own).map_or(0, |own| own.compact_revision);
    let comparable = || hashes.iter().filter(|(_, one)| one.compact_revision == compacted);
    let count = |hash: u32| comparable().filter(|(_, one)| one.hash == hash).count();
    let right = comparable().map(|(_, one)| one.hash).find(|hash| count(*hash) > member_count / 2);
    match right {
        Some(right) => {
            comparable().filter(|(_, one)| one.hash != right).map(|(id, _)| *id).collect()
        }
        None => BTreeSet::from([UNKNOWN_MEMBER]),
    }
}

/// Members that are ahead of what is committed: beyond the leader's newest revision or its compact revision.
fn members_ahead(
    own: MemberId,
    hashes: &MemberHashes,
    newest: i64,
    compacted: i64,
) -> Vec<MemberId> {
    let is_ahead =
        |one: &MemberHash| one.newest_revision > newest || one.compact_revision > compacted;
    let ahead = hashes.iter().filter(|(id, one)| **id != own && is_ahead(one));
    ahead.map(|(id, _)| *id).collect()
}

/// True when a second hash of the same revision and compact revision differs from the first.
fn hash_changed(first: (i64, &MemberHash), second: (i64, &MemberHash)) -> bool {
    let is_of_the_same =
        first.0 == second.0 && first.1.compact_revision == second.1.compact_revision;
    is_of_the_same && first.1.hash != second.1.hash
}

/// Hashes the data at `revision`, 0 for the newest, and returns the revision used. `None` if there is no such revision,
/// if a record is lost, or when the member stops.
async fn hash(member: &CoreMember, revision: i64) -> Option<(i64, MemberHash)> {
    let view = member.reader().store().view();
    let (newest_revision, running) = (view.revision(), member.clone());
    let hashing = move || view.hash_while(revision, || !running.is_stopped());
    let hashed = read_mended(member, hashing).await.ok()?.ok()??;
    let (compact_revision, hash) = (hashed.compact_revision, hashed.hash);
    Some((hashed.revision, MemberHash { newest_revision, compact_revision, hash }))
}

/// Answers another member's request for a hash, or for a `report`.
pub(crate) async fn answer(
    member: &CoreMember,
    from: MemberId,
    (tx, rx): (PeerTx, PeerRx),
    report: impl AsyncFnOnce(ReportRequest) -> Report,
) {
    let find = async |revision: i64| {
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        while member.reader().store().revision() < revision && Instant::now() < deadline {
            sleep(CATCH_UP_INTERVAL).await;
        }
        match hash(member, revision).await {
            Some((_, MemberHash { newest_revision, compact_revision, hash })) => {
                HashReply { found: true, hash, compact_revision, revision: newest_revision }
            }
            None => HashReply::default(),
        }
    };
    if let Err(error) = answer_hash(tx, rx, find, report).await {
        debug!(%from, %error, "cannot answer a hash request");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Server;

    fn finding(newest_revision: i64, compact_revision: i64, hash: u32) -> MemberHash {
        MemberHash { newest_revision, compact_revision, hash }
    }

    fn judged(hashes: &[(u64, i64, u32)], member_count: usize) -> Vec<u64> {
        let hashes = hashes
            .iter()
            .map(|(id, compacted, hash)| (MemberId(*id), finding(10, *compacted, *hash)));
        find_corrupt(MemberId(1), &hashes.collect(), member_count).iter().map(|id| id.0).collect()
    }

    #[test]
    fn missing_answers_can_decide_which_member_is_corrupt() {
        let is_inconclusive = |hashes: &[(u64, i64, u32)], member_count| {
            let hashes = hashes
                .iter()
                .map(|(id, compacted, hash)| (MemberId(*id), finding(10, *compacted, *hash)));
            is_inconclusive(MemberId(1), &hashes.collect(), member_count)
        };
        assert!(is_inconclusive(&[(1, 5, 7), (2, 5, 8)], 3), "the third has not answered");
        assert!(is_inconclusive(&[(1, 5, 7), (2, 5, 8), (3, 4, 7)], 3), "it has yet to compact");
        assert!(!is_inconclusive(&[(1, 5, 7), (2, 5, 7)], 3), "they hold the same");
        assert!(!is_inconclusive(&[(1, 5, 7), (2, 5, 8), (3, 5, 7)], 3), "it is the second");
        assert!(!is_inconclusive(&[(1, 5, 7), (2, 5, 8)], 2), "nobody is missing");
    }

    #[test]
    fn members_ahead_of_the_commit_are_corrupt() {
        let hashes = [(1, finding(10, 5, 7)), (2, finding(11, 5, 7)), (3, finding(10, 6, 8))];
        let hashes: MemberHashes = hashes.map(|(id, one)| (MemberId(id), one)).into();
        let ids = |newest, compacted| {
            let ahead = members_ahead(MemberId(1), &hashes, newest, compacted);
            ahead.iter().map(|id| id.0).collect::<Vec<_>>()
        };
        assert_eq!(ids(10, 5), [2, 3]);
        assert_eq!(ids(11, 5), [3], "the leader has applied it meanwhile");
        assert!(ids(11, 6).is_empty());
    }

    #[test]
    fn a_leader_whose_hash_changes_is_corrupt() {
        let first = finding(10, 5, 7);
        let is_other = |revision, second| hash_changed((10, &first), (revision, &second));
        assert!(is_other(10, finding(10, 5, 8)));
        assert!(!is_other(10, finding(10, 5, 7)));
        assert!(!is_other(11, finding(11, 5, 8)), "it is of something else");
        assert!(!is_other(10, finding(10, 6, 8)), "it is of something else");
    }

    /// A stopping member waits for the hashing thread, so that thread must notice that the hash is no longer wanted.
    #[tokio::test]
    async fn a_member_that_stops_does_not_hash_to_the_end() {
        let server = Server::builder().in_memory().start().await.unwrap();
        server.ready().await.unwrap();
        let member = server.member().clone();
        for number in 0..2_000 {
            let put = kvorum_proto::wire::PutRequest {
                key: format!("key{number}").into(),
                ..Default::default()
            };
            member.propose(CommandKind::Put, put.encode_to_vec().into()).await.unwrap();
        }
        assert!(hash(&member, 0).await.is_some());
        server.stop().await.unwrap();
        assert_eq!(hash(&member, 0).await, None);
    }

    #[test]
    fn the_majority_is_right() {
        assert!(judged(&[(1, 5, 7), (2, 5, 7), (3, 5, 7)], 3).is_empty());
        assert_eq!(judged(&[(1, 5, 7), (2, 5, 7), (3, 5, 8)], 3), [3]);
        assert_eq!(judged(&[(1, 5, 8), (2, 5, 7), (3, 5, 7)], 3), [1]);
        assert_eq!(judged(&[(1, 5, 7), (2, 5, 7), (3, 5, 8), (4, 5, 9), (5, 5, 7)], 5), [3, 4]);
    }

    #[test]
    fn without_a_majority_the_corrupt_member_is_unknown() {
        assert_eq!(judged(&[(1, 5, 7), (2, 5, 8)], 3), [0]);
        assert_eq!(judged(&[(1, 5, 7), (2, 5, 8)], 2), [0]);
        assert_eq!(judged(&[(1, 5, 7), (2, 5, 8), (3, 5, 9)], 3), [0]);
    }

    #[test]
    fn members_with_different_compactions_are_not_compared() {
        assert!(judged(&[(1, 5, 7), (2, 6, 8), (3, 5, 7)], 3).is_empty());
        assert!(judged(&[(1, 5, 7), (2, 6, 8), (3, 6, 8)], 3).is_empty());
        assert!(judged(&[(1, 5, 7), (2, 5, 7), (3, 6, 8)], 3).is_empty());
        assert!(judged(&[(1, -1, 7)], 1).is_empty());
    }
}
