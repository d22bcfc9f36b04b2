//! Waits for what a cluster does by itself, and the state of its members as readable text.

use std::time::Duration;

use kvorum_types::MemberId;
use tokio::time::timeout;

use crate::calls;
use crate::cluster::Cluster;
use crate::member::{Member, Running};
use crate::wait::{WAIT_MAX, eventually};

/// Time limit for the status of a member that is a process.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);

/// The state of a member that answers.
#[derive(Clone, Copy, Debug)]
struct Progress {
    member: usize,
    /// The id of the leader that it knows; 0 for none.
    leader: u64,
    applied_index: u64,
}

impl Cluster {
    /// Waits until a majority of the members follows one leader, and returns its number. A leader that was killed, paused
    /// or cut off does not count. A witness counts for the leader that holds it.
    pub async fn wait_leader(&self) -> usize {
        eventually("a leader with a majority", async || {
            let known = self.progress().await;
            let votes = |member: &Member| !member.is_removed && !member.is_observer;
            let majority = self.members.iter().filter(|member| votes(member)).count() / 2 + 1;
            let is_followed = |leader: &&Progress| {
                let id = self.member_id(leader.member);
                let cut_off = &self.members[leader.member].divided_from;
                let follow = |other: &&Progress| {
                    other.leader == id
                        && votes(&self.members[other.member])
                        && !cut_off.contains(&other.member)
                };
                let holds_witness = self.members[leader.member].witness.is_some()
                    && self.server(leader.member).witness().and_then(|it| it.holder)
                        == Some(MemberId(id));
                let vote_count = known.iter().filter(follow).count() + usize::from(holds_witness);
                leader.leader == id && vote_count >= majority
            };
            known.iter().find(is_followed).map(|leader| leader.member).ok_or_else(|| known.clone())
        })
        .await
    }

    /// Waits until either half of the voters may be lost: the [witness](crate::ClusterBuilder::witness) has its vote, every
    /// running voter can use it, and none holds it.
    pub async fn wait_witness(&self) {
        eventually("the witness to be ready", async || {
            let running = (0..self.len()).filter(|member| self.is_running(*member));
            let voters =
                running.map(|member| self.server(member)).filter(|it| !it.status().is_learner);
            for status in voters.map(|server| server.witness()) {
                if !status
                    .as_ref()
                    .is_some_and(|it| it.has_vote && it.is_usable && it.holder.is_none())
                {
                    return Err(status);
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until every running member has applied all writes that were acknowledged before the call. Members that are
    /// paused do not count; one that is cut off never gets there.
    pub async fn wait_synced(&self) {
        let newest = self.progress().await.iter().map(|known| known.applied_index).max();
        eventually("all members to have the newest write", async || {
            let known = self.progress().await;
            let are_synced = known.iter().all(|known| Some(known.applied_index) >= newest);
            if are_synced { Ok(()) } else { Err(known) }
        })
        .await;
    }

    /// Waits until a member has ended by itself, and returns its error. It can then be started again.
    pub async fn wait_stopped(&mut self, member: usize) -> String {
        match std::mem::replace(&mut self.members[member].running, Running::No) {
            Running::No => panic!("member {member} is dead already"),
            Running::InProcess(server) => match timeout(WAIT_MAX, server.wait()).await {
                Ok(Err(error)) => error.to_string(),
                Ok(Ok(())) => "it was stopped".to_owned(),
                Err(_) => panic!("waited {} s for member {member} to end", WAIT_MAX.as_secs()),
            },
            Running::Process(mut process) => process.wait_stopped(),
        }
    }

    /// The state of each member that runs and answers.
    async fn progress(&self) -> Vec<Progress> {
        let mut known = Vec::new();
        for (number, member) in
            self.members.iter().enumerate().filter(|(_, member)| !member.is_paused)
        {
            match &member.running {
                Running::No => {}
                Running::InProcess(server) => {
                    // One that has ended by itself still shows its last state.
                    if timeout(Duration::ZERO, server.wait()).await.is_err() {
                        let status = server.status();
                        known.push(Progress {
                            member: number,
                            leader: status.leader.map_or(0, |leader| leader.0),
                            applied_index: status.applied_index.unwrap_or(0),
                        });
                    }
                }
                Running::Process(_) => {
                    let status = calls::status(member.channel());
                    if let Ok(Ok(status)) = timeout(ANSWER_TIME_MAX, status).await {
                        let leader = status.leader;
                        let applied_index = status.raft_applied_index;
                        known.push(Progress { member: number, leader, applied_index });
                    }
                }
            }
        }
        known
    }

    /// Prints the state of each member, and its last log lines if the cluster keeps them.
    pub(crate) fn dump(&self) {
        for (number, member) in self.members.iter().enumerate() {
            eprintln!("--- member {number} at {}", member.clients.url());
            match &member.running {
                Running::No => eprintln!("dead"),
                Running::InProcess(server) => eprintln!("{:?}", server.status()),
                // A process prints its log when it is dropped.
                Running::Process(_) => {}
            }
            if member.is_paused {
                eprintln!("paused");
            }
            if !member.divided_from.is_empty() {
                eprintln!("cut off from {:?}", member.divided_from);
            }
            member.log_tail.lines().iter().for_each(|line| eprintln!("{line}"));
        }
    }
}
