//! The leader's loop while its cluster follows the etcd: changes, polls, and requests to take over.

use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use kvorum_machine::MachineReader;
use tracing::{debug, info};

use super::changes::Changes;
use super::compare::Replica;
use super::control::{TakeOver, TakeOvers};
use super::error::{MigrateError, Result};
use super::fence;
use super::follower::Follower;
use super::take_over::{Prepared, prepare};
use crate::api::relay::{Phase, wait_until};

/// The phase in which a cluster follows.
pub(super) const FOLLOWS: Phase = Phase { is_following: true, is_paused: false };

impl Follower<'_> {
    /// Follows until a take-over has ended, in whichever way, or somebody else has changed the phase.
    pub(super) async fn run(&self, take_overs: &mut TakeOvers) -> Result<()> {
        let (source, target) = (self.source, self.target);
        target.end_quota_alarms().await?;
        fence::lift(source, target, source.corrupt_alarms().await?).await?;
        if target.check_following()?.is_paused {
            target.set_phase(FOLLOWS).await?;
        }
        info!(from = target.revision() + 1, etcd = source.endpoints(), "following the etcd");
        let mut changes = Changes::after(source, target.revision());
        let (mut polls, mut polling) = (0, self.poll(0).boxed_local());
        let mut take_over: Option<TakeOver> = None;
        let mut preparing: LocalBoxFuture<'_, Result<Prepared>> = pending().boxed_local();
        let has_other_phase = |state: &MachineReader| Phase::of(&state.alarms()) != FOLLOWS;
        let mut phase_changed = wait_until(&target.member, has_other_phase).boxed_local();
        loop {
            tokio::select! {
                revisions = changes.next() => self.replay(&revisions?).await?,
                polled = &mut polling => {
                    match polled {
                        Ok(polled) => self.apply_polled(polled).await?,
                        Err(error) => debug!(%error, "cannot poll the etcd"),
                    }
                    polls += 1;
                    polling = self.poll(polls).boxed_local();
                }
                request = take_overs.next() => match take_over {
                    Some(_) => request.finish(Err(MigrateError::Busy)),
                    None => {
                        preparing = prepare(self, request.options, request.reporter()).boxed_local();
                        take_over = Some(request);
                    }
                },
                prepared = &mut preparing => {
                    preparing = pending().boxed_local();
                    let mut request = take_over.take().expect("it was prepared");
                    match prepared {
                        Ok(prepared) => {
                            let taken = self.take_over(&mut changes, &mut request, prepared).await;
                            request.finish(taken);
                            return Ok(());
                        }
                        Err(error) => request.finish(Err(error)),
                    }
                }
                () = target.deposed() => return Err(MigrateError::NotLeader),
                _ = &mut phase_changed => return target.check_following().map(drop),
            }
        }
    }
}
