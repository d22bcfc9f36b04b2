//! Members that a script starts with its own settings and disks, and its access to their messages.
//!
//! No operator looks after these members, and nothing restarts them. The world still checks their votes and manifests.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_consensus::{Identity, MemberSetup, StartError, Worker};
use kvorum_disk::FaultyDisk;
use tokio::sync::oneshot;

use super::handshake::Endpoint;
use super::network::{Route, Way};
use super::node::Node;
use super::workers::run_worker;
use super::{SimMember, World, start_member};
use crate::machine_id::MachineId;

/// Returns the message that is sent in place of the given one. None loses it.
pub(super) type Interceptor = Box<dyn FnMut(Route, Bytes) -> Option<Bytes> + Send>;

/// The task that steps one worker of a member.
pub struct WorkerTask {
    /// The name of the worker.
    pub name: &'static str,
    /// The script has to run it, with [`World::spawn_on`].
    pub task: BoxFuture<'static, ()>,
}

impl World {
    /// Starts a member on a new machine with this disk. It replaces the machine that had the id.
    pub async fn start_scripted(
        &self,
        id: MachineId,
        identity: Identity,
        disk: FaultyDisk,
        adjust: impl FnOnce(&mut MemberSetup<Endpoint>),
    ) -> Result<(SimMember, Vec<WorkerTask>), StartError> {
        let mut node = Node { disk, is_up: true, ..Node::new(id, self.profile()) };
        node.member_id = Some(identity.member);
        let mut start = node.start_with(identity, None, self);
        adjust(&mut start);
        Arc::make_mut(&mut start.transport).election_timeout = start.settings.election_timeout;
        let slow = node.slow.clone();
        self.state().nodes.insert(id, node);

        let (done, started) = oneshot::channel();
        self.spawn_on(id, start_member(start).map(|started| drop(done.send(started))).boxed());
        let started = started.await.expect("nothing ends the run during its start");
        let (member, workers) = started.inspect_err(|_| self.kill(id))?;
        self.change_node(id, |node| node.member = Some(member.clone()));
        let task_of = |worker: Worker| WorkerTask {
            name: worker.name,
            task: run_worker(self.clone(), id, worker, slow.clone()).boxed(),
        };
        Ok((member, workers.all.into_iter().map(task_of).collect()))
    }

    /// Takes a machine off the network: its connections break, and new ones are refused in both directions.
    pub fn unplug(&self, id: MachineId) {
        self.change_node(id, |node| {
            node.is_unplugged = true;
            node.member = None;
        });
        self.state().links.break_where(|(caller, callee)| caller == id || callee == id);
    }

    /// Stalls the connections that the first machine has opened to the second, while new connections work. That happens after a
    /// partition, while TCP waits for its next retransmission, and when a NAT has forgotten a connection.
    pub fn stall_connections(&self, way: Way) {
        self.state().links.stall(way);
    }

    /// Lets the clock of a machine go back, as no real one does. It must have leapt ahead by as much before.
    pub fn step_back(&self, id: MachineId, by: Duration) {
        let by = super::nanos(by);
        let leapt = self.state().nodes[&id].leapt.fetch_sub(by, Ordering::Relaxed);
        assert!(leapt >= by, "the clock of {id} would go back before its start");
    }

    /// The number of connections that the first machine has tried to open to the second.
    pub fn call_count(&self, way: Way) -> u64 {
        self.state().links.calls.get(&way).copied().unwrap_or(0)
    }

    /// Passes every message from now on through `interceptor`, which may change it or return None to lose it.
    pub fn set_interceptor(
        &self,
        interceptor: impl FnMut(Route, Bytes) -> Option<Bytes> + Send + 'static,
    ) {
        *self.shared.interceptor.lock() = Some(Box::new(interceptor));
    }

    pub(super) fn intercept(&self, route: Route, message: Bytes) -> Option<Bytes> {
        match &mut *self.shared.interceptor.lock() {
            Some(interceptor) => interceptor(route, message),
            None => Some(message),
        }
    }
}
