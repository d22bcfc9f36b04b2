//! One member of a test cluster, with all that outlives its restarts.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use kvorum_disk::FaultyDisk;
use kvorum_server::config::{InitialCluster, ServerUrl};
use kvorum_server::{PeerCuts, Server};
use kvorum_witness::{Call, Memory, PendingAnswer, Store, StoreError};
use tonic::transport::Channel;
use tracing::Dispatch;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{Layer, fmt, registry};

use crate::clock::LeapingClock;
use crate::disk::DiskFaults;
use crate::ports::Port;
use crate::rig::{MemberProcess, Rig};

/// The number of lines that a [`LogTail`] retains.
const LOG_LINES_MAX: usize = 40;

/// One member of a test cluster.
pub struct Member {
    pub(crate) name: String,
    pub(crate) clients: Port,
    /// The port on which it listens for peers.
    pub peers: Port,
    /// `None` outside of kvorum's own tests.
    pub rig: Option<Box<dyn Rig>>,
    /// The peers that a member in the test's process is cut off from.
    pub(crate) cuts: PeerCuts,
    pub(crate) witness: Option<Arc<WitnessLink>>,
    /// The numbers of the members that it is divided from.
    pub(crate) divided_from: BTreeSet<usize>,
    pub(crate) dir: PathBuf,
    /// `None`: the member has real files.
    pub disk: Option<FaultyDisk>,
    pub(crate) disk_faults: DiskFaults,
    /// Its clock, which continues across restarts.
    pub clock: LeapingClock,
    pub(crate) log_tail: LogTail,
    /// The member's id, once the cluster has reported it.
    pub(crate) id: OnceLock<u64>,
    /// The connection to its client port. `None` before its first start.
    pub(crate) channel: Option<Channel>,
    /// Its current run.
    pub running: Running,
    pub(crate) is_paused: bool,
    /// The member list at the time this member was added, including itself; `None` for an initial member.
    pub(crate) joins: Option<InitialCluster>,
    /// True once it was removed from the cluster.
    pub is_removed: bool,
    pub(crate) is_observer: bool,
}

/// The place where a member runs.
pub enum Running {
    /// Nowhere: it is dead.
    No,
    /// In the test's process.
    InProcess(Box<Server>),
    /// As a process of its own.
    Process(Box<dyn MemberProcess>),
}

impl Member {
    /// Returns the connection to the member's client port.
    pub fn channel(&self) -> Channel {
        self.channel.clone().expect("the member has been started")
    }

    /// Returns the URL at which peers reach the member.
    pub fn peer_url(&self) -> ServerUrl {
        let proxy_port = self.rig.as_ref().and_then(|rig| rig.proxy_port());
        ServerUrl::http("127.0.0.1", proxy_port.unwrap_or(self.peers.number()))
    }

    /// Returns the member's entry for a list of initial members.
    pub(crate) fn listed(&self) -> (String, Vec<ServerUrl>) {
        (self.name.clone(), vec![self.peer_url()])
    }
}

/// The last lines of a member's log, over all its runs. Clones are the same lines.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogTail(Arc<Mutex<VecDeque<String>>>);

impl LogTail {
    /// A subscriber that writes events into this log, from INFO on. openraft logs every vote at that level,
    /// so it starts at WARN.
    pub(crate) fn subscriber(&self) -> Dispatch {
        let levels = Targets::new()
            .with_default(LevelFilter::INFO)
            .with_target("openraft", LevelFilter::WARN);
        let tail = self.clone();
        let lines = fmt::layer().compact().with_ansi(false).with_writer(move || tail.clone());
        Dispatch::new(registry().with(lines.with_filter(levels)))
    }

    /// The lines, oldest first.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

/// Takes one event with each write.
impl io::Write for LogTail {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if lines.len() == LOG_LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(String::from_utf8_lossy(line).trim_end().to_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The link from one member to a witness in memory. It passes the member's calls on, unless the test has cut it off.
#[derive(Debug)]
pub(crate) struct WitnessLink {
    memory: Arc<Memory>,
    is_cut: AtomicBool,
}

impl WitnessLink {
    pub(crate) fn new(memory: Arc<Memory>) -> Arc<WitnessLink> {
        Arc::new(WitnessLink { memory, is_cut: AtomicBool::new(false) })
    }

    pub(crate) fn set_cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Ordering::Relaxed);
    }
}

impl Store for WitnessLink {
    fn call(&self, name: &str, call: Call) -> PendingAnswer {
        if self.is_cut.load(Ordering::Relaxed) {
            return Box::pin(async {
                Err(StoreError::Failed("the test has cut it off".to_owned()))
            });
        }
        self.memory.call(name, call)
    }
}
