//! Clients that write to every side itself, and the rules for their results.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::entry::CommandKind;
use openraft_rt::AsyncRuntime;
use parking_lot::Mutex;

use super::cluster::{self, any_machine};
use super::etcd::Etcd;
use super::network::CALL_TIME_MAX;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;
use crate::world::World;

/// The sides of a migration, and the writes that they have acknowledged. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Checker {
    /// All etcds, the oldest first. Those that were replaced keep running.
    etcds: Arc<Mutex<Vec<Etcd>>>,
    acknowledged: Arc<Mutex<BTreeSet<Bytes>>>,
}

impl Checker {
    pub fn add(&self, etcd: Etcd) {
        self.etcds.lock().push(etcd);
    }

    pub fn newest_etcd(&self) -> Option<Etcd> {
        self.etcds.lock().last().cloned()
    }

    fn open_etcds(&self) -> Vec<Etcd> {
        self.etcds.lock().iter().filter(|etcd| etcd.state.lock().takes_writes()).cloned().collect()
    }

    /// Writes a new key to each side. True if the cluster acknowledges its key.
    pub async fn write_everywhere(&self, world: &World) -> bool {
        let new_key = || Bytes::from(format!("{:x}", world.random(u64::MAX)));
        let mut open = Vec::new();
        for etcd in self.open_etcds() {
            let key = new_key();
            let mut state = etcd.state.lock();
            state.keys.push(key.clone());
            self.acknowledged.lock().insert(key);
            open.push((etcd.clone(), state.control_count));
        }
        let Some(member) = any_machine(world).and_then(|id| world.member(id)) else { return false };
        let key = new_key();
        let putting = member.propose(CommandKind::Put, cluster::put(&key).request);
        let is_acknowledged =
            matches!(SimRuntime::timeout(CALL_TIME_MAX, putting).await, Ok(Ok(_)));
        if is_acknowledged {
            self.acknowledged.lock().insert(key);
        }
        // An etcd counts if it was open during the whole put.
        open.retain(|(etcd, control_count)| etcd.state.lock().control_count == *control_count);
        if open.len() + usize::from(is_acknowledged) > 1 {
            world.record_error("both sides take writes");
        }
        is_acknowledged
    }

    /// Checks, after all faults, that one side accepts writes and has all that were acknowledged.
    pub async fn check_end(&self, world: &World) {
        let keys = match self.write_everywhere(world).await {
            true => cluster::read(world, cluster::keys).await,
            false => self.open_etcds().first().map(|etcd| etcd.state.lock().keys.clone()),
        };
        let Some(keys) = keys else { return world.record_error("no side takes writes") };
        let lost_count = self.acknowledged.lock().difference(&keys.into_iter().collect()).count();
        if lost_count > 0 {
            world.record_error(format_args!("acknowledged writes are lost: {lost_count}"));
        }
        if cluster::read(world, cluster::phase).await.is_none_or(|phase| phase.is_paused) {
            world.record_error("the pause does not end");
        }
    }
}
