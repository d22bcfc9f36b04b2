//! The task beside each member. It runs in the member's process, and so is killed and paused with it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_policy::migration::member::{self as policy, Action, Duties, Duty, Facts, LeaderFacts};
use kvorum_policy::migration::take_over::{Options, Step, TakeOver};
use kvorum_policy::migration::{Outcome, Phase, fence_id};
use openraft_rt::{AsyncRuntime, Instant};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::cluster::{Term, phase, revision};
use super::etcd::Etcd;
use super::network::{TICK, take_step, up_to};
use crate::machine_id::MachineId;
use crate::runtime::{SimInstant, SimRuntime};
use crate::workload::connection::ClientWorld;
use crate::world::{SimMember, World};

/// The interface between the operator and the task on one machine. It outlives the member's process.
#[derive(Default)]
pub(super) struct Mailbox {
    /// The etcd that the member's data directory names.
    pub upstream: Option<Etcd>,
    pub take_over: Option<Options>,
    /// The order to commit a hand-over. The reply is true if the leader refuses it.
    pub order: Option<oneshot::Sender<bool>>,
}

/// Starts the task with each run of the member on a machine.
pub(super) async fn supervise(world: World, id: MachineId, mailbox: Arc<Mutex<Mailbox>>) {
    loop {
        world.sleep(TICK).await;
        let Some((member, mut connection)) = world.member(id).zip(world.connection(id)) else {
            continue;
        };
        world.spawn_on(
            id,
            Task { world: world.clone(), id, member, mailbox: mailbox.clone() }.run().boxed(),
        );
        drop(connection.closed.wait_for(|is_closed| *is_closed).await);
    }
}

struct Task {
    world: World,
    id: MachineId,
    member: SimMember,
    mailbox: Arc<Mutex<Mailbox>>,
}

impl Task {
    async fn run(self) {
        while self.member.read_barrier().await.is_err() {
            SimRuntime::sleep(TICK).await;
        }
        let mut duties = Duties::default();
        loop {
            // After a failure the member decides again.
            self.do_duty(&mut duties).await;
            SimRuntime::sleep(TICK).await;
        }
    }

    fn facts(&self) -> Facts {
        Facts {
            phase: phase(&self.member),
            is_leader: self.member.status().is_leader,
            knows_upstream: self.mailbox.lock().upstream.is_some(),
        }
    }

    async fn do_duty(&self, duties: &mut Duties) -> Option<()> {
        match duties.decide(self.facts(), Duration::from_nanos(SimInstant::now().0)) {
            Duty::Replay => self.lead().await?.replay().await?,
            Duty::Relay => {
                self.mailbox.lock().take_over?;
                let _ = self.member.request_leadership().await;
            }
            Duty::AvoidLeadership if self.member.status().is_leader => {
                let next = policy::next_leader(
                    self.member.status().id,
                    self.member.reachable().into_iter(),
                )?;
                self.world.record_fault("leader without upstream", self.id);
                self.member.transfer_leadership(Some(next)).await.ok()?;
            }
            Duty::AvoidLeadership => {}
            Duty::EndPause => {
                let term = Term::begin(&self.member).await?;
                if phase(&self.member) == Phase::PAUSED {
                    term.write(&[], Phase::SERVING).await?;
                    self.world.record_fault("abandoned pause ended", self.id);
                }
            }
            Duty::ForgetUpstream => *self.mailbox.lock() = Mailbox::default(),
            Duty::AwaitOrders => {
                let reply = self.mailbox.lock().order.take().filter(|it| !it.is_closed())?;
                let leader = self.lead().await?;
                match leader.facts().await.and_then(|facts| policy::commit_hand_over(&facts).ok()) {
                    Some(actions) => leader.carry_out(actions).await?,
                    None => reply.send(true).ok()?,
                }
            }
        }
        Some(())
    }

    async fn lead(&self) -> Option<Leader<'_>> {
        let etcd = self.mailbox.lock().upstream.clone()?;
        Some(Leader { task: self, term: Term::begin(&self.member).await?, etcd })
    }
}

struct Leader<'a> {
    task: &'a Task,
    term: Term,
    etcd: Etcd,
}

impl Leader<'_> {
    async fn facts(&self) -> Option<LeaderFacts> {
        let member = &self.term.member;
        Some(LeaderFacts {
            cluster: member.status().cluster.0,
            phase: phase(member),
            revision: revision(member),
            is_way_back: true,
            is_guarded: self.etcd.call(|state| state.is_guarded).await?,
            etcd_alarms: self.etcd.alarms().await?,
            etcd_revision: self.etcd.revision().await?,
        })
    }

    async fn carry_out(&self, actions: Vec<Action>) -> Option<()> {
        for action in actions {
            let (sign, done) = match action {
                Action::OpenEtcd => ("etcd opened", self.etcd.open().await),
                Action::ConfirmLeadership => ("leadership confirmed", self.term.flush().await),
                Action::LiftFence(id) => ("stale fence lifted", self.etcd.end_alarm(id).await),
                Action::Enter(Phase::SERVING) => {
                    ("commit undone", self.term.write(&[], Phase::SERVING).await)
                }
                Action::Enter(phase) => ("phase entered", self.term.write(&[], phase).await),
            };
            done?;
            self.task.world.record_fault(sign, format_args!("{}: {action:x?}", self.task.id));
        }
        Some(())
    }

    /// Replays the etcd until the term, the phase or a take-over ends.
    async fn replay(&self) -> Option<()> {
        let facts = self.facts().await?;
        self.carry_out(policy::recover(&facts)).await?;
        while self.term.leads() && phase(&self.term.member) == Phase::REPLAYING {
            self.catch_up().await?;
            self.carry_out(policy::lift_fences(facts.cluster, &self.etcd.alarms().await?)).await?;
            let request = self.task.mailbox.lock().take_over.take();
            if let Some(options) = request {
                self.take_over(options).await;
                break;
            }
            SimRuntime::sleep(4 * TICK).await;
        }
        Some(())
    }

    async fn catch_up(&self) -> Option<()> {
        let count = revision(&self.term.member) as usize - 1;
        let keys =
            self.etcd.call(move |state| state.keys.get(count..).map(<[_]>::to_vec)).await??;
        let phase = Some(phase(&self.term.member)).filter(|phase| phase.is_replaying)?;
        if keys.is_empty() { Some(()) } else { self.term.write(&keys, phase).await }
    }

    async fn take_over(&self, options: Options) {
        let Task { world, id, member, .. } = self.task;
        let fence = fence_id(member.status().cluster.0, world.random(1 << 16) as u16);
        let mut attempt = TakeOver::new(options);
        let begun = SimInstant::now();
        let outcome = loop {
            let step = attempt.step();
            let limit = attempt.time_limit(begun.elapsed());
            let result = take_step(world, (id, step), limit, self.step(step, fence)).await;
            if let Some(outcome) = attempt.advance(result, begun.elapsed()) {
                break outcome;
            }
        };
        let sign = match outcome {
            Outcome::Switched => "take-over done",
            Outcome::Aborted => "take-over aborted",
            Outcome::RolledBack => "take-over rolled back",
            Outcome::StillStopped => "take-over left a fence",
            Outcome::Undecided => "take-over undecided",
        };
        world.record_fault(sign, id);
    }

    async fn step(&self, step: Step, fence: u64) -> Option<()> {
        let Task { world, member, .. } = self.task;
        match step {
            // Comparisons only take time here: it is for the checker to find a difference.
            Step::Compare | Step::CompareInPause => world.sleep(up_to(world, 10 * TICK)).await,
            Step::StopEtcd => world.sleep(up_to(world, Duration::from_secs(12))).await,
            Step::CheckHealth | Step::CheckClients | Step::CopyUsers | Step::RecheckClients => {
                _ = self.etcd.revision().await?
            }
            Step::ReduceLag | Step::Drain => self.catch_up().await?,
            Step::Pause => self.term.write(&[], Phase::SWITCHING).await?,
            Step::Fence => self.etcd.raise_alarm(fence).await?,
            Step::Commit(phase) => self.term.write(&[], phase).await?,
            Step::ConfirmCommit => {
                member.read_barrier().await.ok().filter(|()| !phase(member).is_replaying)?
            }
            Step::Resume => self.term.write(&[], Phase::SERVING).await?,
            Step::LiftFence => self.etcd.end_alarm(fence).await?,
        }
        Some(())
    }
}
