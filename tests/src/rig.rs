//! The equipment that the scenarios add to each member of the test kit: a process, a proxy, a wall clock and a gate for reads.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use kvorum_testkit::hooks::{MemberProcess, Rig};
use kvorum_testkit::server::Builder;

use crate::gate::{Gate, gate_reads};
use crate::link::Link;
use crate::process::Process;

/// The settings that the rigs of one cluster share.
#[derive(Clone, Default)]
pub(crate) struct RigOptions {
    pub(crate) are_processes: bool,
    pub(crate) has_links: bool,
    /// Changes the settings of members in the test's process.
    pub(crate) configure: Option<Arc<dyn Fn(Builder) -> Builder + Send + Sync>>,
    /// Further flags of members that are processes.
    pub(crate) flags: Vec<String>,
}

/// The equipment of one member.
pub(crate) struct MemberRig {
    pub(crate) options: RigOptions,
    /// The proxy through which peers reach the member, if the cluster has links.
    link: Option<Link>,
    /// The time at which the member's wall clock stands. `None`: it is the machine's.
    pub(crate) wall_time: Arc<Mutex<Option<SystemTime>>>,
    pub(crate) read_gate: Arc<Gate>,
}

impl MemberRig {
    pub(crate) fn new(options: RigOptions, peer_port: u16) -> MemberRig {
        let link = options.has_links.then(|| Link::open(peer_port));
        MemberRig { options, link, wall_time: Arc::default(), read_gate: Arc::default() }
    }

    pub(crate) fn link(&self) -> &Link {
        self.link.as_ref().expect("the cluster has links")
    }
}

impl Rig for MemberRig {
    fn proxy_port(&self) -> Option<u16> {
        self.link.as_ref().map(|link| link.port().number())
    }

    fn configure(&self, builder: Builder) -> Builder {
        let wall_time = self.wall_time.clone();
        let builder = builder.wall_clock(move || {
            wall_time.lock().ok().and_then(|time| *time).unwrap_or_else(SystemTime::now)
        });
        let builder = match &self.options.configure {
            Some(configure) => configure(builder),
            None => builder,
        };
        builder.map_disk(|disk| gate_reads(disk, self.read_gate.clone()))
    }

    fn spawn(&self, flags: Vec<String>, log: &Path) -> Option<Box<dyn MemberProcess>> {
        if !self.options.are_processes {
            return None;
        }
        Some(Box::new(Process::start(flags.iter().chain(&self.options.flags), log)))
    }

    fn partition(&self, peers: BTreeSet<u64>) {
        if self.options.are_processes {
            self.link().set_cut_callers(peers);
        }
    }
}
