//! The inputs from which a member starts.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::SystemTime;

use kvorum_consensus::{Clock, MinRate, WallClock};
use kvorum_disk::{Disk, RealDisk};
use kvorum_heap::Heap;
use kvorum_peer::{JoinCredentials, PeerCuts, clock};
use kvorum_pool::BufferPool;

use crate::api::host_services::HostServices;
use crate::config::{MemberConfig, Sizes};
use crate::limits::descriptors::Descriptors;
use crate::migration::relay::Relay;
use crate::net::certificates::MemberTls;
use crate::net::sockets::{GivenSockets, Sockets};
use crate::storage::dirs::Dirs;
use crate::telemetry::dispatch::Logs;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::start_progress::StartProgress;

/// The settings of a member, and what only a program can give it: sockets, a disk, a clock, services of its own.
pub(crate) struct MemberSpec {
    pub(crate) config: MemberConfig,
    pub(crate) progress: Arc<StartProgress>,
    pub(crate) sockets: GivenSockets,
    /// `None`: the machine's disk.
    pub(crate) disk: Option<Arc<dyn Disk>>,
    /// True if the data directory is on the machine's disk. The catalog needs that: sled opens its files itself.
    pub(crate) has_real_files: bool,
    pub(crate) wal: kvorum_wal::Options,
    pub(crate) mvcc: kvorum_mvcc::Config,
    pub(crate) checkpoint_bytes: u64,
    /// Sizes without a setting of their own.
    pub(crate) sizes: Sizes,
    pub(crate) client_thread_count: usize,
    pub(crate) thread_name_prefix: String,
    pub(crate) connections_max: usize,
    pub(crate) clock: Clock,
    /// True if the embedding program has supplied the clock, as the test kit does.
    pub(crate) has_custom_clock: bool,
    pub(crate) wall_clock: WallClock,
    pub(crate) backup_rate: MinRate,
    /// `None`: the member leaves the allocator alone.
    pub(crate) heap: Option<Heap>,
    pub(crate) services: HostServices,
    pub(crate) logs: Logs,
    /// Lets a test cut the member off from its peers.
    pub(crate) cuts: Option<PeerCuts>,
    /// The location of the witness, once it is opened. A test may supply one.
    pub(crate) witness: Option<Arc<dyn kvorum_witness::Store>>,
    pub(crate) relay: Arc<Relay>,
    /// True if the program starts the member again after its removal. The executable does; an embedding program may not.
    pub(crate) restarts_after_removal: bool,
}

impl MemberSpec {
    pub(crate) fn new(mut config: MemberConfig) -> MemberSpec {
        let profile = config.resources.profile;
        let sizes = profile.sizes(config.clients.limits.max_request_bytes);
        config.resources.memory = profile.memory().overlaid(&config.resources.memory);
        MemberSpec {
            sockets: GivenSockets::default(),
            disk: None,
            has_real_files: true,
            wal: sizes.wal(),
            mvcc: sizes.store(&config.maintenance),
            checkpoint_bytes: sizes.checkpoint_bytes,
            client_thread_count: sizes.client_thread_count,
            sizes,
            thread_name_prefix: "kvorum-".to_owned(),
            connections_max: usize::MAX,
            clock: clock::machine(),
            has_custom_clock: false,
            wall_clock: clock::wall(SystemTime::now),
            backup_rate: MinRate::default(),
            heap: None,
            services: HostServices::default(),
            logs: Logs::default(),
            cuts: None,
            witness: None,
            relay: Arc::default(),
            restarts_after_removal: false,
            progress: Arc::default(),
            config,
        }
    }

    /// The disk the member reads and writes.
    pub(crate) fn open_disk(&self) -> Arc<dyn Disk> {
        self.disk.clone().unwrap_or_else(|| Arc::new(self.real_disk()))
    }

    /// Like [`Self::open_disk`]. Unless the embedding program supplies the disk, each open file takes one of `descriptors`.
    pub(crate) fn open_counted_disk(&self, descriptors: &Arc<Descriptors>) -> Arc<dyn Disk> {
        let descriptors = AssertUnwindSafe(descriptors.clone());
        let counted = self.real_disk().with_permits(move || descriptors.for_file());
        self.disk.clone().unwrap_or_else(|| Arc::new(counted))
    }

    /// Starts a thread with the member's prefix in its name, and the member's subscriber for its logs.
    pub(crate) fn spawn_thread(
        &self,
        name: &str,
        run: impl FnOnce() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        let logs = self.logs.clone();
        thread::Builder::new().name(format!("{}{name}", self.thread_name_prefix)).spawn(move || {
            let _logs = logs.on_thread();
            run();
        })
    }

    fn real_disk(&self) -> RealDisk {
        if self.config.storage.unsafe_no_fsync { RealDisk::without_sync() } else { RealDisk::new() }
    }
}

/// The inputs with which a member finds its identity and opens its data.
pub(super) struct Opening<'a> {
    pub(super) spec: &'a MemberSpec,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dirs: &'a Dirs,
    pub(super) sockets: &'a Sockets,
    pub(super) tls: &'a MemberTls,
    /// None without autopilot.
    pub(super) credentials: Option<Arc<JoinCredentials>>,
    pub(super) metrics: &'a Metrics,
    pub(super) pool: &'a BufferPool,

    /// See [`kvorum_consensus::Settings::left_bytes`].
    pub(super) left_bytes: u64,
}
