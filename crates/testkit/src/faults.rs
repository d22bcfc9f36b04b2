//! Faults of a running cluster: members that hang, a divided network, slow and failing disks, and time that passes.

use std::time::Duration;

use kvorum_types::MemberId;

use crate::calls;
use crate::cluster::Cluster;
use crate::member::Running;
use crate::wait::eventually;

/// Faults, and their end.
///
/// ```no_run
/// # async fn example() {
/// use std::time::Duration;
///
/// use kvorum_testkit::Cluster;
///
/// let mut cluster = Cluster::of(3).in_memory().start().await;
///
/// // The network is divided: the others elect a new leader.
/// let old = cluster.isolate_leader().await;
/// let new = cluster.wait_leader().await;
/// cluster.client_of(new).put("a", "1").await.unwrap();
/// cluster.heal();
/// cluster.wait_synced().await;
/// // Member 0 still reaches both others, which do not reach each other.
/// cluster.partition(&[1], &[2]);
/// cluster.heal();
///
/// // A member hangs.
/// cluster.pause(old);
/// cluster.resume(old);
///
/// // A disk is slow, and then broken.
/// cluster.slow_disk(0, Duration::from_millis(50));
/// cluster.fail_next_sync(0);
/// let _ = cluster.client().put("a", "2").await;
/// println!("{}", cluster.wait_stopped(0).await);
/// cluster.restart(0).await;
///
/// // An hour passes at once, and ends all leases that are shorter.
/// cluster.advance(Duration::from_secs(60 * 60)).await;
/// # }
/// ```
impl Cluster {
    /// Holds a member still, as SIGSTOP does with a process: its connections stay open, and nobody gets an answer.
    pub fn pause(&mut self, member: usize) {
        match &self.members[member].running {
            Running::No => panic!("member {member} is dead"),
            Running::InProcess(server) => server.pause(),
            Running::Process(process) => process.pause(),
        }
        self.members[member].is_paused = true;
    }

    /// Resumes a paused member.
    pub fn resume(&mut self, member: usize) {
        match &self.members[member].running {
            Running::No => panic!("member {member} is dead"),
            Running::InProcess(server) => server.resume(),
            Running::Process(process) => process.resume(),
        }
        self.members[member].is_paused = false;
    }

    /// Cuts all connections between the members in `these` and those in `those`, until [`Cluster::heal`]. Clients still
    /// reach every member, and so does a member that is in neither of them. Several calls divide the cluster further.
    pub fn partition(&mut self, these: &[usize], those: &[usize]) {
        for (one, other) in
            these.iter().flat_map(|one| those.iter().map(move |other| (*one, *other)))
        {
            assert_ne!(one, other, "member {one} cannot be divided from itself");
            self.members[one].divided_from.insert(other);
            self.members[other].divided_from.insert(one);
        }
        self.apply_partitions();
    }

    /// Cuts a member off from the [witness](crate::ClusterBuilder::witness), until [`Cluster::heal`].
    pub fn cut_witness(&mut self, member: usize) {
        self.members[member].witness.as_ref().expect("the cluster has a witness").set_cut(true);
    }

    /// Connects all members again, also to the witness.
    pub fn heal(&mut self) {
        for member in &mut self.members {
            member.divided_from.clear();
            member.witness.iter().for_each(|link| link.set_cut(false));
        }
        self.apply_partitions();
    }

    /// Cuts the leader off from all other members, and returns its number. With [`Cluster::wait_leader`] the test continues
    /// once the others have elected another one.
    pub async fn isolate_leader(&mut self) -> usize {
        let leader = self.wait_leader().await;
        let others = (0..self.len()).filter(|other| *other != leader).collect::<Vec<_>>();
        self.partition(&[leader], &others);
        leader
    }

    fn apply_partitions(&self) {
        for member in &self.members {
            let peers = member.divided_from.iter().map(|peer| self.member_id(*peer));
            // A member that is dead finds the cuts when it starts again.
            member.cuts.set(peers.clone().map(MemberId));
            if let Some(rig) = &member.rig {
                rig.partition(peers.collect());
            }
        }
    }

    /// Makes each sync of a member's log take this much longer; [`Duration::ZERO`] makes the disk normal again.
    pub fn slow_disk(&self, member: usize, sync_delay: Duration) {
        self.assert_in_process(member);
        self.members[member].disk_faults.set_sync_delay(sync_delay);
    }

    /// Makes the next sync of a member's log fail. The member then stops, since it no longer knows what is on the disk:
    /// [`Cluster::wait_stopped`] waits for that, and [`Cluster::restart`] starts it again. A sync follows each write.
    pub fn fail_next_sync(&self, member: usize) {
        self.assert_in_process(member);
        self.members[member].disk_faults.fail_next_sync();
    }

    /// Lets time pass at once: moves the clocks of all members forward, and waits until the leases that are over have
    /// ended, with their keys. Requests that are in flight may time out.
    ///
    /// Automatic compaction follows the same clocks. It looks at them four times a second, and history counts as old
    /// after a little more than its period: a tenth more. Writes that follow this call within a quarter of a second
    /// may count as old too.
    pub async fn advance(&self, time: Duration) {
        for member in 0..self.len() {
            self.assert_in_process(member);
            self.members[member].clock.leap(time);
        }
        eventually("the leases that are over to end", async || {
            // The leader has the deadlines. It takes a moment until it trusts its clock again.
            let leader = &self.members[self.wait_leader().await];
            match calls::expired_lease(leader.channel()).await {
                Ok(None) => Ok(()),
                Ok(Some(lease)) => Err(format!("lease {lease:x} has no time left")),
                Err(status) => Err(status.to_string()),
            }
        })
        .await;
    }

    fn assert_in_process(&self, member: usize) {
        let is_process = matches!(self.members[member].running, Running::Process(_));
        assert!(!is_process, "member {member} is a process, whose disk and clock are real");
    }
}
