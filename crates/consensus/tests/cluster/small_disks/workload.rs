//! Clients that fill the disks.

use std::time::Duration;

use kvorum_consensus::ProposeError;

use crate::harness::{Cluster, noise, now, sleep};

/// The prefix of all keys. Below it are 256 parts, and each segment has keys of all of them.
pub const PREFIX: &str = "jobs/";

/// The bytes of keys and values in one transaction, as a divisor of the reserve.
const TXN_PART: u64 = 64;

/// The disks are full once no put has succeeded for this long.
const FULL_TIME: Duration = Duration::from_secs(5);

/// The part of the data that takes the space.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// Long keys. Their tombstones take as much space as they do.
    Keys,
    Values,
    /// The history of few keys.
    Repeated,
}

/// The puts so far.
pub struct Workload {
    shape: Shape,
    put_count: usize,
}

/// The prefixes of the parts.
pub fn parts() -> impl Iterator<Item = String> {
    (0..=u8::MAX).map(|part| format!("{PREFIX}{part:02x}"))
}

impl Workload {
    pub fn new(shape: Shape) -> Workload {
        Workload { shape, put_count: 0 }
    }

    pub fn key(&self, number: usize) -> String {
        let part = number * 167 % 256;
        match self.shape {
            Shape::Keys => format!("{PREFIX}{part:02x}/{}", noise(number, 480)),
            Shape::Values => format!("{PREFIX}{part:02x}/{number}"),
            Shape::Repeated => format!("{PREFIX}{part:02x}/"),
        }
    }

    /// Writes about this many bytes, unless the disks are full before.
    pub async fn write(&mut self, cluster: &Cluster, bytes: u64) {
        let txn_bytes = cluster.plan.reserve_bytes / TXN_PART;
        let mut written_bytes = 0;
        let mut written_at = now();
        while written_bytes < bytes && now() < written_at + FULL_TIME {
            let pairs = self.pairs(txn_bytes);
            match cluster.node(cluster.leader().await).put_all(&pairs).await {
                Ok(()) => {
                    self.put_count += pairs.len();
                    written_bytes += txn_bytes;
                    written_at = now();
                }
                Err(ProposeError::NoSpace) => sleep(Duration::from_millis(100)).await,
                Err(error) => panic!("a put near a full disk: {error}"),
            }
        }
    }

    pub async fn write_until_full(&mut self, cluster: &Cluster) {
        self.write(cluster, u64::MAX).await;
    }

    fn pairs(&self, bytes: u64) -> Vec<(String, String)> {
        let value_bytes = if matches!(self.shape, Shape::Keys) { 4 } else { 2_000 };
        let count = bytes / (self.key(0).len() + value_bytes) as u64;
        let pair = |number| (self.key(number), noise(number, value_bytes));
        (self.put_count..).take(count as usize).map(pair).collect()
    }
}
