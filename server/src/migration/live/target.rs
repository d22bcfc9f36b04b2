//! This cluster, as its leader writes to it during a migration.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{Leadership, ProposeError, RepairError};
use kvorum_machine::{AlarmKind, MachineReader};
use kvorum_mvcc::{RangeOptions, Read, ReadError, View};
use kvorum_peer::CoreMember;
use kvorum_proto::api::etcdserverpb::CompactionRequest;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::mvccpb::KeyValue;
use kvorum_proto::entry::{Command, CommandKind};
use kvorum_types::{KeyRange, LeaseId, RangeEnd, key_after};
use prost::Message;
use tokio::time::sleep;

use super::changes::Revision;
use super::commands::{self, change_alarm, command, entry, grant, no_change, revoke};
use super::error::{MigrateError, Result};
use super::remote::Remote;
use super::replica::{Grant, LeaseChanges, Page, Replica};
use crate::migration::relay::{Phase, has_other_alarm, phase_of};
use crate::tasks::corruption::read_with_repair;

/// Pause before an entry is appended again that did not reach the log.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Limits of one entry. A single revision may be larger.
const ENTRY_BYTES_MAX: usize = 1024 * 1024;
const ENTRY_REVISIONS_MAX: usize = 1024;

/// A page ends with the read that reaches this size.
const PAGE_BYTES: usize = 1 << 20;
/// Keys that are read at a time.
const READ_KEYS: usize = 64;

/// The cluster during one term of this member's leadership.
///
/// - After an append has returned, all earlier entries are applied, and no other member has led since `begin`.
pub(super) struct Target {
    pub(super) member: CoreMember,
    term: u64,
}

impl Target {
    /// Begins to write, if this member leads. Entries of earlier leaders and of aborted appends are applied first.
    pub(super) async fn begin(member: &CoreMember) -> Result<Target> {
        let target = Target { member: member.clone(), term: member.status().term };
        target.flush().await?;
        Ok(target)
    }

    pub(super) fn reader(&self) -> &MachineReader {
        self.member.reader()
    }

    pub(super) fn cluster(&self) -> u64 {
        self.member.status().cluster.0
    }

    pub(super) fn phase(&self) -> Phase {
        phase_of(self.reader())
    }

    /// Confirms the leadership, and waits for all entries in the log.
    pub(super) async fn flush(&self) -> Result<()> {
        self.append(no_change()).await
    }

    pub(super) async fn set_phase(&self, phase: Phase) -> Result<()> {
        self.append(entry(Vec::new(), phase)).await
    }

    /// Applies commands together, after which the cluster must have this revision.
    async fn advance_to(&self, commands: Vec<Command>, revision: i64) -> Result<()> {
        self.execute(commands).await?;
        self.check_revision(revision)
    }

    pub(super) fn check_revision(&self, expected: i64) -> Result<()> {
        let found = self.revision();
        if found == expected {
            return Ok(());
        }
        // An alarm that has refused the commands is the better explanation.
        self.check_alarms().and(Err(MigrateError::RevisionDiffers { expected, found }))
    }

    /// Applies commands together, in a cluster that replays.
    pub(super) async fn execute(&self, commands: Vec<Command>) -> Result<()> {
        self.append(entry(commands, self.check_replaying()?)).await
    }

    pub(super) fn check_replaying(&self) -> Result<Phase> {
        match self.phase() {
            phase if phase.is_replaying => Ok(phase),
            _ if self.member.status().term != self.term => Err(MigrateError::NotLeader),
            _ => Err(MigrateError::Disarmed),
        }
    }

    /// Ends the alarm of the quota, which may be larger since a restart. An operator cannot: `alarm disarm` ends all alarms,
    /// also that of the phase. If the quota is still exceeded, the alarm is raised again.
    pub(super) async fn end_quota_alarms(&self) -> Result<()> {
        let alarms = self.reader().alarms();
        let full = alarms.iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace);
        let ended: Vec<_> =
            full.map(|alarm| change_alarm(*alarm, AlarmAction::Deactivate)).collect();
        if ended.is_empty() { Ok(()) } else { self.execute(ended).await }
    }

    /// Fails if an alarm stands that keeps the cluster from taking writes, also after a take-over.
    pub(super) fn check_alarms(&self) -> Result<()> {
        let has = |kind| has_other_alarm(self.reader(), kind);
        if has(AlarmKind::Corrupt) {
            return Err(MigrateError::Corrupt);
        }
        if has(AlarmKind::NoSpace) { Err(MigrateError::NoSpace) } else { Ok(()) }
    }

    /// Returns when this member does not lead in its term, or has lost its quorum.
    pub(super) async fn deposed(&self) {
        let own = Leadership { leader: Some(self.member.status().id), term: self.term };
        // The sender is gone only if the member is.
        drop(self.member.watch_status().wait_for(|leadership| *leadership != own).await);
    }

    /// Appends an entry, and waits until it is applied. After [`MigrateError::NotLeader`] it may be applied or not.
    async fn append(&self, entry: Bytes) -> Result<()> {
        let appending = async {
            loop {
                match self.member.append_in_term(self.term, entry.clone()).await {
                    Ok(()) if self.member.status().term == self.term => return Ok(()),
                    Ok(()) | Err(ProposeError::NotLeader) => return Err(MigrateError::NotLeader),
                    Err(ProposeError::Stopped) => return Err(MigrateError::Stopped),
                    Err(error) => tracing::debug!(%error, "cannot append changes of the etcd yet"),
                }
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! {
            biased;
            () = self.deposed() => Err(MigrateError::NotLeader),
            appended = appending => appended,
        }
    }
}

impl Replica for Target {
    fn revision(&self) -> i64 {
        self.reader().store().revision()
    }

    fn has_lease(&self, id: i64) -> bool {
        self.reader().leases().get(LeaseId(id)).is_some()
    }

    fn lease_ids(&self) -> BTreeSet<i64> {
        self.reader().leases().iter().map(|(id, _)| id.0).collect()
    }

    async fn apply(&self, _: &Remote, grants: &[Grant], revisions: &[Revision]) -> Result<()> {
        let mut batch: Vec<Command> = grants.iter().map(grant).collect();
        let mut bytes = 0;
        let mut count = 0;
        let mut last = self.revision();
        for revision in revisions {
            // The command for a large deletion is made from the state before it, so all earlier revisions are applied first.
            let is_large = revision.is_large_deletion();
            if (is_large || bytes >= ENTRY_BYTES_MAX || count >= ENTRY_REVISIONS_MAX) && count > 0 {
                self.advance_to(std::mem::take(&mut batch), last).await?;
                bytes = 0;
                count = 0;
            }
            let command = match is_large {
                true => commands::replay_deletions(revision, &self.reader().store().view()),
                false => commands::replay(revision),
            };
            bytes += command.request.len();
            count += 1;
            last = revision.main;
            batch.push(command);
        }
        self.advance_to(batch, last).await
    }

    async fn change_leases(&self, LeaseChanges { granted, ended }: LeaseChanges) -> Result<bool> {
        let known = self.reader().leases();
        let ended = ended.into_iter().filter(|id| known.keys(LeaseId(*id)).next().is_none());
        let commands: Vec<Command> = granted.iter().map(grant).chain(ended.map(revoke)).collect();
        let was_equal = commands.is_empty();
        if !was_equal {
            self.advance_to(commands, self.revision()).await?;
            self.check_alarms()?;
        }
        Ok(was_equal)
    }

    async fn compact(&self, revision: i64) -> Result<()> {
        let is_due = self.reader().store().compact_revision().max(0) < revision
            && revision <= self.revision();
        // After a take-over the history is the clients'.
        if !is_due || !self.phase().is_replaying {
            return Ok(());
        }
        let request = CompactionRequest { revision, physical: false };
        self.execute(vec![command(CommandKind::Compaction, &request)]).await
    }

    async fn hash(&self, revision: i64) -> Result<Option<(u32, i64)>> {
        let hashed = read(&self.member, revision, move |view| view.hash(revision)).await?;
        Ok(hashed.map(|hashed| (hashed.hash, hashed.compact_revision)))
    }

    async fn page(&self, revision: i64, start: Bytes) -> Result<Option<Page>> {
        read_page(&self.member, revision, start).await
    }
}

/// Some keys of this member at a revision, from `start` on. None if that revision was compacted.
pub(super) async fn read_page(
    member: &CoreMember,
    revision: i64,
    start: Bytes,
) -> Result<Option<Page>> {
    let options = RangeOptions { limit: READ_KEYS, count: false, ..RangeOptions::default() };
    let reading = move |view: &View| {
        let mut page = Page::default();
        let mut bytes = 0;
        let mut start = start.clone();
        while bytes < PAGE_BYTES && !page.is_last {
            let range = KeyRange { start, end: RangeEnd::Unbounded };
            let found = view.range(&range, revision, &options)?.records;
            bytes += found.iter().map(|record| record.bytes().len()).sum::<usize>();
            page.is_last = found.len() < READ_KEYS;
            let decoded = found.into_iter().map(|record| KeyValue::decode(record.into_bytes()));
            page.keys.extend(decoded.map(|key| key.expect("the store has checked it")));
            start = page.keys.last().map(|last| key_after(&last.key)).unwrap_or_default();
        }
        Ok(page)
    };
    read(member, revision, reading).await
}

/// Reads on a thread that may block. None if `revision` was compacted.
async fn read<T: Send + 'static>(
    member: &CoreMember,
    revision: i64,
    work: impl Fn(&View) -> Result<T, ReadError> + Send + 'static,
) -> Result<Option<T>> {
    let store = member.reader().store();
    let view = store.view().kept();
    let read = read_with_repair(member, move || work(&view)).await.map_err(|error| match error {
        RepairError::Stopped => MigrateError::Stopped,
        other => MigrateError::Unrepaired(other),
    });
    match read? {
        Ok(read) => Ok(Some(read)),
        Err(_) if revision <= store.compact_revision() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
