//! Links that carry a limited number of bytes in a second.
//!
//! The messages of one connection pass one after the other. Another connection does not wait for all of them, because TCP
//! shares a link. It waits for the bytes in the router's queue, which a long transfer keeps full.

use std::collections::BTreeMap;
use std::time::Duration;

use super::nanos;
use crate::machine_id::MachineId;

/// The longest wait in the queue in front of a link.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(200);

/// The rate of all links, and their load. Times are in nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Bandwidth {
    /// None: no limit.
    pub(super) bytes_per_second: Option<u64>,
    /// The time at which each link, by sender and receiver, will have carried all bytes that were sent so far.
    busy_until: BTreeMap<(MachineId, MachineId), u64>,
}

impl Bandwidth {
    /// The time that a link needs for so many bytes.
    pub(super) fn time_for(&self, bytes: usize) -> u64 {
        let time = |rate| nanos(Duration::from_secs(bytes as u64)) / rate;
        self.bytes_per_second.map_or(0, time)
    }

    /// Puts a message on a link, and returns the time that it waits in the link's queue.
    pub(super) fn enqueue(&mut self, way: (MachineId, MachineId), bytes: usize, now: u64) -> u64 {
        let transfer_time = self.time_for(bytes);
        let busy_until = self.busy_until.entry(way).or_default();
        let backlog = busy_until.saturating_sub(now);
        *busy_until = now + backlog + transfer_time;
        backlog.min(nanos(QUEUE_TIME_MAX))
    }
}
