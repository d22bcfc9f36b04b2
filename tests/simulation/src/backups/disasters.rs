//! Restores: automatic ones after the loss of all disks, those of an operator, and test copies.

use std::time::Duration;

use kvorum_backup::{
    AutomaticRestore, BUMP_REVISION, Choice, Fetched, Point, Pruning, Target, TimelineId, Timelines,
};
use kvorum_types::ClusterId;

use super::cluster::Cluster;
use super::model::{Model, SKEW_SECONDS_MAX};
use super::time::{DAY, HOUR};
use super::world::{End, Verdict, World, require};

impl World {
    /// Starts a copy of an earlier or the newest state, with the flags of production. An earlier copy ends.
    pub(super) fn make_copy(&mut self) -> Verdict {
        let time = self.random.in_range(self.began..=self.time.now());
        let target = if self.random.coin() { Target::Newest } else { Target::Time(time) };
        self.copy = None;
        let Ok(state) = self.restore(self.own_cluster(), target) else { return Ok(()) };
        self.tell("test copy", format!("{target:?}"));
        let id = ClusterId(self.random.number());
        // One that is restored automatically takes itself for the heir.
        if target == Target::Newest && self.random.coin() {
            self.tell("copy claims to be the heir", "");
            state.record_heir(&self.bucket().calm(), id, 0).expect("the bucket is calm");
        }
        let mut copy = self.start_copy(id, &state);
        copy.put(8);
        self.copy = Some(copy);
        self.is_unclear = true;
        Ok(())
    }

    pub(super) fn lose_all_disks(&mut self) -> Verdict {
        self.tell("all disks are lost", "");
        let lost_at = self.time.now();
        // Nobody leads or uploads any more.
        self.production.elect(None, 0);
        (0..3).for_each(|number| self.production.restart(number));
        if self.random.one_in(3) {
            self.make_copy()?;
        }
        let seconds = self.random.below(2 * DAY);
        self.pass(seconds);
        let mut restored = self.restore_automatically(lost_at, &[])?;
        if restored.is_none() && self.random.coin() {
            restored = self.restore_automatically(lost_at, &self.copies.clone())?;
            self.tell("copies are ignored", restored.is_some());
        }
        match restored {
            Some((state, bump)) => {
                let id = ClusterId(self.random.number());
                let location = self.bucket().connect(true).location();
                let is_recorded = state.record_heir(&location, id, bump).is_ok();
                self.is_unclear |= !is_recorded;
                let heir = self.start(id, &state, bump);
                self.replace_production(heir);
                if is_recorded { self.judge_second_loss(id) } else { Ok(()) }
            }
            None => self.restore_by_hand(),
        }
    }

    pub(super) fn prune(&mut self) -> Verdict {
        let location = self.bucket().calm();
        let timelines = Timelines::read(&location).expect("the bucket is calm");
        let Ok(pruning) = Pruning::of(&timelines, &self.own_folder(), self.time.now()) else {
            return Ok(());
        };
        let connection = self.bucket().connect(false);
        let requests = self.random.coin().then(|| self.random.below(200));
        *connection.requests_left.lock() = requests;
        let pruned = pruning.run(&connection.location());
        self.tell("prune", format!("{} folders: {pruned:?}", pruning.removed.len()));
        Ok(())
    }

    /// If an heir is lost before its first upload, a restore asks, and then uses none of its revisions again.
    fn judge_second_loss(&mut self, heir: ClusterId) -> Verdict {
        let run = |ignored: &[ClusterId]| {
            let location = self.bucket().calm();
            let restore = self.automatic_restore(ignored);
            restore.run(&location, self.time.now(), std::sync::Arc::new(|_, _| {}))
        };
        require(run(&self.copies).is_err(), "LostHeirCounts", || format!("{heir} is passed over"))?;
        let Ok(Some((state, bump))) = run(&[&self.copies[..], &[heir]].concat()) else {
            return require(self.is_unclear, "LostHeirCounts", || {
                format!("{heir} cannot be ignored")
            });
        };
        let revision = state.point().revision + bump.cast_signed();
        let served = self.production.replicated().model.revision();
        require(revision > served, "LostHeirCounts", || {
            format!("revision {revision} is used again")
        })
    }

    fn automatic_restore(&self, ignored: &[ClusterId]) -> AutomaticRestore {
        AutomaticRestore {
            cluster: self.named.map(|timeline| timeline.cluster.to_string()),
            ignored: ignored.iter().map(ToString::to_string).collect(),
            members_fingerprint: self.production.flags.members_fingerprint,
            identities: self.identities.clone(),
            ..AutomaticRestore::default()
        }
    }

    /// The state, and the number by which its revision is raised. None if the restore waits for a person.
    fn restore_automatically(
        &mut self,
        lost_at: u64,
        ignored: &[ClusterId],
    ) -> Result<Option<(Fetched, u64)>, End> {
        let age_max = self.random.coin().then_some(DAY);
        let restore = AutomaticRestore {
            age_max: age_max.map(Duration::from_secs),
            ..self.automatic_restore(ignored)
        };
        let now = self.time.now();
        let restored = restore.run(&self.bucket().calm(), now, std::sync::Arc::new(|_, _| {}));
        let replicated = self.production.replicated();
        let Model { timeline, claims, jumps, .. } = &replicated.model;
        let saved = claims.revisions.last().copied();
        let (state, bump) = match restored {
            Ok(state) => state.expect("it may not start empty"),
            Err(error) => {
                let is_stale = claims.times.last().is_none_or(|it| now - it > DAY - HOUR);
                let may_be_old = age_max.is_some() && (is_stale || !jumps.is_empty());
                let has_reason = self.is_unclear || may_be_old || saved.is_none();
                require(has_reason, "RestoresByItself", || error.to_string())?;
                return Ok(None);
            }
        };
        let is_recent = age_max.is_none_or(|it| now - lost_at <= it + SKEW_SECONDS_MAX);
        let has_jumped =
            self.earlier.iter().chain([&replicated.model]).any(|it| !it.jumps.is_empty());
        require(is_recent || has_jumped, "MaxAge", || format!("{} s", now - lost_at))?;
        let has_all =
            saved.is_none_or(|it| state.timeline() == *timeline && state.point().revision >= it);
        require(has_all, "TakesProduction", || {
            format!("{} {:?}", state.timeline(), state.point())
        })?;
        drop(replicated);
        self.judge_keys(&state)?;
        self.count("automatic restore");
        Ok(Some((state, bump)))
    }

    /// Restores two members and starts them, and then the third one.
    fn restore_by_hand(&mut self) -> Verdict {
        let state = self.restore(self.own_cluster(), Target::Newest);
        let state = state.map_err(|_| End::NothingToRestore)?;
        self.judge_keys(&state)?;
        let token = self.random.number();
        let cluster_of =
            |timeline: TimelineId, point: Point| ClusterId(token ^ timeline.history ^ point.index);
        let id = cluster_of(state.timeline(), state.point());
        let is_heir = !self.random.one_in(4);
        self.tell("restore by hand", format!("as heir: {is_heir}"));
        let location = self.bucket().calm();
        let bump = if self.random.coin() { BUMP_REVISION } else { 0 };
        if is_heir {
            state.record_heir(&location, id, bump).expect("the bucket is calm");
        }
        let cluster = self.start(id, &state, bump);
        self.replace_production(cluster);
        self.is_unclear |= !is_heir;
        self.named = self.is_unclear.then(|| self.production.timeline());
        self.settle();
        let timelines = Timelines::read(&location).expect("the bucket is calm");
        let third = timelines.refuse_second_cluster(Target::Newest, &cluster_of);
        let third = third.and_then(|()| self.restore(Choice::Only, Target::Newest));
        let joins = third.ok().is_none_or(|it| cluster_of(it.timeline(), it.point()) == id);
        require(joins, "OneCluster", || "the third member has another cluster id".to_owned())
    }

    fn replace_production(&mut self, heir: Cluster) {
        let lost = std::mem::replace(&mut self.production, heir);
        let mut replicated = lost.replicated();
        let blank = Model::new(replicated.model.timeline, 0, Default::default(), Vec::new(), 0);
        self.earlier.push(std::mem::replace(&mut replicated.model, blank));
        self.jumped = 0;
    }
}
