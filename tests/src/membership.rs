//! Membership changes of a test cluster.

use std::time::Duration;

use kvorum_testkit::eventually;
use kvorum_testkit::hooks::{Port, Running, retried};

use crate::cluster::{Cluster, as_process};
use crate::endpoint::Endpoint;

/// Time within which a removed member must have ended by itself.
const END_TIME_MAX: Duration = Duration::from_secs(30);

impl Cluster {
    /// Adds a member, starts it, and waits until it is ready. Returns its number. A voter may still be catching up.
    pub async fn add_member(&mut self, is_learner: bool) -> usize {
        let member = self.announce_member(is_learner).await;
        self.restart(member).await;
        member
    }

    /// Adds a member to the cluster, but does not start it. Returns its number.
    pub async fn announce_member(&mut self, is_learner: bool) -> usize {
        let number = self.prepare_member();
        self.announce(number, is_learner).await;
        number
    }

    /// Removes a member. If it is running, waits until it has ended by itself.
    pub async fn remove_member(&mut self, member: usize) {
        let id = self.id(member).await;
        let asked = self.some_endpoint(member);
        retried("a member to be removed", async || match asked.member_remove(id).await {
            Err(status) if status.message() == "etcdserver: member not found" => Ok(()),
            answered => answered.map(drop),
        })
        .await;
        self.member_mut(member).is_removed = true;
        if self.is_running(member) {
            self.wait_removed(member).await;
        }
    }

    /// Waits until a removed member has ended by itself, without an error.
    pub async fn wait_removed(&mut self, member: usize) {
        match std::mem::replace(&mut self.member_mut(member).running, Running::No) {
            Running::No => panic!("member {member} is dead already"),
            Running::InProcess(server) => {
                let ended = tokio::time::timeout(END_TIME_MAX, server.wait()).await;
                let ended = ended.unwrap_or_else(|_| panic!("member {member} is still running"));
                let error = ended.expect_err("it has a reason");
                assert!(error.is_removed(), "member {member} ended: {error}");
            }
            Running::Process(mut process) => {
                let process = as_process(&mut *process);
                let status = process.wait(END_TIME_MAX);
                assert!(status.success(), "{status}\n{}", process.last_log_lines());
                assert!(process.log().contains("removed from the cluster"), "{}", process.log());
            }
        }
    }

    /// Kills and removes a member, and adds another. Returns the new member's number.
    pub async fn replace_member(&mut self, member: usize) -> usize {
        self.kill(member);
        self.remove_member(member).await;
        self.add_member(false).await
    }

    /// Moves a running member to another peer address: changes its peer URL, stops it, and starts it at the new
    /// address.
    pub async fn move_member(&mut self, member: usize) {
        let id = self.id(member).await;
        let port = Port::reserve();
        let url = port.url();
        let asked = self.some_endpoint(member);
        retried("an address to change", async || asked.member_update(id, &url).await).await;
        self.stop(member).await;
        self.member_mut(member).peers = port;
        self.restart(member).await;
    }

    /// Gives a dead member another peer address, without telling the cluster.
    pub fn readdress(&mut self, member: usize) {
        assert!(!self.is_running(member), "member {member} runs");
        self.member_mut(member).peers = Port::reserve();
    }

    /// Returns a member's id, which is found by its peer URL. This also works for dead members.
    pub async fn id(&self, member: usize) -> u64 {
        let url = self.peer_url(member);
        let endpoints = self.endpoints();
        eventually(&format!("member {member} in the list"), async || {
            let mut seen = Vec::new();
            // Ask each member in turn, since a learner cannot answer.
            for asked in &endpoints {
                match asked.member_list().await {
                    Ok(members) => {
                        let own = members.iter().find(|found| found.peer_ur_ls.contains(&url));
                        if let Some(own) = own {
                            return Ok(own.id);
                        }
                        seen.push(format!("{members:?}"));
                    }
                    Err(status) => seen.push(status.to_string()),
                }
            }
            Err(seen)
        })
        .await
    }

    /// Returns the endpoint of a running member: another one than `but`, if possible.
    fn some_endpoint(&self, but: usize) -> Endpoint {
        let running = (0..self.len()).filter(|member| self.is_running(*member));
        let others = running.clone().filter(|member| *member != but);
        let asked = others.chain(running).next().expect("a member runs");
        self.endpoint(asked)
    }
}
