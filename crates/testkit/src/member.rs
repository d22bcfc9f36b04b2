//! One member of a test cluster, with all that outlives its restarts.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::SystemTime;

use kvorum_disk::FaultyDisk;
use kvorum_server::config::{InitialCluster, ServerUrl};
use kvorum_server::{PeerCuts, Server};

use crate::clock::LeapingClock;
use crate::disk::DiskFaults;
use crate::endpoint::Endpoint;
use crate::link::Link;
use crate::log_tail::LogTail;
use crate::ports::Port;
use crate::process::Process;
use crate::witness_link::WitnessLink;

pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) clients: Port,
    pub(crate) peers: Port,
    /// Proxy through which peers reach the member, if the cluster has links.
    pub(crate) link: Option<Link>,
    /// The peers that a member in the test's process is cut off from.
    pub(crate) cuts: PeerCuts,
    pub(crate) witness: Option<Arc<WitnessLink>>,
    /// The numbers of the members that it is divided from.
    pub(crate) divided_from: BTreeSet<usize>,
    pub(crate) dir: PathBuf,
    /// `None`: the member has real files.
    pub(crate) disk: Option<FaultyDisk>,
    pub(crate) disk_faults: DiskFaults,
    pub(crate) clock: LeapingClock,
    /// The time at which its wall clock stands. `None`: it is the machine's.
    pub(crate) wall_time: Arc<Mutex<Option<SystemTime>>>,
    pub(crate) log_tail: LogTail,
    /// The member's id, once the cluster has told it.
    pub(crate) id: OnceLock<u64>,
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) running: Running,
    pub(crate) is_paused: bool,
    /// The member list at the time this member was added, including itself; `None` for an initial member.
    pub(crate) joins: Option<InitialCluster>,
    pub(crate) is_removed: bool,
    pub(crate) is_observer: bool,
}

pub(crate) enum Running {
    No,
    InProcess(Box<Server>),
    Process(Process),
}

impl Member {
    /// Returns the port at which peers reach the member.
    pub(crate) fn peers_find(&self) -> &Port {
        self.link.as_ref().map_or(&self.peers, Link::port)
    }

    /// Returns the URL at which peers reach the member.
    pub(crate) fn peer_url(&self) -> ServerUrl {
        ServerUrl::http("127.0.0.1", self.peers_find().number())
    }

    /// Returns the member's entry for a list of initial members.
    pub(crate) fn listed(&self) -> (String, Vec<ServerUrl>) {
        (self.name.clone(), vec![self.peer_url()])
    }
}
