//! The inputs of a start on a machine: its setup, its backups, and its way to the peers before the member has opened its log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_consensus::{
    AutoRestore, Autopilot, BackupWait, Directory, Discovery, DiscoveryError, Disks, Fact,
    Identity, Lobby, MemberSetup, NotStarted, StartEvent, StartInputs, Started, Takeover, Workers,
};
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember, JoinReply, JoiningMember};
use openraft_rt::AsyncRuntime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::backups::Restorer;
use super::disk_layout::DATA_DIR;
use super::flags::peer_urls;
use super::handshake::Endpoint;
use super::node::Node;
use super::{SimMember, World};
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

/// The time limit for a peer's member list.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a member is started again that no peer has given a list.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// A file of another program in the directory of the log. A member that gives up its data has to leave it.
const FOREIGN_FILE: &str = "notes";

/// The only error of a machine's discovery.
const NOT_LISTED: &str = "the cluster does not list this member";

/// One start on a machine. Without autopilot, its operator lists all other machines.
struct Machine<'a> {
    world: &'a World,
    me: MachineId,
    autopilot: Option<&'a Autopilot>,
    /// True if [`FOREIGN_FILE`] was created before the start.
    has_foreign_file: bool,
    restorer: Arc<Restorer>,
    /// The disks of the last setup, in a run with small disks.
    disks: Mutex<Option<Arc<Disks>>>,
}

impl World {
    /// The directories that the flags of a machine name. None if the machine is gone.
    pub fn directory(&self, id: MachineId) -> Option<Directory> {
        let disk = Arc::new(self.on_disk(id, Clone::clone)?);
        Some(Directory {
            disk,
            member_dir: DATA_DIR.into(),
            wal_dir: self.configured_wal_dir(id).into(),
        })
    }

    /// Starts the member on a machine. One that finds no peer exits, and is started again until it does.
    pub(super) async fn open(
        &self,
        id: MachineId,
        autopilot: Option<&Autopilot>,
    ) -> Result<(SimMember, Workers), NotStarted> {
        let directory =
            self.directory(id).ok_or_else(|| NotStarted::Discovery(NOT_LISTED.into()))?;
        let force_new_cluster = self.node_is(id, |node| node.is_forced);
        if force_new_cluster {
            // The operator gives the flag on purpose, also to a member that has been forced before.
            drop(directory.forget(Fact::Force));
        }
        let create = |disk: &kvorum_disk::FaultyDisk| {
            disk.set_contents(&self.wal_dir(id).join(FOREIGN_FILE), &[]).is_ok()
        };
        let disk =
            self.on_disk(id, Clone::clone).filter(|_| autopilot.is_some() && self.has_log(id));
        let has_foreign_file = disk.as_ref().is_some_and(create);
        if autopilot.is_some() {
            self.change_node(id, |node| node.held = node.newest_entry());
        }
        let machine = Machine {
            world: self,
            me: id,
            autopilot,
            has_foreign_file,
            restorer: Restorer::new(self, id),
            disks: Mutex::default(),
        };
        let make_setup = |identity, is_forced| machine.setup(identity, is_forced);
        let Started { member, workers, .. } = loop {
            let inputs = StartInputs {
                directory: directory.clone(),
                configured: self.configured(id),
                force_new_cluster,
                autopilot: autopilot.cloned(),
                election_timeout: self.profile().election_timeout_of(id),
                discovery: &machine,
                backups: Some(&machine),
                orchestrator: None,
                report: &|event| machine.report(event),
            };
            match SimMember::start(&inputs, &make_setup).boxed().await {
                Err(NotStarted::NoMemberList(_)) => SimRuntime::sleep(RESTART_DELAY).await,
                started => break started?,
            }
        };
        if let Some(disks) = machine.disks.lock().take() {
            drop(SimRuntime::spawn(self.clone().watch_disks(id, member.clone(), disks)));
        }
        Ok((member, workers))
    }
}

impl Machine<'_> {
    fn setup(&self, identity: Identity, is_forced: bool) -> MemberSetup<Endpoint> {
        let Machine { world, me: id, autopilot, has_foreign_file, .. } = *self;
        let foreign = world.wal_dir(id).join(FOREIGN_FILE);
        if has_foreign_file && world.node_is(id, |node| node.disk.contents(&foreign).is_err()) {
            world.record_error(format_args!("a member has taken a foreign file away: {id}"));
        }
        if autopilot.is_some() && !is_forced {
            world.adopt(id, identity.member);
        }
        if !identity.initial_members.is_empty() {
            let given = identity.initial_members.iter().map(|member| member.id).collect();
            world.change_node(id, |node| node.first_members = given);
        }
        let bootstraps = identity.initialise && !world.has_log(id);
        let existing = world.state().logs.applied.filter(|_| bootstraps);
        world.change_node(id, |node| node.bootstraps_beside = existing);
        let setup = |node: &Node| node.start_with(identity, autopilot.cloned(), world);
        let mut setup =
            world.state().nodes.get(&id).map(setup).expect("a run ends with its machine");
        setup.settings.force_new_cluster = is_forced;
        let disks = world.state().nodes.get(&id).and_then(|node| world.disks_of(node));
        setup.disk = disks.as_ref().map_or(setup.disk, |disks| disks.disk());
        *self.disks.lock() = disks;
        setup
    }

    fn report(&self, event: StartEvent<'_>) {
        let Machine { world, me: id, .. } = *self;
        match event {
            StartEvent::Decided(decision) => world.record_decision(id, decision),
            // A member that waits for its peers has looked at its log.
            StartEvent::Waiting(_) => drop(world.record_rot_found(id)),
            StartEvent::WaitEnded => world.change_node(id, |node| node.lobby = None),
            // The autopilot continues after some errors, so nothing else would check them.
            StartEvent::OpenFailed(error) if self.autopilot.is_some() => {
                world.record_refusal(id, error.to_string(), world.explains_start(id, error));
            }
            StartEvent::OpenFailed(_) => {}
        }
    }
}

impl Discovery for Machine<'_> {
    fn listed_urls(&self) -> Result<Vec<String>, DiscoveryError> {
        let others = self.world.machines().into_iter().filter(|id| *id != self.me);
        Ok(others.flat_map(peer_urls).collect())
    }

    fn ask_for_members<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<DiscoverReply>> {
        let asking = async move {
            let peer = self.world.reach(self.me, url).await?;
            let member = self.world.member(peer).ok_or(io::ErrorKind::ConnectionRefused)?;
            let (reply, replied) = oneshot::channel();
            let answering = async move { drop(reply.send(member.discovery_reply().await)) };
            self.world.spawn_on(peer, answering.boxed());
            replied.await.map_err(io::Error::other)
        };
        Box::pin(async move {
            let answered = SimRuntime::timeout(DISCOVERY_TIMEOUT, asking.boxed()).await;
            answered.map_err(|_| io::ErrorKind::TimedOut)?
        })
    }

    fn find_self(&self, members: &[DiscoveredMember]) -> Result<DiscoveredMember, DiscoveryError> {
        let own = members.iter().find(|member| member.peer_urls == peer_urls(self.me));
        own.cloned().ok_or_else(|| NOT_LISTED.into())
    }

    fn ask_to_join<'a>(
        &'a self,
        url: &'a str,
        request: JoiningMember,
    ) -> BoxFuture<'a, io::Result<JoinReply>> {
        let profile = self.world.profile();
        let name = self.world.name_of(self.me);
        let is_observer = profile.switches.is_observer(name, profile.member_count);
        self.world.ask_to_join(self.me, url, JoiningMember { is_observer, ..request }).boxed()
    }

    fn serve_lobby(&self, lobby: Arc<Lobby>) -> BoxFuture<'_, DiscoveryError> {
        Box::pin(async move {
            self.world.change_node(self.me, |node| node.lobby = Some(lobby));
            std::future::pending().await
        })
    }
}

impl AutoRestore for Machine<'_> {
    fn watch(&self, _needs_backup: bool) -> BoxFuture<'_, Result<(), BackupWait>> {
        self.restorer.clone().watch().boxed()
    }

    fn restore(&self, identity: Identity) -> BoxFuture<'_, Result<Takeover, String>> {
        self.restorer.clone().restore(identity).boxed()
    }
}
