//! The faults of a running cluster. Most only begin here, and last while later ones come.

use std::time::Duration;

use bytes::Bytes;
use kvorum_backup::{Choice, Identities, Source, Target};

use super::bucket::Faults;
use super::cluster::RESERVE_BYTES;
use super::time::{DAY, HOUR, MINUTE};
use super::world::{CheckResult, KEYS, World, recipients, require};

/// The longest time that a request to a slow bucket takes.
pub(super) const DELAY_SECONDS_MAX: u64 = 5;

impl World {
    pub(super) fn run_until(&mut self, end: u64) -> CheckResult {
        if self.is_unshared {
            return self.run_unshared();
        }
        while self.time.now() < end {
            self.episode()?;
            let seconds_max =
                [10 * MINUTE, 3 * HOUR, 12 * HOUR, 2 * DAY][self.random.in_range(0..4)];
            let seconds = self.random.below(seconds_max);
            self.pass(seconds);
            self.check_backups()?;
        }
        self.settle();
        self.check_settled()?;
        self.check_backups()
    }

    fn episode(&mut self) -> CheckResult {
        match self.random.below(33) {
            0..=4 => self.change_load(),
            5..=8 => self.change_bucket(),
            9 => self.toggle_append_only(),
            10..=14 => self.change_leader(),
            15 | 16 => self.kill(),
            17 => self.drop_flag(),
            18..=20 => self.jump(),
            21 | 22 => return self.delete_all_after_a_quiet_time(),
            23 => return self.rotate_keys(),
            24 => return self.stop_cleanly(),
            25 => return self.write_much_in_an_outage(),
            26..=29 if self.has_losses => return self.lose_object(),
            30 => return self.refuse_reads(),
            31 => return self.fill_bucket(),
            _ => {
                self.tell("repair", "");
                self.settle();
                return self.check_settled();
            }
        }
        Ok(())
    }

    fn change_load(&mut self) {
        let loads = [None, None, Some(10 * MINUTE), Some(HOUR), Some(DAY)];
        self.request_seconds = loads[self.random.in_range(0..loads.len())];
        self.tell("load", format!("{:?}", self.request_seconds));
    }

    fn change_bucket(&mut self) {
        let failure_percent = [0, 0, 10, 40, 100, 100][self.random.in_range(0..6)];
        let delay_seconds_max = if self.random.one_in(3) { DELAY_SECONDS_MAX } else { 0 };
        self.bucket().content().faults =
            Faults { failure_percent, delay_seconds_max, ..Faults::default() };
        self.tell("bucket", format!("fails {failure_percent} %, takes {delay_seconds_max} s"));
    }

    fn refuse_reads(&mut self) -> CheckResult {
        self.settle();
        self.tell("reads are refused", "");
        self.bucket().content().faults.refuses_reads = true;
        self.pass(3 * HOUR);
        self.production.members.iter().try_for_each(|member| {
            let age = member.source.health.lock().age(member.source.now()).as_secs();
            require(age > HOUR, "AgeIsTrue", || format!("{age} s, and nothing can be read"))
        })
    }

    /// Fills the bucket with a longer retention, and returns to the usual one.
    fn fill_bucket(&mut self) -> CheckResult {
        if self.has_losses || self.jumped != 0 {
            return Ok(());
        }
        self.settle();
        let usual = self.production.flags.retention;
        self.production.flags.retention.window = Duration::from_secs(100 * DAY);
        (0..3).for_each(|number| self.production.restart(number));
        // Of four full backups within hours, one is neither the first of its day nor the last of all.
        for request in 0..4 {
            self.production.put(8);
            self.pass(HOUR);
            let leader = self.production.leader().expect("the cluster has settled");
            self.production.members[leader].uploader.request_full(request);
            self.pass(HOUR);
        }
        self.pass(2 * DAY);
        self.tell("full bucket", "");
        self.bucket().content().faults.is_full = true;
        self.production.flags.retention = usual;
        (0..3).for_each(|number| self.production.restart(number));
        self.pass(3 * HOUR);
        if std::mem::take(&mut self.bucket().content().is_append_only) {
            self.pass(13 * HOUR);
        }
        let is_full = self.bucket().content().faults.is_full;
        require(!is_full, "FullBucketIsFreed", || "nothing has expired".to_owned())
    }

    fn toggle_append_only(&mut self) {
        let is_append_only = !self.bucket().content().is_append_only;
        self.bucket().content().is_append_only = is_append_only;
        self.tell("append-only", is_append_only);
    }

    fn change_leader(&mut self) {
        let leader = Some(self.random.in_range(0..3)).filter(|_| !self.random.one_in(8));
        let stale_seconds = if self.random.coin() { self.random.below(HOUR) } else { 0 };
        self.production.serve();
        self.production.elect(leader, stale_seconds);
        self.tell("leader", format!("{leader:?}, unnoticed for {stale_seconds} s"));
    }

    fn kill(&mut self) {
        let number = self.production.leader().unwrap_or(0);
        let requests = self.random.in_range(1..200);
        *self.production.members[number].connection.requests_left.lock() = Some(requests);
        self.tell("kill", format!("member {number}, after {requests} requests"));
    }

    fn drop_flag(&mut self) {
        let number = self.production.without_location.unwrap_or(self.random.in_range(0..3));
        self.production.without_location = Some(number);
        self.production.restart(number);
        self.production.elect(Some(number), 0);
        self.tell("leader without a location", number);
    }

    /// Sets the clocks wrong, mostly for a moment, or corrects them.
    fn jump(&mut self) {
        let size =
            [2 * HOUR, 2 * HOUR, 3 * DAY, 400 * DAY][self.random.in_range(0..4)].cast_signed();
        let wrong = if self.random.one_in(3) { -size } else { size };
        let seconds = if self.jumped == 0 { wrong } else { -self.jumped };
        self.production.move_clocks(seconds);
        self.jumped += seconds;
        self.tell("clock jump", seconds);
        if self.jumped != 0 && !self.random.one_in(4) {
            self.production.serve();
            self.pass(self.interval_seconds());
            self.production.move_clocks(-std::mem::take(&mut self.jumped));
            self.tell("clock corrected", "");
        }
    }

    fn delete_all_after_a_quiet_time(&mut self) -> CheckResult {
        self.tell("quiet, then all keys are deleted", "");
        self.settle();
        self.production.put(8);
        self.request_seconds = None;
        let days = self.random.in_range(1..=9);
        self.pass(days * DAY + 2 * HOUR);
        self.production.delete(Bytes::from("a"), Bytes::from("z"));
        self.production.compact();
        self.pass(DAY + 3 * HOUR);
        self.check_backups()
    }

    fn rotate_keys(&mut self) -> CheckResult {
        let Some(old) = self.recipient else { return Ok(()) };
        let new = 1 - old;
        self.tell("new recipient", new);
        self.recipient = Some(new);
        self.production.flags.recipients = recipients(self.recipient);
        for number in 0..3 {
            self.production.restart(number);
            let seconds = self.random.below(HOUR);
            self.pass(seconds);
        }
        self.settle();
        let identities = Identities::parse(KEYS[new].1).expect("a secret key");
        let all = std::mem::replace(&mut self.identities, identities);
        let restored = self.require_newest("NewKeyRestores");
        self.identities = all;
        restored
    }

    /// Stops the last member, which may or may not lead.
    fn stop_cleanly(&mut self) -> CheckResult {
        self.settle();
        let mut last = self.production.leader().unwrap_or(0);
        self.tell("clean stop", "");
        self.production.put(8);
        if self.random.coin() {
            last = self.random.in_range(0..3);
            self.production.elect(None, 0);
        }
        let uploaded = self.production.members[last].uploader.upload_rest();
        require(uploaded.is_ok(), "StopUploadsTheRest", || format!("{uploaded:?}"))?;
        self.require_newest("StopUploadsTheRest")?;
        (0..3).for_each(|number| self.production.restart(number));
        self.production.elect(Some(last), 0);
        Ok(())
    }

    fn write_much_in_an_outage(&mut self) -> CheckResult {
        self.settle();
        self.tell("many writes in an outage", "");
        self.bucket().content().faults.failure_percent = 100;
        self.production.disk_bytes = Some(self.production.stored_bytes() + 5 * RESERVE_BYTES);
        for _ in 0..160 {
            self.production.put(2048);
            self.production.compact();
            // The pin of a job is not counted: the server aborts that.
            let free = self.production.free_space().map_or(0, |space| space.available_bytes);
            let has_job = self.production.members.iter().any(|member| member.job.is_some());
            require(free >= RESERVE_BYTES || has_job, "DiskStaysFree", || format!("{free} bytes"))?;
            self.pass(3);
        }
        self.production.disk_bytes = None;
        self.production.delete(Bytes::from("a"), Bytes::from("z"));
        self.production.compact();
        Ok(())
    }

    /// Deletes or changes an object, mostly a new one, or deletes all. Then the uploader may get the time to notice.
    fn lose_object(&mut self) -> CheckResult {
        let folder = self.production.timeline().to_string();
        let kind = ["full", "changes", "changes", "merged"][self.random.in_range(0..4)];
        let bucket = self.bucket().clone();
        let files = bucket.content().files(&folder).map(|it| it.0.to_owned()).collect::<Vec<_>>();
        let mut of_kind = files.iter().rev().filter(|file| file.starts_with(kind));
        let Some(file) = of_kind.nth([0, 0, 1, 5][self.random.in_range(0..4)]) else {
            return Ok(());
        };
        let name = format!("{folder}/{file}");
        let fault = self.random.below(5);
        match fault {
            0 | 1 => bucket.content().rot(&name, self.random.in_range(0..1000)),
            2 | 3 => drop(bucket.content().objects.remove(&name)),
            _ => bucket.content().objects.retain(|name, _| !name.starts_with(&folder)),
        }
        bucket.content().unreadable.extend((fault == 1).then(|| name.clone()));
        self.tell(
            ["rot", "media error", "lost object", "lost object", "lost folder"][fault as usize],
            &name,
        );
        let mut replicated = self.production.replicated();
        let index = replicated.log.position.index;
        replicated.model.claims.lose(index);
        drop(replicated);
        self.check_backups()?;
        if self.random.one_in(3) {
            return Ok(());
        }
        self.settle();
        if fault < 2 {
            self.pass(7 * DAY);
            let is_noted =
                bucket.content().objects.contains_key(&format!("{folder}/damaged-{file}"));
            let is_rotten = bucket.content().rotten.contains(&name);
            let is_there = bucket.content().objects.contains_key(&name);
            require(is_noted || !is_rotten || !is_there, "DamageIsFound", || name.clone())?;
            self.settle();
        }
        self.check_settled()
    }

    /// Each member has a folder of its own. None of them may pass for the backups, unless it has the newest state.
    fn run_unshared(&mut self) -> CheckResult {
        for _ in 0..self.random.in_range(2..6) {
            let leader = self.random.in_range(0..3);
            self.tell("leader with a folder of its own", leader);
            self.production.elect(Some(leader), 0);
            self.production.put(8);
            self.pass(6 * HOUR);
            self.settle();
        }
        let newest = self.production.replicated().model.revision();
        for bucket in &self.buckets {
            let restored = self.restore_from(bucket, Choice::Current, Target::Newest);
            let Ok(revision) = restored.map(|state| state.point().revision) else { continue };
            require(revision == newest, "OneLocation", || format!("{revision:?} of {newest}"))?;
        }
        Ok(())
    }
}
