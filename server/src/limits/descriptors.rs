//! Shares the limit on open files between the member's files and the connections of clients.
//!
//! Each segment of the store and of the log is an open file. A file that cannot be opened ends the member, and a connection
//! only makes its client retry. So a file always gets its descriptor, and the newest connections are closed for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{AbortHandle, AbortRegistration};
use parking_lot::{Condvar, Mutex};
use rustix::process::{Resource, getrlimit};

/// The fewest and the most descriptors that are left for peers, TLS handshakes, the catalog and the runtimes.
const RESERVED_MIN: u64 = 56;
const RESERVED_MAX: u64 = 4096;

/// TLS handshakes may take the reserved descriptors divided by this number.
const HANDSHAKES_PART: u64 = 4;

/// The connections that stay however many files are open, so that an operator gets in. Scrapes may have as many more.
const CONNECTIONS_MIN: usize = 4;

/// The longest time for which a file waits until connections have closed. Then it takes a reserved descriptor.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(100);

/// The descriptors of one member.
pub(crate) struct Descriptors {
    /// The most descriptors of files and connections together.
    shared_max: usize,
    handshakes_max: usize,
    state: Mutex<State>,
    connection_closed: Condvar,
}

#[derive(Default)]
struct State {
    file_count: usize,
    /// The open connections, the newest last.
    connections: BTreeMap<u64, AbortHandle>,
    last_number: u64,
}

/// The purpose of a port.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum PortKind {
    Clients,
    /// Scrapes and health checks get in when clients no longer do.
    Metrics,
}

/// The descriptor of a file or of a connection. It is free again when this value is dropped.
pub(crate) struct Descriptor {
    descriptors: Arc<Descriptors>,
    /// None for a file.
    connection: Option<u64>,
}

impl Descriptors {
    /// The descriptors that the process's limit allows. A quarter is reserved, within the bounds above.
    pub(crate) fn of_process() -> Arc<Descriptors> {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(i32::MAX as u64);
        let reserved = (limit / 4).clamp(RESERVED_MIN, RESERVED_MAX);
        let count = |number| usize::try_from(number).unwrap_or(usize::MAX);
        Descriptors::new(count(limit.saturating_sub(reserved)), count(reserved / HANDSHAKES_PART))
    }

    pub(crate) fn new(shared_max: usize, handshakes_max: usize) -> Arc<Descriptors> {
        let (state, connection_closed) = (Mutex::default(), Condvar::new());
        Arc::new(Descriptors { shared_max, handshakes_max, state, connection_closed })
    }

    /// The most TLS handshakes in flight on one port.
    pub(crate) fn handshakes_max(&self) -> usize {
        self.handshakes_max
    }

    /// Takes a descriptor for a file. Blocks for a moment if connections have to close for it.
    pub(crate) fn for_file(self: &Arc<Self>) -> Descriptor {
        let mut state = self.state.lock();
        state.file_count += 1;
        let kept_count = self.connections_max(&state, PortKind::Metrics);
        let excess_count = state.connections.len().saturating_sub(kept_count);
        state.connections.values().rev().take(excess_count).for_each(AbortHandle::abort);
        let is_over = |state: &mut State| state.connections.len() > kept_count;
        self.connection_closed.wait_while_for(&mut state, is_over, CLOSE_TIME_MAX);
        Descriptor { descriptors: self.clone(), connection: None }
    }

    /// Takes a descriptor for a connection, which has to close when it is aborted. None at the limit.
    pub(crate) fn for_connection(
        self: &Arc<Self>,
        kind: PortKind,
    ) -> Option<(Descriptor, AbortRegistration)> {
        let mut state = self.state.lock();
        if state.connections.len() >= self.connections_max(&state, kind) {
            return None;
        }
        let (abort, aborted) = AbortHandle::new_pair();
        state.last_number += 1;
        let number = state.last_number;
        state.connections.insert(number, abort);
        Some((Descriptor { descriptors: self.clone(), connection: Some(number) }, aborted))
    }

    fn connections_max(&self, state: &State, kind: PortKind) -> usize {
        let count = self.shared_max.saturating_sub(state.file_count).max(CONNECTIONS_MIN);
        count.saturating_add(if kind == PortKind::Metrics { CONNECTIONS_MIN } else { 0 })
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        let mut state = self.descriptors.state.lock();
        match self.connection {
            Some(number) => {
                state.connections.remove(&number);
                self.descriptors.connection_closed.notify_all();
            }
            None => state.file_count -= 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_push_out_the_newest_connections_but_not_the_last_few() {
        let descriptors = Descriptors::new(12, 1);
        let connect = |kind| descriptors.for_connection(kind);
        let mut connections: Vec<_> = std::iter::from_fn(|| connect(PortKind::Clients)).collect();
        assert_eq!(connections.len(), 12);
        assert!(connect(PortKind::Metrics).is_some());
        let mut files = Vec::new();
        for _ in 0..20 {
            files.push(descriptors.for_file());
            let is_aborted =
                |(_, aborted): &mut (_, AbortRegistration)| aborted.handle().is_aborted();
            while connections.pop_if(is_aborted).is_some() {}
        }
        assert_eq!(connections.len(), 2 * CONNECTIONS_MIN);
        assert!(connect(PortKind::Metrics).is_none());
        files.clear();
        assert!(connect(PortKind::Clients).is_some());
    }
}
