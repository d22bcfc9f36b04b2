//! Internals of a test cluster, for kvorum's own tests. Nothing here is documented or stays as it is.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kvorum_disk::FaultyDisk;
use kvorum_server::FatalError;

use crate::clock::LeapingClock;
use crate::cluster::Cluster;
use crate::endpoint::Endpoint;
use crate::gate::Gate;
use crate::link::Link;
use crate::member::Running;
use crate::process::Process;
use crate::wait::eventually;

#[doc(hidden)]
impl Cluster {
    /// Simulates a power loss of a member's simulated disk, then kills the member. Data that was written but not synced
    /// is lost or torn, as `seed` determines.
    pub fn lose_power(&mut self, member: usize, seed: u64) {
        self.disk(member).power_loss(seed);
        self.kill(member);
    }

    /// Shuts a member down, and waits until it has ended. If it ran in the test's process, returns the error it ended
    /// with.
    pub async fn try_stop(&mut self, member: usize) -> Result<(), FatalError> {
        if self.members[member].is_paused {
            self.resume(member);
        }
        match std::mem::replace(&mut self.members[member].running, Running::No) {
            Running::No => panic!("member {member} is dead already"),
            Running::InProcess(server) => server.stop().await,
            Running::Process(mut process) => {
                let (status, _) = process.terminate();
                assert!(status.success(), "{status}\n{}", process.last_log_lines());
                Ok(())
            }
        }
    }

    /// Drops everything that peers send to a member. Clients can still reach the member, and it can still reach its
    /// peers, so cut only a follower. The cluster must have been built [`with_links`](crate::ClusterBuilder::with_links).
    pub fn cut(&self, member: usize) {
        self.set_cut(member, true);
    }

    /// Undoes [`Cluster::cut`].
    pub fn reconnect(&self, member: usize) {
        self.set_cut(member, false);
    }

    /// Closes a member's peer port, or opens it again. The connections that the member opens work in both directions. The
    /// cluster must have been built [`with_links`](crate::ClusterBuilder::with_links).
    pub fn set_peer_port_closed(&self, member: usize, is_closed: bool) {
        self.link(member).set_cut(is_closed);
    }

    fn set_cut(&self, member: usize, is_cut: bool) {
        for other in (0..self.len()).filter(|other| *other != member) {
            self.link(other).set_cut_offers(self.link(member), is_cut);
        }
        self.link(member).set_cut(is_cut);
    }

    /// Cuts a member and its peers off from each other, in both directions. This also works for a leader. Clients can
    /// still reach the member. The cluster must have been built [`with_links`](crate::ClusterBuilder::with_links).
    pub async fn isolate(&self, member: usize) {
        self.set_isolated(member, true).await;
    }

    /// Undoes [`Cluster::isolate`].
    pub async fn rejoin(&self, member: usize) {
        self.set_isolated(member, false).await;
    }

    async fn set_isolated(&self, member: usize, is_isolated: bool) {
        let status = self.endpoint(member).status().await.expect("the member says who it is");
        let id = status.header.map_or(0, |header| header.member_id);
        self.link(member).set_cut(is_isolated);
        for other in (0..self.len()).filter(|other| *other != member) {
            self.link(other).set_cut_from(id, is_isolated);
        }
    }

    /// Holds up a member's replies to its peers. The cluster must have been built
    /// [`with_links`](crate::ClusterBuilder::with_links).
    pub fn delay_replies(&self, member: usize, delay: Duration) {
        self.link(member).set_delay(delay);
    }

    pub(crate) fn link(&self, member: usize) -> &Link {
        self.members[member].link.as_ref().expect("the cluster has links")
    }

    /// Returns an endpoint for requests to one member.
    pub fn endpoint(&self, member: usize) -> Endpoint {
        self.members[member].endpoint.clone().expect("the member has been started")
    }

    /// Returns an endpoint for each running member.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let running = (0..self.len()).filter(|member| self.is_running(*member));
        running.map(|member| self.endpoint(member)).collect()
    }

    /// Returns the URL at which peers reach a member.
    pub fn peer_url(&self, member: usize) -> String {
        self.members[member].peers_find().url()
    }

    /// Returns a member's simulated disk.
    pub fn disk(&self, member: usize) -> &FaultyDisk {
        self.members[member].disk.as_ref().expect("the cluster has simulated disks")
    }

    /// Returns the gate that all reads from a member's disk pass.
    pub fn read_gate(&self, member: usize) -> &Arc<Gate> {
        self.members[member].disk_faults.read_gate()
    }

    /// Returns a member's clock, which continues across restarts.
    pub fn clock(&self, member: usize) -> &LeapingClock {
        &self.members[member].clock
    }

    /// Stops a member's wall clock at a time, also across restarts.
    pub fn set_wall_clock(&self, member: usize, time: SystemTime) {
        *self.members[member].wall_time.lock().expect("no thread panics while it has the lock") =
            Some(time);
    }

    /// Moves the clocks of all members forward.
    pub fn leap(&self, time: Duration) {
        for member in 0..self.len() {
            self.clock(member).leap(time);
        }
    }

    /// Returns the process of a member.
    pub fn process(&mut self, member: usize) -> &mut Process {
        match &mut self.members[member].running {
            Running::Process(process) => process,
            _ => panic!("member {member} is no process"),
        }
    }

    /// Waits until all running members agree on a leader, and returns its number.
    pub async fn leader(&self) -> usize {
        eventually("one leader for all", async || {
            let mut seen = Vec::new();
            for member in (0..self.len()).filter(|member| self.is_running(*member)) {
                self.assert_alive(member).await;
                let status =
                    self.endpoint(member).status().await.map_err(|s| vec![s.to_string()])?;
                let id = status.header.map_or(0, |header| header.member_id);
                seen.push((member, id, status.leader));
            }
            let leader = seen.first().map_or(0, |(_, _, leader)| *leader);
            let number = seen.iter().find(|(_, id, _)| *id == leader).map(|(member, ..)| *member);
            match number {
                Some(number) if seen.iter().all(|(.., found)| *found == leader) => Ok(number),
                _ => Err(vec![format!("{seen:x?}")]),
            }
        })
        .await
    }

    /// Checks that all running members reach the newest revision that any of them has, and have the same hash there.
    pub async fn assert_members_agree(&self) {
        let endpoints = self.endpoints();
        eventually("the same hash everywhere", async || {
            // Clients may continue to write, so compare at a revision that every member can reach.
            let mut newest = 0;
            for endpoint in &endpoints {
                let status = endpoint.status().await.map_err(|status| status.to_string())?;
                newest = newest.max(status.header.map_or(0, |header| header.revision));
            }
            let mut found = Vec::new();
            // A member that was up during the last compaction remembers the hash from before, for the revision of the
            // compaction only. So members that differ there are compared at revision 0, which is the newest one.
            for revision in [newest, 0] {
                found.clear();
                for endpoint in &endpoints {
                    let hash = endpoint.hash_kv(revision).await;
                    let hash = hash.map_err(|status| status.to_string())?;
                    found.push((hash.hash_revision, hash.compact_revision, hash.hash));
                }
                if found.iter().all(|other| Some(other) == found.first()) {
                    return Ok(());
                }
            }
            Err(format!("(revision, compacted, hash): {found:?}"))
        })
        .await;
    }
}
