//! The test kit's cluster, with what only kvorum's own tests need: processes, links, and access to each member's disk and clocks.

use std::any::Any;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kvorum_disk::FaultyDisk;
use kvorum_testkit::eventually;
use kvorum_testkit::hooks::{LeapingClock, MemberProcess, Running};
use kvorum_testkit::server::Builder;

use crate::endpoint::Endpoint;
use crate::gate::Gate;
use crate::process::Process;
use crate::rig::{MemberRig, RigOptions};

/// Settings of a [`Cluster`]. By default each member runs in the test's process, on real files in a temporary directory.
#[must_use = "a builder does nothing before `start`"]
pub struct ClusterBuilder {
    kit: kvorum_testkit::ClusterBuilder,
    options: RigOptions,
}

impl ClusterBuilder {
    /// Keeps all data in memory, where it survives a restart of its member.
    pub fn in_memory(self) -> ClusterBuilder {
        ClusterBuilder { kit: self.kit.in_memory(), ..self }
    }

    /// If the test panics, prints the state of each member and its last log lines.
    pub fn dump_on_failure(self) -> ClusterBuilder {
        ClusterBuilder { kit: self.kit.dump_on_failure(), ..self }
    }

    /// Starts the members with autopilot.
    pub fn autopilot(self) -> ClusterBuilder {
        ClusterBuilder { kit: self.kit.autopilot(), ..self }
    }

    /// Gives the members a witness in memory.
    pub fn witness(self) -> ClusterBuilder {
        ClusterBuilder { kit: self.kit.witness(), ..self }
    }

    /// Gives each member a simulated [disk](Cluster::disk) in memory, for a test that makes it fail.
    pub fn on_faulty_disks(self) -> ClusterBuilder {
        self.in_memory()
    }

    /// Runs each member as a process of the executable `kvorum`, so that signals can kill and pause it.
    pub fn as_processes(mut self) -> ClusterBuilder {
        self.options.are_processes = true;
        self
    }

    /// Allows cutting the connections from a member's peers to it: see [`Cluster::cut`]. Members that are processes need
    /// it for [`partition`](kvorum_testkit::Cluster::partition) too.
    pub fn with_links(mut self) -> ClusterBuilder {
        self.options.has_links = true;
        self
    }

    /// Changes the settings of each member in the test's process, at every start.
    pub fn configure(
        mut self,
        configure: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> ClusterBuilder {
        self.options.configure = Some(Arc::new(configure));
        self
    }

    /// Adds flags for members that are processes.
    pub fn flags<S: Into<String>>(mut self, flags: impl IntoIterator<Item = S>) -> ClusterBuilder {
        self.options.flags.extend(flags.into_iter().map(Into::into));
        self
    }

    /// Starts all members, and waits until each is ready.
    pub async fn start(self) -> Cluster {
        Cluster { kit: self.with_rigs().start().await }
    }

    /// Reserves addresses and directories, but starts no member.
    pub fn prepare(self) -> Cluster {
        Cluster { kit: self.with_rigs().prepare() }
    }

    fn with_rigs(self) -> kvorum_testkit::ClusterBuilder {
        let ClusterBuilder { kit, options } = self;
        kit.rig(move |peer_port| Box::new(MemberRig::new(options.clone(), peer_port)))
    }
}

/// A cluster for scenarios. It has all methods of [`kvorum_testkit::Cluster`] too.
pub struct Cluster {
    kit: kvorum_testkit::Cluster,
}

impl Deref for Cluster {
    type Target = kvorum_testkit::Cluster;

    fn deref(&self) -> &kvorum_testkit::Cluster {
        &self.kit
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut kvorum_testkit::Cluster {
        &mut self.kit
    }
}

impl Cluster {
    /// Describes a cluster with this number of members.
    pub fn of(member_count: usize) -> ClusterBuilder {
        ClusterBuilder {
            kit: kvorum_testkit::Cluster::of(member_count),
            options: RigOptions::default(),
        }
    }

    /// Starts a dead member as a process, with these flags after its own. Does not wait until it is ready.
    pub fn launch_with(&mut self, member: usize, flags: &[&str]) {
        assert!(!self.is_running(member), "member {member} runs already");
        let mut arguments = self.flags(member);
        arguments.extend_from_slice(&self.rig(member).options.flags);
        arguments.extend(flags.iter().map(ToString::to_string));
        let process = Process::start(arguments, &self.log_file(member));
        self.set_running(member, Running::Process(Box::new(process)));
    }

    /// Simulates a power loss of a member's simulated disk, then kills the member. Data that was written but not synced
    /// is lost or torn, as `seed` determines.
    pub fn lose_power(&mut self, member: usize, seed: u64) {
        self.disk(member).power_loss(seed);
        self.kill(member);
    }

    /// Returns an endpoint for requests to one member.
    pub fn endpoint(&self, member: usize) -> Endpoint {
        Endpoint::over(&self.client_urls()[member], self.member(member).channel())
    }

    /// Returns an endpoint for each running member.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let running = (0..self.len()).filter(|member| self.is_running(*member));
        running.map(|member| self.endpoint(member)).collect()
    }

    /// Returns the URL at which peers reach a member.
    pub fn peer_url(&self, member: usize) -> String {
        self.member(member).peer_url().as_str().to_owned()
    }

    /// Returns a member's simulated disk.
    pub fn disk(&self, member: usize) -> &FaultyDisk {
        self.member(member).disk.as_ref().expect("the cluster has simulated disks")
    }

    /// Returns the gate that all reads from a member's disk pass.
    pub fn read_gate(&self, member: usize) -> &Arc<Gate> {
        &self.rig(member).read_gate
    }

    /// Returns a member's clock, which continues across restarts.
    pub fn clock(&self, member: usize) -> &LeapingClock {
        &self.member(member).clock
    }

    /// Stops a member's wall clock at a time, also across restarts.
    pub fn set_wall_clock(&self, member: usize, time: SystemTime) {
        *self.rig(member).wall_time.lock().expect("no thread panics while it has the lock") =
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
        match &mut self.member_mut(member).running {
            Running::Process(process) => as_process(&mut **process),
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

    pub(crate) fn rig(&self, member: usize) -> &MemberRig {
        let rig: &dyn Any = self.member(member).rig.as_deref().expect("every member has a rig");
        rig.downcast_ref().expect("the builder has created the rig")
    }
}

/// Returns the process that the kit holds for a member.
pub(crate) fn as_process(process: &mut dyn MemberProcess) -> &mut Process {
    let process: &mut dyn Any = process;
    process.downcast_mut().expect("this crate has started the process")
}
