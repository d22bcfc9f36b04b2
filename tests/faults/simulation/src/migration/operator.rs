//! An operator who moves the data to the other side as soon as it has arrived, and repeats each command that fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kvorum_policy::migration::hand_over::{Facts, HandOver, Step};
use kvorum_policy::migration::take_over::Options;
use kvorum_policy::migration::{
    Outcome, PAUSED_ALARM, Phase, REPLAYING_ALARM, fence_id, is_fence_for,
};
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use openraft_rt::{AsyncRuntime, Instant};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::checker::Checker;
use super::cluster::{self, any_machine, change_alarm, read};
use super::etcd::Etcd;
use super::member::Mailbox;
use super::network::{CALL_TIME_MAX, TICK, strikes, take_step, up_to};
use crate::machine_id::MachineId;
use crate::runtime::{SimInstant, SimRuntime};
use crate::workload::connection::ClientWorld;
use crate::world::World;

pub(super) struct Operator {
    pub world: World,
    pub checker: Checker,
    pub mailboxes: BTreeMap<MachineId, Arc<Mutex<Mailbox>>>,
    /// False if the members cannot pass requests on, so that the first hand-over fences them for good.
    pub relays: bool,
}

impl Operator {
    /// Gives the command that fits the phase. None if it fails before its first step, or is killed.
    pub async fn give_command(&self) -> Option<()> {
        let world = &self.world;
        // This is read first: an etcd that is open while the cluster serves later on has been taken over from.
        let copy =
            self.checker.newest_etcd().filter(|it| !self.relays || it.state.lock().is_guarded);
        match (read(world, cluster::phase).await?, copy) {
            (Phase::REPLAYING | Phase::SWITCHING, _) => {
                let options =
                    Options { is_forced: strikes(world, 2), stops_etcd: strikes(world, 4) };
                let mailbox = &self.mailboxes[&any_machine(world)?];
                mailbox.lock().take_over = Some(options);
                world.sleep(Duration::from_secs(2)).await;
                mailbox.lock().take_over = None;
            }
            (_, Some(copy)) => self.hand_over(&copy).await?,
            (Phase::SERVING, None) => {
                let keys = read(world, cluster::keys).await?;
                self.checker.add(Etcd::restore(world, world.random(u64::MAX), keys));
            }
            (Phase::PAUSED, None) => {}
        }
        Some(())
    }

    /// Runs `kvorum migrate back`.
    async fn hand_over(&self, etcd: &Etcd) -> Option<()> {
        let world = &self.world;
        let is_guarded = etcd.call(|state| state.is_guarded).await?;
        let mut alarms =
            read(world, cluster::alarms).await.filter(|it| !it.contains(&REPLAYING_ALARM))?;
        alarms.retain(|alarm| is_fence_for(etcd.id, *alarm));
        let lag = read(world, cluster::revision).await? - etcd.revision().await?;
        let facts = Facts { is_guarded, is_fenced: !alarms.is_empty(), lag };
        if facts.outcome().is_some() {
            return None;
        }
        let fence = fence_id(etcd.id, world.random(1 << 16) as u16);
        alarms.insert(0, if self.relays { PAUSED_ALARM } else { fence });
        let mut attempt = HandOver::new(facts, self.relays);
        let begun = SimInstant::now();
        let outcome = loop {
            let step = attempt.step();
            if strikes(world, 40) {
                world.record_fault("command killed", format_args!("before {step:?}"));
                world.sleep(up_to(world, Duration::from_secs(20))).await;
                return None;
            }
            let limit = attempt.time_limit(begun.elapsed());
            let result = take_step(world, step, limit, self.step(step, etcd, &alarms)).await;
            if let Some(outcome) = attempt.advance(result, begun.elapsed()) {
                break outcome;
            }
        };
        let sign = match outcome {
            Outcome::Switched if self.relays => "hand-over done",
            Outcome::Switched => "hand-over done with a fence",
            Outcome::Aborted => "hand-over aborted",
            Outcome::RolledBack => "hand-over rolled back",
            Outcome::StillStopped => "hand-over left an alarm",
            Outcome::Undecided => "hand-over undecided",
        };
        world.record_fault(sign, format_args!("{facts:?}"));
        Some(())
    }

    /// Takes a step. `alarms` has that of this attempt, and then the fences of earlier ones.
    async fn step(&self, step: Step, etcd: &Etcd, alarms: &[u64]) -> Option<()> {
        let world = &self.world;
        match step {
            Step::AwaitOperator | Step::ReduceLag | Step::Drain => {
                let keys = read(world, cluster::keys).await?;
                // A request makes only the revisions that the etcd lacks when it arrives.
                etcd.call(|state| state.keys.extend(keys.into_iter().skip(state.keys.len())))
                    .await?;
            }
            Step::Compare | Step::CompareInPause => world.sleep(up_to(world, 10 * TICK)).await,
            Step::CheckRevision => _ = etcd.revision().await?,
            Step::SetUpstream => {
                for (id, mailbox) in &self.mailboxes {
                    world.member(*id).filter(|member| !cluster::phase(member).is_replaying)?;
                    mailbox.lock().upstream = Some(etcd.clone());
                }
            }
            Step::Pause => change_alarm(world, alarms[0], AlarmAction::Activate).await?,
            Step::OrderCommit => self.order_commit().await?,
            Step::AwaitLeader => loop {
                match read(world, cluster::phase).await {
                    Some(phase) if !phase.is_paused => return phase.is_replaying.then_some(()),
                    _ => world.sleep(TICK).await,
                }
            },
            Step::OpenEtcd => etcd.open().await?,
            Step::Resume => {
                for alarm in alarms {
                    change_alarm(world, *alarm, AlarmAction::Deactivate).await?;
                }
            }
        }
        Some(())
    }

    async fn order_commit(&self) -> Option<()> {
        let world = &self.world;
        for mailbox in self.mailboxes.values().cycle() {
            if read(world, cluster::phase).await.is_some_and(|phase| phase != Phase::PAUSED) {
                break;
            }
            let (reply, refused) = oneshot::channel();
            mailbox.lock().order = Some(reply);
            if strikes(world, 8) {
                world.record_fault("pause disarmed", "by an impatient colleague");
                world.sleep(up_to(world, TICK)).await;
                change_alarm(world, PAUSED_ALARM, AlarmAction::Deactivate).await;
            }
            if SimRuntime::timeout(CALL_TIME_MAX, refused).await == Ok(Ok(true)) {
                return None;
            }
        }
        Some(())
    }
}
