//! The rules for backups. The checker reads the bucket as an operator would, and compares with the model.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_backup::{
    Choice, Error, Fetched, Selection, Source, Target, Timeline, Timelines, fetch,
};
use kvorum_machine::InitialState;

use super::bucket::Bucket;
use super::episodes::DELAY_SECONDS_MAX;
use super::log::keys_of;
use super::model::{Model, SKEW_SECONDS_MAX};
use super::time::{DAY, HOUR};
use super::world::{CheckResult, World, require};

/// More requests than an uploader makes between its last write and the claim that follows.
const STEP_REQUESTS_MAX: u64 = 60;

impl World {
    /// The rules that hold at any moment.
    pub(super) fn check_backups(&mut self) -> CheckResult {
        let now = self.time.now();
        for reach in [HOUR, 6 * HOUR, 2 * DAY, now - self.began + HOUR] {
            let seconds = now + HOUR / 6 - self.random.below(reach);
            self.check_time(seconds)?;
        }
        self.check_revision()?;
        self.check_window()?;
        self.check_days()?;
        self.check_paths()?;
        self.check_ages()
    }

    /// The rules for a cluster that has had the time to recover.
    pub(super) fn check_settled(&mut self) -> CheckResult {
        let revision = self.production.replicated().model.revision();
        let leader = self.production.leader();
        for (number, member) in self.production.members.iter().enumerate() {
            let known = member.source.health.lock().revision();
            require(known == Some(revision), "CatchesUp", || format!("{known:?} of {revision}"))?;
            let is_shared = leader == Some(number) || !member.sharing.is_unshared();
            require(is_shared, "OneLocation", || format!("member {number} doubts it"))?;
        }
        self.check_record()?;
        self.require_newest("SavedIsRestorable")
    }

    /// A bucket may expire objects by their age, so the record has a copy that is as young as the newest full backup.
    fn check_record(&self) -> CheckResult {
        let timelines = Timelines::read(&self.bucket().calm()).expect("the bucket is calm");
        let newest = timelines.all().iter().find_map(Timeline::newest_span);
        let seconds = newest.map_or(0, |span| span.first.stamp.seconds);
        let is_renewal =
            |name: &String| name.starts_with("current-") && name.ends_with(&format!("-{seconds}"));
        let is_renewed = self.bucket().content().objects.keys().any(is_renewal);
        require(is_renewed, "RecordIsRenewed", || {
            format!("no copy for the full backup of {seconds}")
        })
    }

    /// The newest state in the bucket must be the cluster's, unless corruption that is not found yet is in the way.
    pub(super) fn require_newest(&mut self, rule: &str) -> CheckResult {
        let revision = self.production.replicated().model.revision();
        match self.restore(self.own_folder(), Target::Newest) {
            Ok(state) => {
                let found = state.revision();
                require(found == revision, rule, || format!("revision {found} of {revision}"))?;
                self.check_keys(&state)
            }
            Err(Error::Corrupt { .. } | Error::Request(_))
                if !self.bucket().content().rotten.is_empty() =>
            {
                Ok(())
            }
            Err(error) => require(false, rule, || error.to_string()),
        }
    }

    pub(super) fn own_folder(&self) -> Choice {
        Choice::Named(self.production.timeline().to_string())
    }

    pub(super) fn restore(&self, timeline: Choice, target: Target) -> Result<Fetched, Error> {
        self.restore_from(self.bucket(), timeline, target)
    }

    pub(super) fn restore_from(
        &self,
        bucket: &Bucket,
        timeline: Choice,
        target: Target,
    ) -> Result<Fetched, Error> {
        let identities = self.identities.clone();
        let now = self.time.now();
        // Both ways to restore must give the same keys.
        let drops_history = now.is_multiple_of(2);
        let selection = Selection { timeline, target, identities, now, drops_history };
        fetch(&bucket.calm(), &selection, Arc::new(|_, _| {}))
    }

    /// A state is one that production has had, with a lease for each key that names one.
    pub(super) fn check_keys(&mut self, state: &Fetched) -> CheckResult {
        self.count("checked state");
        let keys = keys_of(state);
        let expected = self.with_model(|it| it.states.get(&state.revision()).cloned());
        let is_exact = expected.is_some_and(|(expected, _)| expected == keys);
        require(is_exact, "ExactKeys", || format!("{} at {:?}", state.timeline(), state.point()))?;
        let leases: BTreeSet<i64> = state.leases().iter().map(|it| it.id.0).chain([0]).collect();
        let has_leases = keys.values().all(|(_, lease)| leases.contains(lease));
        require(has_leases, "ExactKeys", || format!("a lease is missing at {:?}", state.point()))
    }

    fn with_model<T>(&self, read: impl FnOnce(&Model) -> T) -> T {
        read(&self.production.replicated().model)
    }

    /// A time gives the revision of `get --at`, the true one if a wrong clock has misled that, or an error.
    ///
    /// Where a clock has passed the time twice, only what the location should still hold can tell the passes apart. And the
    /// last second that a location knows may have had more writes.
    fn check_time(&mut self, seconds: u64) -> CheckResult {
        let Ok(state) = self.restore(Choice::Current, Target::Time(seconds)) else {
            self.count("refused time");
            return Ok(());
        };
        self.count("restored time");
        self.check_keys(&state)?;
        let now = self.time.now();
        let oldest = now - self.production.flags.retention.window.as_secs();
        let revision = state.revision();
        let (is_right, expected) = self.with_model(|model| {
            let expected = model.revision_at(seconds, now);
            let near = model.revisions_near(seconds, SKEW_SECONDS_MAX);
            let is_held =
                |it| model.claims.revisions.contains(&it) && it >= model.true_revision(oldest);
            let is_same_second = model.revisions_near(seconds, 0).contains(&revision)
                && model.has_steady_clock(seconds..=seconds);
            let is_right = match expected {
                Ok(expected) if expected == revision => !near.is_empty(),
                Ok(expected) if is_held(expected) && !model.is_dated_ahead(expected + 1, now) => {
                    is_same_second
                }
                Ok(_) | Err(_) => near.contains(&revision),
            };
            let is_true = model.true_revision(seconds) == revision && !near.is_empty();
            (is_right || is_true, expected)
        });
        require(is_right, "ExactTime", || {
            format!(
                "{seconds} gives revision {revision} of {}, and there it is {expected:?}",
                state.timeline()
            )
        })
    }

    fn check_revision(&mut self) -> CheckResult {
        let newest = self.production.replicated().model.revision();
        let revision = (newest + 1 - self.random.in_range(0..60)).max(1);
        let Ok(state) = self.restore(Choice::Current, Target::Revision(revision)) else {
            return Ok(());
        };
        let is_right = state.revision() == revision;
        require(is_right, "ExactRevision", || format!("{revision}: {:?}", state.point()))?;
        if let Some(target) = state.fixed_target() {
            let again = self.restore(Choice::Named(state.timeline().to_string()), target);
            let is_same = again.ok().is_none_or(|it| it.point() == state.point());
            require(is_same, "ExactRevision", || format!("{target:?} is not {:?}", state.point()))?;
        }
        self.check_keys(&state)
    }

    /// Every second of the window that was called saved can be restored.
    fn check_window(&mut self) -> CheckResult {
        let now = self.time.now();
        let seconds = now
            - self
                .random
                .below(self.production.flags.retention.window.as_secs() - SKEW_SECONDS_MAX);
        let replicated = self.production.replicated();
        let model = &replicated.model;
        let revision = model.true_revision(seconds);
        let is_saved = |revision| model.claims.revisions.contains(&revision);
        if !is_saved(revision) {
            return Ok(());
        }
        let has_claim =
            |range: std::ops::Range<u64>| model.claims.times.iter().any(|it| range.contains(it));
        let margin = 2 * self.interval_seconds() + 2 * SKEW_SECONDS_MAX;
        let is_covered = has_claim(0..seconds - margin)
            && has_claim(seconds + margin..u64::MAX)
            && !model.claims.gaps.iter().any(|gap| gap.contains(&seconds))
            && (revision - 3..=model.true_revision(now)).all(is_saved)
            && model.has_steady_clock(seconds - 2 * DAY..=now)
            && model.revision_at(seconds, now).is_ok_and(|it| it >= revision - 3);
        let is_first = model.states.first_key_value().is_some_and(|it| *it.0 == revision);
        drop(replicated);
        let by_time =
            (is_covered && !is_first && self.jumped == 0).then_some(Target::Time(seconds));
        for target in by_time.into_iter().chain([Target::Revision(revision)]) {
            self.count(if by_time == Some(target) { "promised time" } else { "promised revision" });
            let restored = self.restore(self.own_folder(), target).map(drop);
            require(restored.is_ok(), "WindowIsKept", || format!("{target:?}: {restored:?}"))?;
        }
        Ok(())
    }

    /// Each of the days on which something was called saved has a state that can be restored.
    fn check_days(&mut self) -> CheckResult {
        let days = self.production.flags.retention.days;
        if days == 0 {
            return Ok(());
        }
        let begin = (self.time.now() / DAY - self.random.below(days)) * DAY;
        let replicated = self.production.replicated();
        let model = &replicated.model;
        let times = &model.claims.times;
        let was_saved = times.first().is_some_and(|first| *first < begin)
            && times.iter().any(|it| (begin + HOUR..begin + DAY - HOUR).contains(it));
        let first = model.true_revision(begin - SKEW_SECONDS_MAX);
        let last = model.true_revision(begin + DAY);
        let has_steady_clock = model.jumps.iter().filter(|(at, _)| *at < begin).count() % 2 == 0
            && model.has_steady_clock(begin - DAY..=begin + 2 * DAY);
        drop(replicated);
        if !was_saved || !has_steady_clock {
            return Ok(());
        }
        self.count("promised day");
        let timelines = Timelines::read(&self.bucket().calm());
        let spans = timelines
            .and_then(|timelines| Ok(timelines.choose(&self.own_folder())?.timeline.spans()));
        let revisions = spans.iter().flatten().map(|span| span.first.to.revision.max(first));
        let mut revisions = revisions.filter(|revision| *revision <= last);
        let is_kept =
            revisions.any(|it| self.restore(self.own_folder(), Target::Revision(it)).is_ok());
        require(is_kept, "DaysAreKept", || {
            format!("none of revisions {first} to {last}, of day {begin}")
        })
    }

    /// The newest state can be restored if intact objects lead to it.
    fn check_paths(&mut self) -> CheckResult {
        let folder = self.production.timeline().to_string();
        let content = self.bucket().content();
        let mut newest = None;
        let mut links = Vec::new();
        for (file, _) in content.files(&folder) {
            let words: Vec<&str> = file.split('-').collect();
            let index = |at: usize| words[at].parse::<u64>().expect("an index");
            let link = match words[0] {
                "full" | "changes" | "merged" => (index(1), index(2), words[0]),
                "seen" => (index(1), index(1), words[0]),
                _ => continue,
            };
            newest = newest.max(Some(link.1));
            links.extend(
                Some(link).filter(|_| !content.rotten.contains(&format!("{folder}/{file}"))),
            );
        }
        links.sort_unstable();
        let fulls = links.iter().filter(|(.., kind)| *kind == "full");
        let mut reached: BTreeSet<u64> = fulls.map(|(index, ..)| *index).collect();
        for (from, to, kind) in links.into_iter().filter(|(from, to, _)| from < to) {
            let last = if kind == "merged" { to } else { from };
            reached.extend(reached.range(from..=last).next().map(|_| to));
        }
        drop(content);
        if !newest.is_some_and(|newest| reached.contains(&newest)) {
            return Ok(());
        }
        let restored = self.restore(self.own_folder(), Target::Newest);
        let state = restored.map_err(|error| format!("AnyPath: {error}"))?;
        if !state.detours().is_empty() {
            self.count("way around");
        }
        self.check_keys(&state)
    }

    /// No member calls the backups fresher than the last write that has arrived.
    fn check_ages(&mut self) -> CheckResult {
        let folder = self.production.timeline().to_string();
        let Some(written_at) = self.bucket().content().written_at.get(&folder).copied() else {
            return Ok(());
        };
        let now = self.time.now();
        let has_jumped = !self.production.replicated().model.jumps.is_empty();
        let margin = self.interval_seconds() + STEP_REQUESTS_MAX * DELAY_SECONDS_MAX;
        for number in self.production.uploading().filter(|_| !has_jumped) {
            let source = &self.production.members[number].source;
            let health = *source.health.lock();
            let age = health.age(source.now()).as_secs();
            let is_true = health.revision().unwrap_or(0) == 0 || written_at + age + margin >= now;
            require(is_true, "AgeIsTrue", || {
                format!(
                    "member {number} says {age} s, and the last write was {} s ago",
                    now - written_at
                )
            })?;
        }
        Ok(())
    }
}
