//! A cluster of three members, and its clients.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_backup::{FreeSpace, Source, TimelineId};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
};
use kvorum_random::Random;
use kvorum_types::ClusterId;
use parking_lot::{Mutex, MutexGuard};

use super::bucket::Bucket;
use super::log::Log;
use super::member::{Flags, Member, Replicated};
use super::model::{Keys, Model, SKEW_SECONDS_MAX};
use super::time::{MINUTE, Time};

/// The free space below which a disk refuses writes.
pub(super) const RESERVE_BYTES: u64 = 64 << 10;

const KEY_COUNT: u64 = 8;

pub(super) struct Cluster {
    replicated: Arc<Mutex<Replicated>>,
    pub(super) members: Vec<Member>,
    pub(super) flags: Flags,
    /// The bucket of each member.
    buckets: [Bucket; 3],
    time: Time,
    random: Random,
    /// The member that has no `--backup-url`.
    pub(super) without_location: Option<usize>,
    /// The size of the leader's disk. None if it never fills.
    pub(super) disk_bytes: Option<u64>,
    lease: Option<i64>,
    /// The true time at which a deposed leader learns of it.
    stale_until: u64,
}

impl Cluster {
    /// Starts an empty cluster.
    pub(super) fn start(
        flags: &Flags,
        buckets: &[Bucket; 3],
        time: &Time,
        mut random: Random,
    ) -> Cluster {
        let timeline = TimelineId { cluster: ClusterId(1), history: random.number().max(1) };
        let log = Log::new(timeline.history);
        let model = Model::new(timeline, log.store().revision(), log.keys(), time.now());
        let skew_max = if random.coin() { SKEW_SECONDS_MAX } else { 0 };
        let ahead = [0, random.in_range(0..=skew_max), random.in_range(0..=skew_max)];
        let replicated =
            Replicated { log, model, leader: Some(0), ahead: ahead.map(u64::cast_signed) };
        let replicated = Arc::new(Mutex::new(replicated));
        let start = |number| Member::start(number, &replicated, flags, &buckets[number], time);
        Cluster {
            members: (0..3).map(start).collect(),
            replicated,
            flags: flags.clone(),
            buckets: buckets.clone(),
            time: time.clone(),
            random,
            without_location: None,
            disk_bytes: None,
            lease: None,
            stale_until: 0,
        }
    }

    /// The shared state, with a fresh look at the leader's clock.
    pub(super) fn replicated(&self) -> MutexGuard<'_, Replicated> {
        let mut replicated = self.replicated.lock();
        let seconds = replicated.seconds(&self.time);
        replicated.model.read_clock(seconds);
        replicated
    }

    pub(super) fn timeline(&self) -> TimelineId {
        self.replicated.lock().model.timeline
    }

    pub(super) fn leader(&self) -> Option<usize> {
        self.replicated.lock().leader
    }

    /// Lets every member do what is due. Returns the seconds until one has more to do.
    pub(super) fn step(&mut self) -> Option<u64> {
        if self.time.now() >= self.stale_until {
            self.members.iter().for_each(|member| *member.source.stale.lock() = None);
        }
        for number in self.uploading() {
            let job_seconds =
                if self.random.one_in(8) { self.random.below(20 * MINUTE) } else { 0 };
            self.members[number].step(job_seconds);
            if self.members[number].connection.is_killed() {
                self.restart(number);
            }
        }
        if let Some(leader) = self.leader().filter(|it| self.without_location != Some(*it)) {
            let source = self.members[leader].source.clone();
            for number in self.uploading().filter(|number| *number != leader) {
                self.members[number].follow(&source);
            }
        }
        self.maintain();
        self.uploading().filter_map(|number| self.members[number].wait_seconds()).min()
    }

    /// The members that have a location.
    pub(super) fn uploading(&self) -> impl Iterator<Item = usize> + use<> {
        let without = self.without_location;
        (0..3).filter(move |number| without != Some(*number))
    }

    /// Makes a member the leader of a new term. The last one notices that after `stale_seconds`.
    pub(super) fn elect(&mut self, leader: Option<usize>, stale_seconds: u64) {
        let mut replicated = self.replicated();
        self.members.iter().for_each(|member| *member.source.stale.lock() = None);
        if let Some(old) = replicated.leader.filter(|old| Some(*old) != leader && stale_seconds > 0)
        {
            *self.members[old].source.stale.lock() = Some(replicated.log.pin());
        }
        replicated.leader = leader;
        if leader.is_some() {
            replicated.log.begin_term();
        }
        drop(replicated);
        drop(self.replicated());
        self.stale_until = self.time.now() + stale_seconds;
    }

    /// Kills a member and starts it again.
    pub(super) fn restart(&mut self, number: usize) {
        let bucket = &self.buckets[number];
        self.members[number] =
            Member::start(number, &self.replicated, &self.flags, bucket, &self.time);
        if self.leader() == Some(number) {
            let leader = self.random.in_range(0..3);
            self.elect(Some(leader), 0);
        }
    }

    /// Moves the wall clocks of all members.
    pub(super) fn move_clocks(&mut self, seconds: i64) {
        let mut replicated = self.replicated();
        let before = replicated.seconds(&self.time);
        replicated.ahead = replicated.ahead.map(|ahead| ahead + seconds);
        let after = replicated.seconds(&self.time);
        replicated.model.read_clock(after);
        replicated.model.jumps.push((self.time.now(), before.min(after)..=before.max(after)));
    }

    /// Makes one request of a client, if there is a leader.
    pub(super) fn serve(&mut self) {
        if self.leader().is_none() {
            return;
        }
        match self.random.below(20) {
            0..=11 => self.put(8),
            12..=14 => {
                let key = self.key();
                self.delete(key.clone(), [&key[..], b"\0"].concat().into());
            }
            15..=17 => self.grant_or_revoke(),
            _ => self.compact(),
        }
    }

    pub(super) fn put(&mut self, value_bytes: usize) {
        let key = self.key();
        let mut value = vec![0; value_bytes];
        self.random.fill(&mut value);
        let value = Bytes::from(value);
        let lease = self.lease.filter(|_| self.random.one_in(3)).unwrap_or(0);
        let request =
            PutRequest { key: key.clone(), value: value.clone(), lease, ..Default::default() };
        self.apply(CommandKind::Put, &request, |keys| drop(keys.insert(key, (value, lease))));
    }

    pub(super) fn delete(&mut self, key: Bytes, range_end: Bytes) {
        let range = key.clone()..range_end.clone();
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        self.apply(CommandKind::DeleteRange, &request, |keys| {
            keys.retain(|it, _| !range.contains(it))
        });
    }

    pub(super) fn compact(&mut self) {
        let revision = self.replicated.lock().model.revision();
        self.apply(
            CommandKind::Compaction,
            &CompactionRequest { revision, physical: false },
            |_| {},
        );
    }

    /// The free space of the leader's disk.
    pub(super) fn free_space(&self) -> Option<FreeSpace> {
        let available_bytes = self.disk_bytes?.saturating_sub(self.stored_bytes());
        Some(FreeSpace { available_bytes, reserve_bytes: RESERVE_BYTES })
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        let sizes = self.replicated.lock().log.store().sizes();
        sizes.disk_bytes + sizes.tail_bytes
    }

    fn grant_or_revoke(&mut self) {
        match self.lease.take() {
            Some(id) => self.apply(CommandKind::LeaseRevoke, &LeaseRevokeRequest { id }, |keys| {
                keys.retain(|_, (_, lease)| *lease != id);
            }),
            None => {
                let id = self.random.in_range(1..1_u64 << 60).cast_signed();
                self.lease = Some(id);
                self.apply(CommandKind::LeaseGrant, &LeaseGrantRequest { id, ttl: 60 }, |_| {});
            }
        }
    }

    fn key(&mut self) -> Bytes {
        format!("key{}", self.random.below(KEY_COUNT)).into()
    }

    fn apply(
        &mut self,
        kind: CommandKind,
        request: &impl prost::Message,
        change: impl FnOnce(&mut Keys),
    ) {
        let mut replicated = self.replicated.lock();
        let seconds = replicated.seconds(&self.time);
        replicated.log.apply(kind, request, Some(seconds));
        let mut keys = replicated.model.keys().clone();
        change(&mut keys);
        if keys != *replicated.model.keys() {
            replicated.model.write(keys, self.time.now(), seconds);
        }
        assert_eq!(replicated.log.store().revision(), replicated.model.revision(), "{kind:?}");
    }

    /// Frees what the leader does not hold.
    fn maintain(&mut self) {
        let source = &self.members[self.leader().unwrap_or(0)].source;
        let space = self.free_space();
        let mut replicated = self.replicated.lock();
        let store = replicated.log.store();
        store.hold_changes_after(
            source
                .hold
                .lock()
                .decide(store.compact_revision()..=store.revision(), space, source.now())
                .after,
        );
        replicated.log.maintain();
    }
}
