//! The task that lets a member vote, or stops it.

use std::sync::Arc;
use std::time::Duration;

use kvorum_policy::lifecycle::{Action, Event, Exit, Opened, State};
use kvorum_types::Position;
use openraft::async_runtime::Select2;

use super::Admission;
use crate::environment::{Divergence, Environment, FatalError};
use crate::member::files::formats::{OUTDATED, UNUSABLE};

/// The interval for checking whether all requests for changes of members are answered.
const ANSWER_INTERVAL: Duration = Duration::from_millis(5);

impl<E: Environment> Admission<E> {
    /// Decides what the member may do from its first moment on, and returns the task that does the rest. Call it before Raft
    /// runs. `force_entry` is the last entry of a force, if that entry is not applied yet.
    pub(crate) fn begin(self, force_entry: Option<Position>) -> impl Future<Output = ()> + Send {
        let action = self.decide(Event::Opened(Opened {
            has_peers: self.has_peers(),
            has_new_urls: self.old_urls().is_some(),
            has_pending_force: force_entry.is_some(),
        }));
        self.health.wait_reasons.set_state(self.state.lock().name());
        self.raft.admitted.send_replace(action == Action::Vote);
        // A wiped or outdated disk may have forgotten a vote, so it stands in no election yet. A forced member elects itself.
        let may_stand = matches!(action, Action::Vote | Action::ApplyForce);
        self.raft.openraft.runtime_config().elect(may_stand);
        // A member that may be a copy must not disturb the peers of its original.
        if matches!(action, Action::AskAtOldAddress | Action::ApplyForce) {
            self.peers.dialer.forbid_calls();
        }
        async move {
            let admitting = Box::pin(self.admit(action, force_entry));
            let error = match E::select2(admitting, Box::pin(self.watch_refusals())).await {
                Select2::First(Ok(exit)) | Select2::Second(exit) => self.exit(exit).await,
                Select2::First(Err(error)) => error,
            };
            self.raft.stop.fail(error);
        }
    }

    /// Carries out actions until the member votes. Returns only if the member has to exit instead, or its disk fails.
    async fn admit(
        &self,
        mut action: Action,
        force_entry: Option<Position>,
    ) -> Result<Exit, FatalError> {
        loop {
            action = match action {
                Action::AskAboutFirstStart => self.ask_about_first_start().await,
                Action::AskAtOldAddress => self.ask_at_old_address().await,
                Action::AskAboutDisk => self.ask_about_disk().await,
                Action::ApplyForce => self.apply_force(force_entry).await,
                Action::Exit(exit) => return Ok(exit),
                Action::Vote | Action::WriteFirstEntry => break,
                action => unreachable!("{action:?} in a running member"),
            };
        }
        if matches!(*self.state.lock(), State::Outdated { .. }) {
            // Once this member has voted again, the file would stop its next start for a promise that no longer holds.
            let directory = self.directory.clone();
            let removed = self.transfers.run(move || directory.remove(&OUTDATED)).await.flatten();
            removed.map_err(|error| FatalError::File(Arc::new(error)))?;
        }
        let has_first_entry = action == Action::WriteFirstEntry && self.write_first_entry().await;
        let state = action.leads_to(&self.state.lock());
        self.health.wait_reasons.set_state(state.name());
        *self.state.lock() = state;
        self.health.wait_reasons.clear_at_start();
        self.peers.dialer.allow_calls();
        self.raft.set_admitted();
        if has_first_entry {
            self.stand_again().await;
        }
        self.run_attempt().await
    }

    /// Records the state in which the member exits, and returns the error for its program.
    async fn exit(&self, exit: Exit) -> FatalError {
        let exit = match self.decide(Event::Exiting(self.raft.attempt_end())) {
            Action::Exit(instead) => instead,
            _ => exit,
        };
        match exit {
            Exit::Removed { by_force } => {
                self.record_removal(by_force).await;
                FatalError::Removed
            }
            Exit::Outdated { peer, lacks, evidence } => {
                // The peers keep their knowledge in memory only. If this write fails, the next start asks them again.
                let directory = self.directory.clone();
                drop(self.transfers.run(move || directory.write(&OUTDATED, &lacks)).await);
                FatalError::Outdated { id: self.raft.id, peer, what: evidence }
            }
            Exit::LogLost { peer } => {
                // If this write fails, the peers refuse the next start too.
                let directory = self.directory.clone();
                let reason = Some(Exit::log_lost_reason(peer));
                drop(self.transfers.run(move || directory.write(&UNUSABLE, &reason)).await);
                FatalError::LogLost { peer }
            }
            Exit::OtherCluster { peer } => FatalError::PeerOfOtherCluster {
                peer_urls: self.peers.addresses.for_log(peer).unwrap_or_default(),
            },
            Exit::AttemptLost => self.abort_attempt().await,
            Exit::NoQuorum => FatalError::NotAdmitted,
            Exit::SplitBrain(peer) => FatalError::SplitBrain(Divergence::RefusedByPeer { peer }),
            Exit::NotAlone => {
                let members = self.raft.reader.members();
                let ids: Vec<String> = members.iter().map(|it| it.id.to_string()).collect();
                FatalError::NotAlone { members: ids.join(", ") }
            }
            exit => unreachable!("{exit:?} in a running member"),
        }
    }

    /// Answers those who have asked this member for changes of members, because one of these changes may have removed it. Then
    /// writes the file `removed`: the log may end before the removal, so nothing else would keep the member from starting again.
    async fn record_removal(&self, by_force: bool) {
        let refused_by = self.peers.refusals.removed_by.lock().map(tracing::field::display);
        tracing::info!(refused_by, "this member has been removed from the cluster: stopping");
        // Released before the wait: a request that removed this member is answered only after this.
        self.configure.release();
        let answering = async {
            while !self.configure.has_answered_all() {
                E::sleep(ANSWER_INTERVAL).await;
            }
            // Gives the last answer time to leave.
            E::sleep(self.raft.heartbeat_interval()).await;
        };
        drop(E::timeout(self.raft.election_timeout(), Box::pin(answering)).await);
        let cluster = self.raft.settings.cluster;
        let id = self.raft.id;
        let directory = self.directory.clone();
        let writing = self.transfers.run(move || directory.record_removal(cluster, id, by_force));
        let written = E::timeout(self.raft.election_timeout(), Box::pin(writing)).await;
        // Without the file, the other members tell this one of its removal at its next start.
        if let Err(error) = written.unwrap_or(Err(std::io::ErrorKind::TimedOut.into())).flatten() {
            tracing::warn!(
                %error,
                "cannot save that this member was removed: do not start it again, and delete its data directory"
            );
        }
    }

    /// True if there are other members that may have seen this one. Before the first entry is applied, only the operator's
    /// list names them.
    fn has_peers(&self) -> bool {
        let members = self.raft.reader.members();
        match members.is_empty() {
            true => self.peers.addresses.known().iter().any(|id| !self.raft.is_me(*id)),
            false => members.iter().any(|member| !self.raft.is_me(member.id)),
        }
    }
}
