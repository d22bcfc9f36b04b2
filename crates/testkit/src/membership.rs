//! Membership changes of a test cluster.

use kvorum_disk::FaultyDisk;
use kvorum_server::config::InitialCluster;

use crate::calls::{add_member, retried};
use crate::cluster::Cluster;
use crate::member::Member;

impl Cluster {
    /// Kills a member if it runs, and erases its data. With [autopilot](crate::ClusterBuilder::autopilot),
    /// [`Cluster::restart`] lets it join under a new id. Without, its peers refuse it.
    pub fn wipe(&mut self, member: usize) {
        if self.is_running(member) {
            self.kill(member);
        }
        let member = &mut self.members[member];
        if self.description.has_autopilot {
            member.id.take();
        }
        match &mut member.disk {
            Some(disk) => *disk = FaultyDisk::new(),
            None if member.dir.exists() => {
                std::fs::remove_dir_all(&member.dir).expect("its files can be removed")
            }
            None => {}
        }
    }

    /// Starts a member that never votes and serves all requests, and waits until it is ready. Returns its number.
    pub async fn add_observer(&mut self) -> usize {
        let number = self.prepare_member();
        self.members[number].is_observer = true;
        match self.description.has_autopilot {
            true => self.members[number].joins = Some(self.initial_cluster(0)),
            false => self.announce(number, true).await,
        }
        self.restart(number).await;
        number
    }

    /// Adds a member to the cluster that was [prepared](Cluster::prepare_member) before.
    #[doc(hidden)]
    pub async fn announce(&mut self, number: usize, is_learner: bool) {
        let url = self.members[number].peer_url();
        let asked = (0..self.len()).find(|member| *member != number && self.is_running(*member));
        let asked = &self.members[asked.unwrap_or(number)];
        let add = async || match add_member(asked.channel(), url.as_str(), is_learner).await {
            // An earlier attempt has added the member, but its answer was lost.
            Err(status) if status.message() == "etcdserver: Peer URLs already exists" => Ok(()),
            answered => answered,
        };
        retried("a member to be added", add).await;
    }

    /// Prepares addresses and files for a new member, but does not add it to the cluster. Returns its number.
    #[doc(hidden)]
    pub fn prepare_member(&mut self) -> usize {
        let number = self.members.len();
        let mut member = self.description.member(number, self.dir.path());
        let others = self.members.iter().filter(|other| !other.is_removed);
        let members = others.chain([&member]).map(Member::listed).collect::<Vec<_>>();
        member.joins = Some(InitialCluster::new(members));
        self.members.push(member);
        number
    }
}
