//! The automatic restore of a starting member, as the server makes it, and the rules for it:
//!
//! - It neither begins nor takes the bucket over beside a cluster that is still uploading.
//! - It brings back the newest state that the lost cluster has called restorable, or a later one.

use std::sync::Arc;

use futures_util::FutureExt;
use kvorum_backup::{
    AutomaticRestore, Decision, Error, Location, RestoreFlags, Restored, TimelineId, Watch, Watched,
};
use kvorum_consensus::{
    BackupWait, Bootstrap, Clock, Directory, Identity, Takeover, TakeoverError, bootstrap_member,
};
use kvorum_machine::{EmptyState, InitialState};
use kvorum_types::ClusterId;
use parking_lot::Mutex;

use super::claims::Claim;
use crate::machine_id::MachineId;
use crate::runtime::blocking;
use crate::workload::connection::ClientWorld;
use crate::world::{World, nanos};

/// A restore watches for three heartbeats. The checker asks for two, because clocks drift and requests take time.
const SILENT_HEARTBEATS_MIN: u32 = 2;

/// The automatic restore of one start.
pub(in crate::world) struct Restorer {
    world: World,
    id: MachineId,
    location: Location,
    clock: Clock,
    watch: Mutex<Watch>,
    /// The decision that allows a restore, and the world's time at which its listing began.
    decided: Mutex<Option<(Decision, u64)>>,
}

/// A restore whose files are complete.
struct Attempt {
    takeover: kvorum_backup::Takeover,
    /// The timeline and the revision that were restored. None for an empty state.
    source: Option<(TimelineId, i64)>,
    decided_at: u64,
}

impl Restorer {
    pub(in crate::world) fn new(world: &World, id: MachineId) -> Arc<Restorer> {
        let clock = world.state().nodes[&id].clock();
        Arc::new(Restorer {
            world: world.clone(),
            id,
            location: world.bucket_from(id),
            clock,
            watch: Mutex::default(),
            decided: Mutex::default(),
        })
    }

    pub(in crate::world) async fn watch(self: Arc<Self>) -> Result<(), BackupWait> {
        let began_at = self.world.now();
        let this = self.clone();
        let polled = blocking(move || {
            let now = this.world.unix_seconds();
            this.watch.lock().poll(&this.settings(), &this.location, &|| this.clock.now(), now)
        });
        let polled = polled.await;
        self.world.state().backups.is_ambiguous = matches!(polled, Err(Error::Ambiguous { .. }));
        match polled {
            Ok(Watched::Quiet(decision)) => {
                *self.decided.lock() = Some((decision, began_at));
                Ok(())
            }
            Ok(Watched::Waiting { reason, time }) => {
                self.world.record(format_args!("{} waits: {reason}", self.id));
                Err(BackupWait::Watching { reason, time })
            }
            Err(error) => {
                self.world.record(format_args!("{} cannot restore: {error}", self.id));
                Err(BackupWait::Failed(error.to_string()))
            }
        }
    }

    pub(in crate::world) async fn restore(
        self: Arc<Self>,
        identity: Identity,
    ) -> Result<Takeover, String> {
        let (decision, decided_at) =
            self.decided.lock().take().expect("a restore follows its watch");
        self.world.record_fault("backups: restore begun", self.id);
        self.world.state().backups.restore_count += 1;
        self.check_silence("a restore begins", decided_at, decided_at);
        let this = self.clone();
        let attempt = blocking(move || this.create(identity, decision, decided_at)).await?;
        let attempt = Arc::new(attempt);
        let world = self.world.clone();
        let id = self.id;
        Ok(Arc::new(move || {
            let this = Restorer::new(&world, id);
            let attempt = attempt.clone();
            blocking(move || this.take_over(&attempt)).boxed()
        }))
    }

    fn settings(&self) -> AutomaticRestore {
        let named = self.world.state().backups.named_cluster.as_ref().map(ClusterId::to_string);
        let has_backups = self.world.profile().switches.backups.is_some();
        AutomaticRestore {
            flags: RestoreFlags { named, ignored: Vec::new() },
            may_start_empty: !has_backups,
            takes_over: has_backups,
            ..AutomaticRestore::default()
        }
    }

    fn create(
        &self,
        identity: Identity,
        decision: Decision,
        decided_at: u64,
    ) -> Result<Attempt, String> {
        let Identity { cluster, member, initial_members: members, .. } = identity;
        let now = self.world.unix_seconds();
        let fetched =
            self.settings().fetch(&self.location, decision, cluster, now, Arc::new(|_, _| {}));
        let Restored { state, bump, takeover } = fetched.map_err(|error| error.to_string())?;
        let bootstrap = Bootstrap {
            cluster,
            member,
            members,
            bump_revision: bump,
            mark_compacted: bump > 0,
            is_attempt: true,
        };
        let Directory { disk, member_dir, wal_dir } =
            self.world.directory(self.id).expect("a run ends with its machine");
        let initial: &dyn InitialState = state.as_ref().map_or(&EmptyState, |state| state);
        let options = self.world.profile().wal.clone();
        bootstrap_member(disk, &member_dir, &wal_dir, options, initial, bootstrap)
            .map_err(|error| error.to_string())?;
        let source = state.map(|state| (state.timeline(), state.point().revision));
        Ok(Attempt { takeover, source, decided_at })
    }

    fn take_over(&self, attempt: &Attempt) -> Result<(), TakeoverError> {
        let began_at = self.world.now();
        let expected = self.world.expected_claim();
        match self.settings().take_over(
            &self.location,
            &attempt.takeover,
            self.world.unix_seconds(),
        ) {
            Ok(_) => {
                self.world.state().backups.takeover_count += 1;
                self.world
                    .record_fault("backups: taken over", format_args!("{:?}", attempt.source));
                self.check_silence("a restore takes over", attempt.decided_at, began_at);
                expected.inspect(|claim| self.check_source(attempt.source, claim));
                Ok(())
            }
            Err(error @ Error::Overtaken(_)) => {
                self.world.record_fault("backups: restore overtaken", &error);
                Err(TakeoverError::Overtaken(error.to_string()))
            }
            Err(error) => Err(TakeoverError::Failed(error.to_string())),
        }
    }

    /// The replaced cluster must have uploaded nothing from two heartbeats before the decision until `until`.
    fn check_silence(&self, step: &str, decided_at: u64, until: u64) {
        let Some(replaced) = self.world.state().backups.predecessor.clone() else { return };
        let silence = nanos(SILENT_HEARTBEATS_MIN * self.world.heartbeat_interval());
        let times = decided_at.saturating_sub(silence)..until;
        let alive_at =
            replaced.state().backups.alive_at.iter().copied().rfind(|at| times.contains(at));
        if let Some(at) = alive_at {
            self.world
                .record_error(format_args!("{step} beside a cluster that uploads: at {at} ns"));
        }
    }

    /// Each restore raises the revision, so a timeline that is later than the expected one has a higher revision.
    fn check_source(
        &self,
        source: Option<(TimelineId, i64)>,
        Claim { timeline, point, .. }: &Claim,
    ) {
        let is_right =
            source.is_some_and(|(restored, revision)| match restored.cluster == timeline.cluster {
                true => restored == *timeline && revision >= point.revision,
                false => revision > point.revision,
            });
        if !is_right {
            self.world.record_error(format_args!(
                "a restore brings back an old state: {source:?}, and not {timeline} at {point:?}"
            ));
        }
    }
}

impl World {
    /// The state that the operator wants back: the newest claim of an earlier cluster on these machines, or else of the lost one.
    pub(super) fn expected_claim(&self) -> Option<Claim> {
        let state = self.state();
        let of_predecessor =
            || state.backups.predecessor.as_ref()?.state().backups.newest_claim.clone();
        state.backups.newest_claim.clone().or_else(of_predecessor)
    }
}
