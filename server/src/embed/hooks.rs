//! Hooks for the test kit and for kvorum's own tests: clocks, disks, small sizes, and control of a running member.
//!
//! They are hidden from the API reference, and may change at any time.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kvorum_consensus::{Clock, MinRate, ProposeError};
use kvorum_disk::Disk;
use kvorum_mvcc::StoreReader;
use kvorum_peer::{PeerCuts, clock};
use kvorum_proto::entry::{CommandKind, RaiseClusterVersion};
use prost::Message;

use super::builder::Builder;
use super::server::Server;

#[doc(hidden)]
impl Builder {
    /// Uses another clock than the machine's. `elapsed` returns the time since some fixed moment and never goes back.
    /// This clock measures how long requests have waited, lease deadlines, the age of the last quorum contact and the
    /// age of views; elections and heartbeats follow the machine's timers.
    ///
    /// Auto-compaction follows this clock too, and reads it at least four times a second. If the clock jumps forward, writes that
    /// arrive before the next reading count as made before the jump, so their history may be compacted at once.
    pub fn clock(mut self, elapsed: impl Fn() -> Duration + Send + Sync + 'static) -> Builder {
        self.spec.clock = Clock::new(elapsed);
        self.spec.has_custom_clock = true;
        self
    }

    /// Uses another wall clock than the machine's for the times of changes. It may jump.
    pub fn wall_clock(mut self, now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Builder {
        self.spec.wall_clock = clock::wall(now);
        self
    }

    /// Reads and writes through `disk` instead of the machine's disk. The member then keeps no catalog.
    pub fn disk(mut self, disk: Arc<dyn Disk>) -> Builder {
        self.spec.disk = Some(disk);
        self.spec.has_real_files = false;
        self
    }

    /// Puts something between the member and the disk that is set up so far.
    pub fn map_disk(mut self, map: impl FnOnce(Arc<dyn Disk>) -> Arc<dyn Disk>) -> Builder {
        self.spec.disk = Some(map(self.spec.open_disk()));
        self
    }

    /// Segment and cache sizes of the write-ahead log.
    pub fn wal_options(mut self, options: kvorum_wal::Options) -> Builder {
        self.spec.wal = options;
        self
    }

    /// Lets a test set the sizes of the store's batches, segments and caches.
    pub fn store_options(mut self, options: kvorum_mvcc::Config) -> Builder {
        self.spec.mvcc = options;
        self
    }

    /// Minimum number of log bytes between two checkpoints.
    pub fn checkpoint_bytes(mut self, bytes: u64) -> Builder {
        self.spec.checkpoint_bytes = bytes;
        self
    }

    /// Minimum rate at which a client must read a backup, or the backup is aborted. Default: 64 KiB a second, measured
    /// over 30 seconds.
    pub fn backup_rate_min(mut self, bytes_per_second: u64, window: Duration) -> Builder {
        self.spec.backup_rate = MinRate { bytes_per_second, window };
        self
    }

    /// Lets a test cut the member off from its peers.
    pub fn peer_cuts(mut self, cuts: PeerCuts) -> Builder {
        self.spec.cuts = Some(cuts);
        self
    }

    /// Lets a test supply the location of a witness.
    pub fn witness_store(mut self, store: Arc<dyn kvorum_witness::Store>) -> Builder {
        self.spec.witness = Some(store);
        self
    }
}

#[doc(hidden)]
impl Server {
    /// The member's store, for tests that corrupt its files.
    pub fn store(&self) -> &StoreReader {
        self.consensus().reader().store()
    }

    /// Raises the cluster version. No request of a client does that and nothing else.
    pub async fn raise_cluster_version(&self, version: u32) -> Result<(), ProposeError> {
        let request =
            RaiseClusterVersion { cluster_version: version, ..RaiseClusterVersion::default() }
                .encode_to_vec();
        self.consensus().propose(CommandKind::RaiseClusterVersion, request.into()).await.map(drop)
    }

    /// Holds the member's threads still until [`Server::resume`], as SIGSTOP does with a process: its sockets stay open,
    /// and nobody gets an answer.
    pub fn pause(&self) {
        self.started.pause.hold_threads();
    }

    /// Undoes [`Server::pause`]. Dropping the member does so too.
    pub fn resume(&self) {
        self.started.pause.release_threads();
    }
}
