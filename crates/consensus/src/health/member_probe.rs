//! Probes: short questions to peers about a member, such as whether it has had a log, was removed, or leads.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_policy::membership::tls_switch::TlsMode;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use kvorum_witness::{Version, WitnessId};

use super::{Health, standings};
use crate::environment::Environment;
use crate::peers::messages::{codec, membership};

impl<E: Environment> Health<E> {
    /// Asks the member `asked` about the member `about`. None if there is no answer in time.
    pub(crate) async fn probe(&self, asked: MemberId, about: MemberId) -> Option<peer::ProbeReply> {
        let standing = self.raft.is_me(about).then(|| self.own_standing()).flatten();
        let request = peer::ProbeRequest { member_id: about.0, standing, ..Default::default() };
        self.send_probe(asked, request).await
    }

    /// Sends a probe. None if there is no answer in time.
    pub(crate) async fn send_probe(
        &self,
        asked: MemberId,
        request: peer::ProbeRequest,
    ) -> Option<peer::ProbeReply> {
        self.send_probe_within(asked, request, self.raft.reply_time_max(asked)).await
    }

    /// Sends a probe whose answer may take `time_limit`.
    pub(crate) async fn send_probe_within(
        &self,
        asked: MemberId,
        request: peer::ProbeRequest,
        time_limit: Duration,
    ) -> Option<peer::ProbeReply> {
        debug_assert!(!self.raft.is_me(asked), "member {asked} probes itself");
        let peer = self.peers.get(asked);
        let question = Body::ProbeRequest(peer::ProbeRequest {
            cluster_version: CLUSTER_VERSION_MAX,
            ..request
        });
        let asked_at = self.raft.now();
        let asking = peer.control.call_within::<E::Runtime>(question, time_limit);
        let reply = match Box::pin(asking).await {
            Ok(Body::ProbeReply(reply)) => Some(reply),
            Ok(_) | Err(_) => None,
        };
        let now = self.raft.now();
        self.one_way.record_reply(asked, reply.as_ref().is_some_and(|it| it.cannot_connect), now);
        let reply = reply?;
        self.full_disks.record(asked, reply.is_disk_full);
        self.budget.record(asked, reply.spare_bytes);
        if let Some(candidacy) = reply.candidacy {
            self.candidacies.record(asked, candidacy);
        }
        if let Some(state) = &reply.witness {
            self.raft.witness.knowledge.lock().learn(state);
        }
        self.deployments.record(asked, &reply);
        self.clocks.record(asked, reply.unix_seconds, now);
        // A leader that has no cluster time to tell, such as one of 0.5.0, goes by its wall clock.
        let wall_millis = reply.unix_seconds.saturating_mul(1000);
        let leaders_millis = (reply.leads && wall_millis > 0).then_some(wall_millis);
        if let Some(millis) = reply.cluster_millis.or(leaders_millis) {
            // The reply may have waited, for example while this process was paused. A clock that is behind would revive tokens.
            let latest = Duration::from_millis(millis) + now.saturating_sub(asked_at);
            self.cluster_clock.follow(latest, reply.leads);
        }
        self.peers.versions.announce(asked, reply.cluster_version, now);
        Some(reply)
    }

    /// Asks several other members about `about` at once. Those that do not answer in time are left out.
    pub(crate) async fn probe_all(
        &self,
        asked: impl Iterator<Item = MemberId>,
        about: MemberId,
    ) -> Vec<(MemberId, peer::ProbeReply)> {
        let asked = asked.filter(|id| !self.raft.is_me(*id));
        let asking = asked.map(|id| async move { Some((id, self.probe(id, about).await?)) });
        join_all(asking).await.into_iter().flatten().collect()
    }

    /// Answers a peer's probe, and records what the peer says about itself. The probe came on a connection that was opened at
    /// `connected_at`, so the peer has been running since then.
    pub(crate) async fn answer_probe(
        &self,
        from: MemberId,
        connected_at: Duration,
        request: &peer::ProbeRequest,
    ) -> peer::ProbeReply {
        let id = MemberId(request.member_id);
        self.peers.versions.announce(from, request.cluster_version, self.raft.now());
        // A member's standing is accepted from itself only.
        if let Some(standing) = request.standing.as_ref().filter(|_| from == id) {
            self.standings.record(id, standing);
            if standing.held.is_some() || standings::term_of(standing.vote.as_ref()) > 0 {
                self.starts.record_use(id);
            }
        }
        self.one_way.record_probe(from, self.raft.now());
        let cannot_connect = self.peers.dialer.cannot_connect(from, connected_at);
        let mut reply = peer::ProbeReply { cannot_connect, ..self.known_of(id) };
        if let Some(vote) = request.lost_leader {
            reply.has_lost_leader = self.confirm_loss(vote).await;
        }
        if let Some(peer::TrialWrite { id, race, tag, generation }) = request.trial_write.clone() {
            let version = Version { tag, generation };
            let racing = self.raft.witness.race::<E::Runtime>(WitnessId(id), race, version);
            reply.has_won_race = Some(Box::pin(racing).await);
        }
        reply.last = self.raft.log_end().map(codec::position_to_wire);
        match request.first_start.filter(|_| from == id) {
            Some(start) => self.answer_first_start(from, start, reply).await,
            None => reply,
        }
    }

    /// Adds to `reply` what a member with an unused log has to know, and records its start if it asks for that.
    async fn answer_first_start(
        &self,
        from: MemberId,
        start: peer::FirstStart,
        mut reply: peer::ProbeReply,
    ) -> peer::ProbeReply {
        reply.has_log |= self.starts.has_run(from, Some(start.directory_id));
        let stored = self.raft.membership();
        reply.configuration = stored.log_id().as_ref().map(|at| peer::Configuration {
            membership: membership::encode(stored.membership()),
            at: Some(codec::log_id_to_wire(at)),
        });
        // The start is confirmed only once its record is durable, so that a later wipe is detected after a restart here.
        if start.record && !reply.has_log && !reply.removed {
            let recording = Box::pin(self.starts.record_start(from, start.directory_id));
            let recorded = E::timeout(self.raft.election_timeout() / 2, recording).await;
            reply.is_start_recorded = recorded.unwrap_or(false);
        }
        reply
    }

    /// True if this member has seen `id` with a log. A member that has announced its client addresses has had one: the
    /// announcement went through it.
    pub(crate) fn has_seen_log(&self, id: MemberId) -> bool {
        let members = self.raft.reader.members();
        let announced =
            members.iter().any(|member| member.id == id && !member.client_urls.is_empty());
        announced || self.raft.matched(id).is_some() || self.starts.has_run(id, None)
    }

    /// This member's knowledge of `id`.
    fn known_of(&self, id: MemberId) -> peer::ProbeReply {
        let idle_time = self.peer_health.heard_at(id).map(|at| self.raft.now().saturating_sub(at));
        peer::ProbeReply {
            has_log: self.has_seen_log(id),
            removed: self.raft.has_removed(id),
            begun: self.raft.has_log(),
            leads: self.raft.leads(),
            vote: self.raft.log.vote().as_ref().map(codec::log_vote_to_wire),
            seen: self.standing_of(id),
            is_disk_full: self.is_disk_full(),
            spare_bytes: self.budget.reported_spare_bytes(),
            candidacy: Some(self.own_candidacy().to_wire()),
            unresponsive_millis: idle_time
                .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            cluster_version: CLUSTER_VERSION_MAX,
            unix_seconds: self.clocks.own().unwrap_or(0),
            cluster_millis: self.cluster_clock.reported_millis(),
            lacks_tls: self.peers.dialer.tls_mode() == TlsMode::Off,
            witness: self.own_witness_state(),
            can_rejoin: self.can_rejoin(),
            ..self.deployments.own_reply()
        }
    }

    /// True if any member has seen `id` with a log, false if none has. None if that is not known: no member has, but the
    /// leader, which would know best, did not answer.
    pub(crate) async fn has_any_seen_log(&self, id: MemberId, time_max: Duration) -> Option<bool> {
        let own = self.known_of(id);
        let members = self.raft.reader.members();
        let others = members.iter().map(|member| member.id);
        let others = others.filter(|other| *other != id && !self.raft.is_me(*other));
        let asking = others.map(|other| E::timeout(time_max, Box::pin(self.probe(other, id))));
        let replies: Vec<_> = join_all(asking).await.into_iter().flatten().flatten().collect();
        if own.has_log || replies.iter().any(|reply| reply.has_log) {
            return Some(true);
        }
        (own.leads || replies.iter().any(|reply| reply.leads)).then_some(false)
    }
}
