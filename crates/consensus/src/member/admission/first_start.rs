//! Asks the peers of a member without data about its first start, and bootstraps a new cluster.
//!
//! Every initial member that finds no leader writes the same first entry, before it votes. So it does not matter which member is
//! first, and those that elect the first leader can elect another one if it dies before it has sent anything.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_policy::lifecycle::{Action, Event, FirstStart, OtherCluster};
use kvorum_proto::peer;
use kvorum_types::MemberId;

use super::Admission;
use crate::environment::Environment;
use crate::peers::Refusal;
use crate::peers::messages::{codec, membership};

/// The interval for checking whether Raft has reported its first voters.
const REPORT_INTERVAL: Duration = Duration::from_millis(1);

impl<E: Environment> Admission<E> {
    /// Asks in rounds until the member may vote, or has to exit.
    pub(super) async fn ask_about_first_start(&self) -> Action {
        let began = self.raft.now();
        let mut facts = self.ask_peers(self.peers.addresses.known(), false).await;
        loop {
            facts.elapsed = self.raft.now() - began;
            match self.decide(Event::FirstStart(&facts)) {
                Action::AskOtherClusters => self.ask_other_clusters(&mut facts).await,
                Action::RecordFirstStart => {
                    let answered = facts.replies.iter().map(|(id, _)| *id).collect();
                    facts = self.ask_peers(answered, true).await;
                }
                action @ (Action::Continue | Action::Wait(_)) => {
                    if let Action::Wait(wait) = action {
                        self.show_wait(&wait);
                    }
                    E::sleep(self.raft.heartbeat_interval()).await;
                    facts = self.ask_peers(self.peers.addresses.known(), false).await;
                }
                action => return action,
            }
        }
    }

    /// Writes the first entry of the cluster. False if Raft has stopped.
    pub(super) async fn write_first_entry(&self) -> bool {
        let nodes = membership::initial_nodes(&self.raft.settings.initial_members);
        if self.raft.openraft.initialize(nodes).await.is_err() {
            return false;
        }
        tracing::info!("initialized a new cluster");
        // The first message of a peer is checked against the voters, which Raft reports a moment later.
        while self.raft.voters().is_empty() {
            E::sleep(REPORT_INTERVAL).await;
        }
        true
    }

    /// Stands for election again, unless the first election was won or a second has begun.
    ///
    /// Raft stands as soon as it has the first entry, so members that start together split the vote. They need not wait for an
    /// election timeout, because there is no leader whose heartbeats it would miss. They stand in the order of their ids.
    pub(super) async fn stand_again(&self) {
        for _ in self.raft.voters().into_iter().filter(|id| *id <= self.raft.id) {
            E::sleep(self.raft.heartbeat_interval()).await;
        }
        if self.raft.term() <= 1 && self.raft.voted_leader().is_none() {
            // Raft refuses only when it has stopped, which ends this task too.
            drop(self.raft.openraft.trigger().elect(self.raft.settings.pre_vote).await);
        }
    }

    /// Runs one round. With `record`, the peers save this member's directory id.
    async fn ask_peers(&self, peers: Vec<MemberId>, record: bool) -> FirstStart {
        let directory_id = self.health.starts.directory_id();
        let first_start = Some(peer::FirstStart { directory_id, record });
        let request =
            || peer::ProbeRequest { member_id: self.raft.id.0, first_start, ..Default::default() };
        let peers = peers.into_iter().filter(|id| !self.raft.is_me(*id));
        let asking =
            peers.map(|id| async move { Some((id, self.health.send_probe(id, request()).await?)) });
        let replies: Vec<_> = join_all(asking).await.into_iter().flatten().collect();

        let configurations = replies.iter().filter_map(|(_, reply)| reply.configuration.as_ref());
        let newest = configurations.max_by_key(|it| it.at.map(codec::position_from_wire));
        let newest = newest.and_then(|it| membership::decode(it.membership.clone()).ok());
        // The operator's list may lack members that have joined since.
        for (id, node) in newest.iter().flat_map(membership::members) {
            self.peers.addresses.add_fallback(MemberId(*id), &node.peer_urls);
        }
        let settings = &self.raft.settings;
        let initial_members = settings.initial_members.iter().map(|it| it.id).collect();
        let refusing = self.peers.refusals.peers(Refusal::OtherCluster, self.raft.now());
        let mut facts = FirstStart {
            me: self.raft.id,
            is_recording: record,
            replies,
            voters: newest.map(|membership| membership::voters(&membership).collect()),
            initial_members,
            other_clusters: refusing.into_iter().map(|id| (id, OtherCluster::NotAsked)).collect(),
            ..FirstStart::default()
        };
        for id in self.health.starts.heard_with_log() {
            if settings.initialise && !facts.initial_members.contains(&id) {
                facts.has_later_member = true;
                // Its URLs are unknown, so it has to offer a connection (`peers::dialer`).
                self.peers.addresses.add_fallback(id, &[]);
            }
        }
        facts
    }

    /// Asks each peer of another cluster for its member list, which needs no id. A peer that has a list has data.
    async fn ask_other_clusters(&self, facts: &mut FirstStart) {
        let asking = facts.other_clusters.iter_mut().map(|(peer, answer)| async move {
            *answer = match self.peers.dialer.discover(*peer).await {
                None => OtherCluster::Unresponsive,
                Some(list) if list.members.is_empty() => OtherCluster::Harmless,
                Some(list) if list.cluster_id == self.raft.settings.cluster.0 => {
                    OtherCluster::Harmless
                }
                Some(_) => OtherCluster::HasData,
            };
        });
        join_all(asking).await;
    }
}
