//! Membership changes: whichever member is asked, the leader checks them and puts them into the log one at a time.
//!
//! The checks are etcd's. They depend on which members have started and which answer, which the log does not know, so
//! they cannot be repeated when the change is applied. What depends on the list of members alone is checked there.
//!
//! A change carries its sender. The member that took the request has checked the sender's permission, but the change may have
//! waited for a leader since, or for other changes. So the leader checks the permission again, as its last step.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::{
    self as machine, AuthError, BATCH_FORMAT_VERSION, COMMAND_FORMAT_VERSION, CommandError,
};
use kvorum_policy::membership::rules::ChangeRules;
use kvorum_proto::entry::{
    Batch, Command, CommandKind, Entry, MemberAdd, MemberPromote, MemberRemove, MemberUpdate,
};
use kvorum_proto::peer;
use kvorum_proto::peer::admin_reply::{Outcome, Refusal};
use kvorum_proto::peer::message::Body;
use kvorum_types::{Incarnation, MemberId, Position};
use openraft::async_runtime::Select2;
use prost::Message;

use super::Changes;
use super::change::{MemberChange, MemberChangeError, Reconfiguration};
use crate::environment::{Environment, ProposeError};
use crate::peers::CallError;
use crate::peers::messages::codec;
use crate::writes::Sender;

/// The delay before looking for a leader again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The options for a change that the leader has checked itself.
const UNCHECKED: Reconfiguration = Reconfiguration { strict: false, learners_max: usize::MAX };

/// The result of asking one leader for a change.
enum Attempt {
    /// Applied, at this position or before.
    Done(Position),
    Refused(MemberChangeError),
    /// Known not to be in the log, so another leader may be asked.
    NotLeader,
}

/// A change as it is sent to the leader and written to the log.
struct EncodedChange {
    sender: Sender,
    kind: CommandKind,
    request: Bytes,
}

impl EncodedChange {
    fn to_command(&self) -> Command {
        let (user, auth_revision) = self.sender.fields();
        Command {
            kind: self.kind.into(),
            format_version: COMMAND_FORMAT_VERSION,
            user: user.to_owned(),
            auth_revision,
            request: self.request.clone(),
        }
    }
}

impl<E: Environment> Changes<E> {
    /// Changes the members, and returns them as they are once this member has applied the change, and openraft's configuration
    /// has followed.
    pub(crate) async fn change(
        &self,
        sender: Sender,
        change: MemberChange,
        rules: Reconfiguration,
    ) -> Result<Vec<machine::Member>, MemberChangeError> {
        // If the change removes this member, the guard delays its shutdown until the caller has the answer.
        let _unanswered = self.configure.register_change();
        let since = self.raft.now();
        let left = || (since + self.raft.request_timeout()).saturating_sub(self.raft.now());
        let committed = self.commit(&encode(sender, change.clone(), rules), rules.strict).await;
        let position = match &committed {
            Ok(position) => *position,
            // The retry of a removal that timed out must not say that it is done before it is.
            Err(MemberChangeError::Propose(ProposeError::Command(
                CommandError::MemberNotFound,
            ))) if matches!(change, MemberChange::Remove { id } if self.raft.has_member(id)) => {
                self.raft.reader.applied().unwrap_or_default()
            }
            Err(_) => return committed.map(|_| Vec::new()),
        };
        let removed = match change {
            MemberChange::Remove { id } => Some(id),
            _ => None,
        };
        // The change is applied. The answer waits until it also counts for the quorum.
        let following = async {
            match removed.is_some_and(|id| self.raft.is_me(id)) {
                true => self.wait_for_release().await,
                false => self.wait_until_followed(&change, position, rules.strict).await,
            }
        };
        let following = E::select2(Box::pin(following), Box::pin(self.raft.stop.stopped()));
        match E::timeout(left(), following).await {
            Ok(Select2::First(())) => {}
            Ok(Select2::Second(())) => return Err(ProposeError::Stopped.into()),
            Err(_) => return Err(ProposeError::Timeout.into()),
        }
        committed?;
        if let MemberChange::Promote { id } = change {
            // The promotion stands without the vote, as an addition does.
            let time_limit = left().min(2 * self.raft.election_timeout());
            drop(E::timeout(time_limit, Box::pin(self.wait_for_vote(id))).await);
        }
        // A removed member may never apply its removal.
        let members = self.raft.reader.members();
        Ok(members.iter().filter(|member| Some(member.id) != removed).cloned().collect())
    }

    /// Makes a change that this leader has decided and checked itself. No other leader is asked.
    pub(crate) async fn change_unchecked(
        &self,
        change: MemberChange,
    ) -> Result<(), MemberChangeError> {
        let encoded = encode(Sender::Member, change, UNCHECKED);
        match self.change_as_leader(&encoded, UNCHECKED.strict).await {
            Attempt::Done(_) => Ok(()),
            Attempt::Refused(error) => Err(error),
            Attempt::NotLeader => Err(ProposeError::NotLeader.into()),
        }
    }

    /// Removes members and adds or promotes their successor, as this leader has decided and checked itself. All changes are in
    /// one entry, so no later leader finds only some of them.
    pub(crate) async fn replace(
        &self,
        removed: &[MemberId],
        successor: MemberChange,
    ) -> Result<(), MemberChangeError> {
        let _turn = self.configure.lock().await;
        let term = self.current_term().ok_or(ProposeError::NotLeader)?;
        let members = self.raft.reader.members();
        // An operator may have removed one of them since the decision.
        let is_listed = |id: &MemberId| members.iter().any(|member| member.id == *id);
        let is_successor_gone =
            matches!(&successor, MemberChange::Promote { id } if !is_listed(id));
        if is_successor_gone || !removed.iter().all(is_listed) {
            return Err(applied(CommandError::MemberNotFound));
        }
        let changes = removed.iter().map(|id| MemberChange::Remove { id: *id }).chain([successor]);
        let entry = encode_entry(MemberId::default(), self.raft.incarnation, changes);
        let appending = Box::pin(self.writer.append(term, entry));
        let time_limit = self.raft.request_timeout();
        E::timeout(time_limit, appending).await.map_err(|_| ProposeError::Timeout)??;
        self.configure.wake();
        // `append` also succeeds if another leader has overwritten the entry, so the state has to show the result.
        match removed.iter().all(|id| self.raft.reader.removed().contains(id)) {
            true => Ok(()),
            false => Err(ProposeError::LeaderChanged.into()),
        }
    }

    /// The term in which this member leads, once its list of members is current: everything of earlier terms is applied.
    pub(super) fn current_term(&self) -> Option<u64> {
        let term = self.raft.leading_term()?;
        self.raft.reader.applied().is_some_and(|applied| applied.term == term).then_some(term)
    }

    /// Has the leader check and apply a change. Returns a position at which it is applied.
    async fn commit(
        &self,
        encoded: &EncodedChange,
        is_strict: bool,
    ) -> Result<Position, MemberChangeError> {
        let since = self.raft.now();
        loop {
            if self.raft.stop.is_stopped() {
                return Err(ProposeError::Stopped.into());
            }
            let waited = self.raft.now().saturating_sub(since);
            let Some(left) = self.raft.request_timeout().checked_sub(waited) else {
                let timeout = self.raft.election_timeout();
                return Err(self.raft.leadership.timeout_error(since, timeout).into());
            };
            let tried = match self.raft.voted_leader() {
                Some(leader) if self.raft.is_me(leader.id) => {
                    self.change_as_leader(encoded, is_strict).await
                }
                Some(leader) => self.forward_to_leader(leader.id, encoded, is_strict, left).await,
                None => Attempt::NotLeader,
            };
            // Only a change that is known not to be in the log is retried. A timeout goes to the caller.
            match tried {
                Attempt::Done(position) => return Ok(position),
                Attempt::Refused(error) => return Err(error),
                Attempt::NotLeader => E::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Checks and proposes a change as the leader.
    async fn change_as_leader(&self, encoded: &EncodedChange, is_strict: bool) -> Attempt {
        // Held until the change is applied: two changes that are each safe may lose the quorum together.
        let _turn = self.configure.lock().await;
        let Some(term) = self.current_term() else { return Attempt::NotLeader };
        if let Err(error) = self.check_with_barrier(encoded, is_strict).await {
            return Attempt::Refused(error);
        }
        if let Err(refusal) = self.check_sender(encoded).await {
            return refusal;
        }
        let EncodedChange { sender, kind, request } = encoded;
        let proposing =
            self.proposals.propose_as_leader(term, sender.clone(), *kind, request.clone());
        match proposing.await {
            Ok(_) => {}
            Err(ProposeError::NotLeader | ProposeError::LeaderChanged) => {
                return Attempt::NotLeader;
            }
            Err(error) => return Attempt::Refused(error.into()),
        }
        self.configure.wake();
        Attempt::Done(self.raft.reader.applied().unwrap_or_default())
    }

    /// Checks the permission of a change's client, under an auth state that has every acknowledged change.
    async fn check_sender(&self, encoded: &EncodedChange) -> Result<(), Attempt> {
        if encoded.sender == Sender::Member {
            return Ok(());
        }
        if !self.has_passed_barrier().await {
            return Err(Attempt::NotLeader);
        }
        let auth_state = self.raft.reader.auth().state();
        let checked = machine::check_member_change(&auth_state, &encoded.to_command());
        checked.map_err(|error| Attempt::Refused(applied(error)))
    }

    /// Takes a read barrier. False if no quorum confirms this leader in time.
    async fn has_passed_barrier(&self) -> bool {
        let time_limit = self.raft.election_timeout() + self.raft.barrier_time_max();
        matches!(E::timeout(time_limit, Box::pin(self.reads.barrier())).await, Ok(Ok(())))
    }

    async fn forward_to_leader(
        &self,
        leader: MemberId,
        encoded: &EncodedChange,
        strict: bool,
        left: Duration,
    ) -> Attempt {
        let change = encoded.request.clone();
        let kind = encoded.kind as u32;
        let (user, auth_revision) = encoded.sender.fields();
        let client = (encoded.sender != Sender::Member)
            .then(|| peer::AdminClient { user: user.to_owned(), auth_revision });
        let request = peer::AdminRequest { change, kind, strict, asks_to_lead: false, client };
        let question = Body::AdminRequest(request);
        let peer = self.raft.peers.get(leader);
        let asking = peer.forward.call::<E::Runtime>(question);
        match E::timeout(left, Box::pin(asking)).await {
            Ok(Ok(Body::AdminReply(reply))) => from_wire(&reply),
            Ok(Err(CallError::NotSent(_))) => Attempt::NotLeader,
            // The change may have been applied, or may be later.
            Ok(Ok(_) | Err(CallError::Lost)) | Err(_) => {
                Attempt::Refused(ProposeError::Timeout.into())
            }
        }
    }

    /// Handles a follower's request for a change of members.
    pub(crate) async fn answer_follower(&self, request: peer::AdminRequest) -> peer::AdminReply {
        let kind =
            i32::try_from(request.kind).ok().and_then(|kind| CommandKind::try_from(kind).ok());
        // Without a client, the command is proposed with no permission check, so other kinds must be refused.
        let is_change = |kind: &CommandKind| {
            use CommandKind as K;
            matches!(kind, K::MemberAdd | K::MemberRemove | K::MemberUpdate | K::MemberPromote)
        };
        let outcome = match kind.filter(is_change) {
            Some(kind) => {
                let _unanswered = self.configure.register_change();
                let sender = request.client.map_or(Sender::Member, |client| {
                    Sender::from_fields(&client.user, client.auth_revision)
                });
                let encoded = EncodedChange { sender, kind, request: request.change };
                to_wire(self.change_as_leader(&encoded, request.strict).await)
            }
            None => Outcome::Refusal(Refusal::Malformed.into()),
        };
        peer::AdminReply { outcome: Some(outcome) }
    }

    /// Checks a change, and repeats the check after a read barrier if too few members seem to have started. Earlier changes
    /// of members are applied here by now, but a member's announcement that it has started may be acknowledged elsewhere
    /// before it is applied here.
    async fn check_with_barrier(
        &self,
        encoded: &EncodedChange,
        is_strict: bool,
    ) -> Result<(), MemberChangeError> {
        let checked = self.check(encoded, is_strict).await;
        if matches!(checked, Err(MemberChangeError::NotEnoughStarted))
            && self.has_passed_barrier().await
        {
            return self.check(encoded, is_strict).await;
        }
        checked
    }

    async fn check(
        &self,
        encoded: &EncodedChange,
        is_strict: bool,
    ) -> Result<(), MemberChangeError> {
        let members = self.raft.member_facts();
        let rules = ChangeRules { members: &members, is_strict };
        // The voters are asked anew, so that one that was lost a moment ago does not count.
        let mut uptimes = BTreeMap::from([(self.raft.id, Duration::MAX)]);
        if is_strict && matches!(encoded.kind, CommandKind::MemberAdd | CommandKind::MemberRemove) {
            let others = members.iter().filter(|it| !it.is_learner && !self.raft.is_me(it.id));
            let others: Vec<_> = others.map(|member| member.id).collect();
            uptimes.extend(self.health.uptimes(&others).await);
        }
        let is_healthy = |id| uptimes.get(&id) >= Some(&self.raft.settings.health_interval);
        let malformed = |_| applied(CommandError::Malformed);
        let request = encoded.request.clone();
        match encoded.kind {
            CommandKind::MemberAdd => {
                rules.add(MemberAdd::decode(request).map_err(malformed)?.is_learner, is_healthy)?;
            }
            CommandKind::MemberRemove => {
                let id = MemberId(MemberRemove::decode(request).map_err(malformed)?.member_id);
                rules.remove(id, uptimes.contains_key(&id), is_healthy)?;
            }
            CommandKind::MemberPromote => {
                let id = MemberId(MemberPromote::decode(request).map_err(malformed)?.member_id);
                rules.promote(id, self.is_in_sync(id))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// True if a learner holds nine tenths of the log.
    fn is_in_sync(&self, id: MemberId) -> bool {
        let Some(matched) = self.raft.matched(id) else { return false };
        matched.index.saturating_mul(10) >= self.raft.last_index().saturating_mul(9)
    }
}

fn encode(sender: Sender, change: MemberChange, rules: Reconfiguration) -> EncodedChange {
    let (kind, request) = match change {
        MemberChange::Add { id, peer_urls, is_learner } => {
            let learners_max = u32::try_from(rules.learners_max).unwrap_or(u32::MAX);
            let add = MemberAdd { member_id: id.0, peer_urls, is_learner, learners_max };
            (CommandKind::MemberAdd, add.encode_to_vec())
        }
        MemberChange::Remove { id } => {
            (CommandKind::MemberRemove, MemberRemove { member_id: id.0 }.encode_to_vec())
        }
        MemberChange::Update { id, peer_urls } => {
            let update = MemberUpdate { member_id: id.0, peer_urls };
            (CommandKind::MemberUpdate, update.encode_to_vec())
        }
        MemberChange::Promote { id } => {
            (CommandKind::MemberPromote, MemberPromote { member_id: id.0 }.encode_to_vec())
        }
    };
    EncodedChange { sender, kind, request: request.into() }
}

/// Encodes changes as one entry, for whose outcomes no request waits. Incarnation 0 marks the entry of a forced new
/// cluster, which begins another history.
pub(crate) fn encode_entry(
    origin: MemberId,
    incarnation: Incarnation,
    changes: impl Iterator<Item = MemberChange>,
) -> Bytes {
    let command = |change| encode(Sender::Member, change, UNCHECKED).to_command();
    let batch = Batch {
        origin: origin.0,
        incarnation: incarnation.0,
        commands: changes.map(command).collect(),
        format_version: BATCH_FORMAT_VERSION,
        ..Batch::default()
    };
    Entry { batches: vec![batch], second: None }.encode_to_vec().into()
}

fn to_wire(tried: Attempt) -> Outcome {
    let error = match tried {
        Attempt::Done(position) => return Outcome::Applied(codec::position_to_wire(position)),
        Attempt::NotLeader => return Outcome::Refusal(Refusal::NotLeader.into()),
        Attempt::Refused(error) => error,
    };
    let refusal = match error {
        MemberChangeError::NotEnoughStarted => Refusal::NotEnoughStarted,
        MemberChangeError::Unhealthy => Refusal::Unhealthy,
        MemberChangeError::LearnerNotReady => Refusal::LearnerNotReady,
        MemberChangeError::Propose(ProposeError::TooManyRequests) => Refusal::TooManyRequests,
        MemberChangeError::Propose(ProposeError::NoSpace) => Refusal::NoSpace,
        MemberChangeError::Propose(ProposeError::Command(error)) => command_error_to_wire(error),
        MemberChangeError::Propose(_) => Refusal::Unknown,
    };
    Outcome::Refusal(refusal.into())
}

fn command_error_to_wire(error: CommandError) -> Refusal {
    match error {
        CommandError::MemberNotFound => Refusal::MemberNotFound,
        CommandError::MemberExists => Refusal::MemberExists,
        CommandError::PeerUrlExists => Refusal::PeerUrlExists,
        CommandError::TooManyLearners => Refusal::TooManyLearners,
        CommandError::MemberNotLearner => Refusal::MemberNotLearner,
        CommandError::LastVoter => Refusal::LastVoter,
        CommandError::Auth(_) => Refusal::AuthStateChanged,
        _ => Refusal::Malformed,
    }
}

fn from_wire(reply: &peer::AdminReply) -> Attempt {
    let refusal = match &reply.outcome {
        Some(Outcome::Applied(position)) => {
            return Attempt::Done(codec::position_from_wire(*position));
        }
        Some(Outcome::Refusal(refusal)) => Refusal::try_from(*refusal).unwrap_or_default(),
        None => Refusal::Unknown,
    };
    let error = match refusal {
        Refusal::NotLeader => return Attempt::NotLeader,
        Refusal::NotEnoughStarted => MemberChangeError::NotEnoughStarted,
        Refusal::Unhealthy => MemberChangeError::Unhealthy,
        Refusal::LearnerNotReady => MemberChangeError::LearnerNotReady,
        Refusal::TooManyRequests => ProposeError::TooManyRequests.into(),
        Refusal::NoSpace => ProposeError::NoSpace.into(),
        // The change may have been applied, and a timeout is the error that leaves this open.
        Refusal::Unspecified | Refusal::Unknown => ProposeError::Timeout.into(),
        Refusal::AuthStateChanged => applied(CommandError::Auth(AuthError::OldRevision)),
        Refusal::MemberNotFound => applied(CommandError::MemberNotFound),
        Refusal::MemberExists => applied(CommandError::MemberExists),
        Refusal::PeerUrlExists => applied(CommandError::PeerUrlExists),
        Refusal::TooManyLearners => applied(CommandError::TooManyLearners),
        Refusal::MemberNotLearner => applied(CommandError::MemberNotLearner),
        Refusal::LastVoter => applied(CommandError::LastVoter),
        Refusal::Malformed => applied(CommandError::Malformed),
    };
    Attempt::Refused(error)
}

/// The error of a change that failed when it was applied.
fn applied(error: CommandError) -> MemberChangeError {
    ProposeError::Command(error).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_of_a_replacement_names_its_incarnation() {
        let changes = [MemberChange::Remove { id: MemberId(2) }].into_iter();
        let encoded = encode_entry(MemberId::default(), Incarnation(7), changes);
        let entry = Entry::decode(encoded).expect("an entry");
        assert_eq!(entry.batches[0].incarnation, 7);
    }
}
