//! Takes a member of an automatic restore to the end of its attempt, or aborts the attempt.

use std::sync::Arc;

use kvorum_policy::lifecycle::{Action, AttemptEnd, Event, Exit};

use super::Admission;
use crate::environment::{Environment, FatalError};
use crate::member::files::formats::RESTORING;
use crate::raft::TakeoverError;

impl<E: Environment> Admission<E> {
    /// Returns only if the member has to exit, or its disk fails. Call it once the member votes.
    pub(super) async fn run_attempt(&self) -> Result<Exit, FatalError> {
        let attempt = &self.raft.attempt;
        // A member without a record learns from its first configuration whether it has joined an attempt.
        while attempt.quorum() == 0 && !self.raft.is_in_attempt() {
            if self.raft.is_past_any_attempt() {
                return std::future::pending().await;
            }
            E::sleep(self.raft.heartbeat_interval()).await;
        }
        let mut asks_at = self.raft.now() + self.raft.election_timeout();
        let mut had_leader_at = self.raft.now();
        loop {
            // An answer counts only for the decision right after it.
            let mut answers = None;
            if self.raft.now() >= asks_at {
                answers = Some(self.pilot.ask_about_attempt().await);
                asks_at = self.raft.now() + self.raft.election_timeout();
            }
            if self.raft.leader().is_some() {
                had_leader_at = self.raft.now();
            }
            let facts = self.pilot.attempt_facts(answers, self.raft.now() - had_leader_at);
            match self.decide(Event::Attempt(&facts)) {
                Action::EndAttempt => self.pilot.end_attempt().await,
                Action::Serve => {
                    tracing::info!(
                        "autopilot: a majority of the initial members votes: serving clients"
                    );
                    attempt.set_quorum(0);
                    return std::future::pending().await;
                }
                Action::TakeOver if !self.take_over().await? => return Ok(Exit::AttemptLost),
                Action::Exit(exit) => return Ok(exit),
                Action::Wait(wait) => *attempt.wait.lock() = Some(wait.to_string()),
                _ => {}
            }
            E::sleep(self.raft.heartbeat_interval() / 4).await;
        }
    }

    /// False if the attempt is lost. After a failed request it is still pending, and tries again.
    async fn take_over(&self) -> Result<bool, FatalError> {
        let attempt = &self.raft.attempt;
        // The start sets it right after the member is open.
        let Some(takeover) = attempt.takeover.get() else { return Ok(true) };
        match takeover().await {
            Ok(()) => {
                // From the first promotion on, a restart must keep the data.
                let directory = self.directory.clone();
                let removed = self.transfers.run(move || directory.remove(&RESTORING)).await;
                removed.flatten().map_err(|error| FatalError::File(Arc::new(error)))?;
                attempt.set_must_take_over(false);
            }
            Err(TakeoverError::Overtaken(reason)) => {
                tracing::warn!(
                    reason,
                    "autopilot: the restored cluster must not become current; see the reason"
                );
                return Ok(false);
            }
            Err(TakeoverError::Failed(error)) => {
                if let Some(suppressed) = self.raft.may_warn("takeover") {
                    tracing::warn!(
                        error,
                        suppressed,
                        "autopilot: cannot record the restored cluster as current, retrying; check the backup location"
                    );
                }
                *attempt.wait.lock() =
                    Some(format!("cannot record the restored cluster as current: {error}"));
                E::sleep(self.raft.election_timeout()).await;
            }
        }
        Ok(true)
    }

    /// Marks the data as that of an interrupted restore, which the next start discards.
    pub(super) async fn abort_attempt(&self) -> FatalError {
        // An empty peer remembers who has called it, and forgets a caller once the caller's URL answers as empty. A call names
        // no URL, but this request does.
        self.pilot.ask_about_attempt().await;
        // While Raft runs, a leader may still send the end of the attempt, and count on this member's copy of it. So Raft stops
        // first, and the log is checked again. If it has the end now, the member starts again with its data.
        self.raft.attempt.set_aborting();
        let has_stopped = self.raft.openraft.shutdown().await.is_ok();
        if !has_stopped || self.raft.attempt_end() != AttemptEnd::Absent {
            return FatalError::NotAdmitted;
        }
        tracing::warn!(
            "autopilot: this restore cannot be completed, and has served no client: starting again empty, no action needed"
        );
        let directory = self.directory.clone();
        let id = self.raft.id;
        match self.transfers.run(move || directory.mark_attempt_as_lost(id)).await.flatten() {
            Ok(()) => FatalError::NotAdmitted,
            Err(error) => FatalError::File(Arc::new(error)),
        }
    }
}
