//! etcd's corruption checks: collects the hashes of all members, and raises the alarms that [`kvorum_policy::hashes`] decides.
//!
//! The leader checks periodically and after compactions. A member that does not answer, lags, or is compacted to another
//! revision is compared at the next check. The periodic check raises the alarm for the members that differ from the majority,
//! while etcd raises it for the first member that differs from the leader.
//!
//! The check after a compaction compares the hashes that the compaction has computed on each member, and reads no data unless those
//! differ without a majority. The other checks read all data on every member.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_consensus::RepairError;
use kvorum_machine::{Alarm, AlarmKind, Member};
use kvorum_mvcc::{HashResult, Read, ReadError};
use kvorum_peer::{CoreMember, PeerRx, PeerTransport, PeerTx, answer_hash, ask_hash, ask_report};
use kvorum_policy::hashes::{Answer, Committed, Round, SELF_CHECK_INTERVAL, UNKNOWN_MEMBER};
use kvorum_proto::admin::{CompareResponse, MemberData};
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{AlarmRequest, AlarmType};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::peer::{CompactionHash, HashReply, Report, ReportRequest};
use kvorum_types::MemberId;
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info, warn};

use crate::config::CorruptionChecks;

/// Time that a member waits to reach the revision it is asked about.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(10);
/// In a request for a hash, this revision stands for the newest one.
const NEWEST: i64 = 0;

/// The hashes that a round compares.
#[derive(Clone, Copy)]
enum Hashes {
    /// Each member reads all its data, up to the newest revision of the member that asks.
    OfAllData,
    /// Each member has stored the hash of the compaction at this revision, unless it has restarted since.
    OfCompaction(i64),
}

/// Counters behind [`CorruptionStats`].
#[derive(Debug, Default)]
pub(crate) struct ChecksDone {
    periodic: AtomicU64,
    compactions: AtomicU64,
}

/// Number of checks in which this member, as leader, compared all members and found the same data everywhere.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CorruptionStats {
    /// Periodic checks.
    pub checks: u64,
    /// Checks after a compaction.
    pub compaction_checks: u64,
}

impl ChecksDone {
    pub(crate) fn stats(&self) -> CorruptionStats {
        CorruptionStats {
            checks: self.periodic.load(Ordering::Relaxed),
            compaction_checks: self.compactions.load(Ordering::Relaxed),
        }
    }
}

/// Runs the periodic checks until the member stops. Only the leader compares.
pub(crate) async fn watch(
    member: CoreMember,
    transport: Arc<PeerTransport>,
    checks: CorruptionChecks,
    done: Arc<ChecksDone>,
) {
    let periodically = async {
        while let Some(interval) = checks.interval {
            sleep(interval).await;
            if member.status().is_leader
                && let Some((round, corrupt)) = check_newest(&member, &transport).await
                && corrupt.is_empty()
                && round.is_complete()
            {
                done.periodic.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    let after_compactions = async {
        let mut compared_revision = 0;
        while let Some(interval) = checks.compaction_interval {
            sleep(interval).await;
            if member.status().is_leader
                && let Some(revision) =
                    check_compactions(&member, &transport, compared_revision).await
            {
                compared_revision = revision;
                done.compactions.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    tokio::join!(periodically, after_compactions);
}

/// Compares all members for a client, and raises alarms. `None` if this member cannot compute its own hash.
pub(crate) async fn compare(
    member: &CoreMember,
    transport: &PeerTransport,
) -> Option<CompareResponse> {
    let (round, corrupt) = check_newest(member, transport).await?;
    let members = round.answers.iter().map(|answer| MemberData {
        member_id: answer.id.0,
        is_missing: round.comparable_hash(answer).is_none(),
        is_corrupt: corrupt.contains(&answer.id),
        hash: answer.reply.unwrap_or_default().hash,
        compact_revision: answer.reply.unwrap_or_default().compact_revision,
    });
    Some(CompareResponse { revision: round.own.revision, members: members.collect() })
}

/// Compares all members at the newest revision, and raises alarms. Returns the hashes and the corrupt members.
async fn check_newest(
    member: &CoreMember,
    transport: &PeerTransport,
) -> Option<(Round, BTreeSet<MemberId>)> {
    let round = conclusive_round(member, transport, Hashes::OfAllData).await?;
    member.read_barrier().await.ok()?;
    let revision = member.reader().store().revision();
    let compact_revision = member.reader().store().compact_revision();
    // A second hash is worth its cost only if it is of the same data.
    let is_unchanged =
        revision == round.own.revision && compact_revision == round.own.compact_revision;
    let second_hash = if is_unchanged { hash(member, NEWEST).await } else { None };
    let corrupt = round.corrupt(Some(Committed { revision, compact_revision, second_hash }));
    raise_alarms(member, &round, &corrupt).await;
    Some((round, corrupt))
}

/// Compares all members at the compactions after a revision, and raises alarms. Returns the newest compaction at which all members
/// hold the same data. With frequent compactions, a slow member may never have the hash of the very last one.
async fn check_compactions(
    member: &CoreMember,
    transport: &PeerTransport,
    after_revision: i64,
) -> Option<i64> {
    let stored = member.reader().store().compaction_hashes();
    let revisions = stored.into_iter().rev().map(|stored| stored.revision);
    let revisions: Vec<i64> = revisions.filter(|revision| *revision > after_revision).collect();
    for revision in revisions {
        let round = conclusive_round(member, transport, Hashes::OfCompaction(revision)).await?;
        let corrupt = round.corrupt(None);
        if corrupt.contains(&UNKNOWN_MEMBER) && alarm_by_all_data(member, transport).await? {
            return None;
        }
        if !corrupt.is_empty() {
            raise_alarms(member, &round, &corrupt).await;
            return None;
        }
        if round.is_complete() {
            return Some(revision);
        }
    }
    None
}

/// Compares all data in order to name the corrupt member: a voter that has restarted lacks the hash of a compaction, but it can
/// still read its data and complete a majority. Returns whether there is an alarm now. There is none if only the compacted history
/// differed.
async fn alarm_by_all_data(member: &CoreMember, transport: &PeerTransport) -> Option<bool> {
    // The check is repeated at each interval, and must not read all data each time.
    if member.reader().alarms().iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
        return Some(true);
    }
    let (_, corrupt) = check_newest(member, transport).await?;
    Some(!corrupt.is_empty())
}

async fn raise_alarms(member: &CoreMember, round: &Round, corrupt: &BTreeSet<MemberId>) {
    let standing = member.reader().alarms();
    for &id in corrupt {
        let alarm = Alarm { member: id, kind: AlarmKind::Corrupt };
        if standing.contains(&alarm) {
            continue;
        }
        error!(
            member = %id,
            found = describe(round),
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
}

/// The answers of all members, for the log.
fn describe(round: &Round) -> String {
    let describe = |Answer { id, reply, .. }: &Answer| {
        let HashReply { revision, compact_revision, hash, .. } = (*reply)?;
        Some(format!("{id} has hash {hash} (revision {revision}, compacted {compact_revision})"))
    };
    round.answers.iter().filter_map(describe).collect::<Vec<_>>().join(", ")
}

/// Compares this member's data with the others' before it serves clients. The error holds those that differ.
pub(crate) async fn check_at_start(
    member: &CoreMember,
    transport: &PeerTransport,
) -> Result<(), BTreeSet<MemberId>> {
    let Some(round) = ask_all(member, transport, Hashes::OfAllData).await else { return Ok(()) };
    let differing = round.objections_to_start();
    if !differing.is_empty() {
        return Err(differing);
    }
    let others = round.answers.iter().filter(|it| it.id != round.own_id && it.reply.is_some());
    info!(compared = others.count(), "initial corruption check passed");
    Ok(())
}

/// Asks all members, as often as the policy needs.
async fn conclusive_round(
    member: &CoreMember,
    transport: &PeerTransport,
    hashes: Hashes,
) -> Option<Round> {
    let mut round_count = 0;
    loop {
        let round = ask_all(member, transport, hashes).await?;
        round_count += 1;
        if !round.needs_another(round_count) {
            return Some(round);
        }
        // A member whose compaction is still running answers at once, without the hash.
        if matches!(hashes, Hashes::OfCompaction(_)) {
            sleep(SELF_CHECK_INTERVAL).await;
        }
    }
}

/// Asks every member for its hash. `None` if this member has no hash itself.
async fn ask_all(member: &CoreMember, transport: &PeerTransport, hashes: Hashes) -> Option<Round> {
    let own_id = member.status().id;
    let began = Instant::now();
    let own = match hashes {
        Hashes::OfAllData => hash(member, NEWEST).await?,
        Hashes::OfCompaction(revision) => {
            let stored = member.reader().store().compaction_hashes();
            let HashResult { hash, compact_revision, .. } =
                stored.into_iter().find(|stored| stored.revision == revision)?;
            HashReply { found: true, hash, compact_revision, revision }
        }
    };
    let own_took = began.elapsed();
    let members = member.reader().members();
    let asking = members.iter().map(async |peer| {
        let reply = match hashes {
            _ if peer.id == own_id => Ok(own),
            Hashes::OfAllData => ask_hash(transport, peer, own.revision, own_took).await,
            Hashes::OfCompaction(revision) => ask_compaction_hash(transport, peer, revision).await,
        };
        Answer { id: peer.id, is_voter: !peer.is_learner, reply: found_in(reply, peer.id) }
    });
    Some(Round { own_id, own, answers: join_all(asking).await })
}

async fn ask_compaction_hash(
    transport: &PeerTransport,
    peer: &Member,
    revision: i64,
) -> io::Result<HashReply> {
    let report = ask_report(transport, peer, ReportRequest::default()).await?;
    let stored = report.hashes.into_iter().find(|stored| stored.revision == revision);
    Ok(stored.map_or_else(
        HashReply::default,
        |CompactionHash { hash, compact_revision, .. }| HashReply {
            found: true,
            hash,
            compact_revision,
            revision,
        },
    ))
}

/// Returns a reply that has a hash, or logs why there is none.
fn found_in(reply: io::Result<HashReply>, member: MemberId) -> Option<HashReply> {
    match reply {
        Ok(reply) if reply.found => return Some(reply),
        Ok(_) => debug!(%member, "member has no hash at this revision, skipping it"),
        Err(error) => debug!(%member, %error, "cannot ask member for its hash, skipping it"),
    }
    None
}

/// Hashes the data at a revision. `None` if there is no such revision, if a record is lost, or when the member stops.
async fn hash(member: &CoreMember, revision: i64) -> Option<HashReply> {
    let view = member.reader().store().view();
    let newest = view.revision();
    let running = member.clone();
    let hashing = move || view.hash_while(revision, || !running.is_stopped());
    let HashResult { hash, compact_revision, .. } =
        read_with_repair(member, hashing).await.ok()?.ok()??;
    Some(HashReply { found: true, hash, compact_revision, revision: newest })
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
        hash(member, revision).await.unwrap_or_default()
    };
    if let Err(error) = answer_hash(tx, rx, find, report).await {
        debug!(%from, %error, "cannot answer a hash request");
    }
}

/// Runs `work` on a blocking thread, and again after each repair that it needs. The outer error is that of a repair; it is
/// [`RepairError::Stopped`] also if the thread has not returned.
pub(crate) async fn read_with_repair<T: Send + 'static>(
    member: &CoreMember,
    mut work: impl Fn() -> Result<T, ReadError> + Send + 'static,
) -> Result<Result<T, ReadError>, RepairError> {
    let mut waiter = member.repairs().waiter();
    loop {
        let read;
        (read, work) =
            spawn_blocking(move || (work(), work)).await.or(Err(RepairError::Stopped))?;
        match read {
            Err(ReadError::Corrupt { revision }) => waiter.wait(revision).await?,
            read => return Ok(read),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Server;

    /// A stopping member waits for the hashing thread, so that thread must notice that the hash is no longer needed.
    #[tokio::test]
    async fn a_member_that_stops_does_not_hash_to_the_end() {
        let server = Server::builder().in_memory().start().await.unwrap();
        server.ready().await.unwrap();
        let member = server.consensus().clone();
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
}
