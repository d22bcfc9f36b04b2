//! A simulated etcd: a linearizable list of keys, with alarms and a guard.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::network::{CONTROL_ODDS, DATA_ODDS, call};
use crate::world::World;

/// An etcd cluster. Clones share their state.
#[derive(Clone)]
pub(super) struct Etcd {
    pub id: u64,
    pub state: Arc<Mutex<State>>,
    world: World,
}

#[derive(Default)]
pub(super) struct State {
    /// The key of each revision, from 2 on.
    pub keys: Vec<Bytes>,
    pub alarms: BTreeSet<u64>,
    pub is_guarded: bool,
    /// The number of requests that may have changed the alarms or the guard.
    pub control_count: u64,
}

impl State {
    pub fn revision(&self) -> i64 {
        self.keys.len() as i64 + 1
    }

    pub fn takes_writes(&self) -> bool {
        !self.is_guarded && self.alarms.is_empty()
    }
}

impl Etcd {
    /// An etcd that was restored from a guarded copy.
    pub fn restore(world: &World, id: u64, keys: Vec<Bytes>) -> Etcd {
        let state = State { keys, is_guarded: true, ..State::default() };
        Etcd { id, state: Arc::new(Mutex::new(state)), world: world.clone() }
    }

    /// Sends a request that reads, or writes keys.
    pub async fn call<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Option<T> {
        let state = self.state.clone();
        call(&self.world, DATA_ODDS, async move { Some(request(&mut state.lock())) }).await
    }

    pub async fn revision(&self) -> Option<i64> {
        self.call(|state| state.revision()).await
    }

    pub async fn alarms(&self) -> Option<Vec<u64>> {
        self.call(|state| state.alarms.iter().copied().collect()).await
    }

    pub async fn raise_alarm(&self, id: u64) -> Option<()> {
        self.control(move |state| _ = state.alarms.insert(id)).await
    }

    pub async fn end_alarm(&self, id: u64) -> Option<()> {
        self.control(move |state| _ = state.alarms.remove(&id)).await
    }

    pub async fn open(&self) -> Option<()> {
        self.control(|state| state.is_guarded = false).await
    }

    async fn control(&self, change: impl FnOnce(&mut State) + Send + 'static) -> Option<()> {
        let etcd = self.clone();
        let applying = async move {
            let mut state = etcd.state.lock();
            change(&mut state);
            state.control_count += 1;
            let State { alarms, is_guarded, .. } = &*state;
            etcd.world.record(format_args!(
                "etcd {:x}: alarms {alarms:x?}, guarded {is_guarded}",
                etcd.id
            ));
            Some(())
        };
        call(&self.world, CONTROL_ODDS, applying).await
    }
}
