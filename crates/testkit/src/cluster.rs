//! A cluster for tests, whose members are started, killed and restarted one by one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_client::{Client, Config};
use kvorum_disk::FaultyDisk;
use kvorum_server::config::{Autopilot, ClusterState, InitialCluster};
use kvorum_server::{Builder, FatalError, PeerCuts, Server, StartError};
use kvorum_witness::Memory;
use tempfile::TempDir;
use tonic::{Code, Status};

use crate::calls;
use crate::clock::LeapingClock;
use crate::disk::DiskFaults;
use crate::member::{LogTail, Member, Running, WitnessLink};
use crate::ports::{Port, raise_open_files_limit};
use crate::rig::{MemberProcess, Rig};
use crate::wait::eventually;

/// Shorter than etcd's defaults, so that tests do not wait long for elections, but long enough for a machine under
/// load.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// The autopilot's secret, in the cluster's directory.
const SECRET_FILE: &str = "secret";

type Configure = Arc<dyn Fn(Builder) -> Builder + Send + Sync>;

/// Creates the rig of a new member from its peer port.
type NewRig = Box<dyn Fn(u16) -> Box<dyn Rig> + Send + Sync>;

/// Settings of a test cluster. By default each member has real files in a temporary directory.
#[must_use = "a builder does nothing before `start`"]
pub struct ClusterBuilder {
    member_count: usize,
    is_in_memory: bool,
    has_log_tails: bool,
    pub(crate) has_autopilot: bool,
    witness: Option<Arc<Memory>>,
    configure: Configure,
    new_rig: Option<NewRig>,
}

impl ClusterBuilder {
    /// Keeps all data in memory. It survives [`Cluster::kill`] and [`Cluster::restart`], and ends with the cluster.
    pub fn in_memory(mut self) -> ClusterBuilder {
        self.is_in_memory = true;
        self
    }

    /// If the test panics, prints the state of each member and its last log lines. Its log events then go nowhere else.
    pub fn dump_on_failure(mut self) -> ClusterBuilder {
        self.has_log_tails = true;
        self
    }

    /// Starts the members with autopilot, so that one that is [wiped](Cluster::wipe) joins again by itself.
    pub fn autopilot(mut self) -> ClusterBuilder {
        self.has_autopilot = true;
        self
    }

    /// Gives the members a witness in memory, as a tiebreaker: half of two or four members keep a quorum.
    ///
    /// ```no_run
    /// # async fn example() {
    /// let mut cluster = kvorum_testkit::Cluster::of(2).witness().in_memory().start().await;
    /// cluster.kill(0);
    /// cluster.client().put("a", "1").await.unwrap();
    /// cluster.restart(0).await;
    /// cluster.wait_witness().await;
    /// // Only member 0 reaches the witness, so it keeps a quorum after the cut.
    /// cluster.cut_witness(1);
    /// cluster.partition(&[0], &[1]);
    /// # }
    /// ```
    pub fn witness(mut self) -> ClusterBuilder {
        self.witness = Some(Arc::default());
        self
    }

    /// Changes the settings of each member, at every start.
    pub fn configure(
        mut self,
        configure: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> ClusterBuilder {
        self.configure = Arc::new(configure);
        self
    }

    /// Gives each member a rig, which `new_rig` creates from the member's peer port.
    #[doc(hidden)]
    pub fn rig(
        mut self,
        new_rig: impl Fn(u16) -> Box<dyn Rig> + Send + Sync + 'static,
    ) -> ClusterBuilder {
        self.new_rig = Some(Box::new(new_rig));
        self
    }

    /// Starts all members, and waits until each is ready.
    pub async fn start(self) -> Cluster {
        let mut cluster = self.prepare();
        cluster.launch_all().await;
        for member in 0..cluster.len() {
            cluster.wait_ready(member).await;
        }
        if cluster.description.witness.is_some() && cluster.len().is_multiple_of(2) {
            cluster.wait_witness().await;
        }
        cluster
    }

    /// Reserves addresses and directories, but starts no member.
    #[doc(hidden)]
    pub fn prepare(self) -> Cluster {
        raise_open_files_limit();
        let dir =
            TempDir::with_prefix("kvorum-test-").expect("the temporary directory is writable");
        if self.has_autopilot {
            std::fs::write(dir.path().join(SECRET_FILE), "a secret for tests only")
                .expect("the directory is writable");
        }
        let members = (0..self.member_count).map(|number| self.member(number, dir.path()));
        Cluster { members: members.collect(), dir, description: self }
    }

    /// Creates a member with its own addresses and directory, which is not started.
    pub(crate) fn member(&self, number: usize, dir: &Path) -> Member {
        let peers = Port::reserve();
        Member {
            name: format!("m{number}"),
            clients: Port::reserve(),
            rig: self.new_rig.as_ref().map(|new_rig| new_rig(peers.number())),
            peers,
            cuts: PeerCuts::default(),
            witness: self.witness.clone().map(WitnessLink::new),
            divided_from: BTreeSet::new(),
            dir: dir.join(format!("m{number}")),
            disk: self.is_in_memory.then(FaultyDisk::new),
            disk_faults: DiskFaults::default(),
            clock: LeapingClock::start(),
            log_tail: LogTail::default(),
            id: OnceLock::new(),
            channel: None,
            running: Running::No,
            is_paused: false,
            joins: None,
            is_removed: false,
            is_observer: false,
        }
    }
}

/// The members of a test cluster.
///
/// - Members are numbered from 0, including those added later. A dead or removed member keeps its number, addresses and
///   files.
/// - Members in the test's process have threads of their own: a test may block its thread, and needs no runtime with
///   several.
/// - Dropping the cluster stops all members at the same time, waits for their threads, and removes their files.
///
/// ```no_run
/// # async fn example() {
/// use kvorum_testkit::Cluster;
/// use kvorum_testkit::server::config::Limits;
///
/// let limits = Limits { max_txn_ops: 10, ..Default::default() };
/// let cluster = Cluster::of(3).in_memory().dump_on_failure();
/// let mut cluster = cluster.configure(move |member| member.limits(limits)).start().await;
/// println!("{} members at {:?}", cluster.len(), cluster.client_urls());
///
/// cluster.stop(0).await;
/// assert!(!cluster.is_running(0));
/// cluster.client().put("a", "1").await.unwrap();
/// cluster.restart(0).await;
/// cluster.kill(1);
/// cluster.restart(1).await;
/// cluster.wait_ready(2).await;
/// println!("{:?}", cluster.server(2).status());
/// println!("files of member 2 are in {}", cluster.data_dir(2).display());
/// # }
/// ```
pub struct Cluster {
    // Declared before the directory, so that the members are dropped first.
    pub(crate) members: Vec<Member>,
    pub(crate) dir: TempDir,
    pub(crate) description: ClusterBuilder,
}

impl Cluster {
    /// Describes a cluster with this number of members.
    pub fn of(member_count: usize) -> ClusterBuilder {
        ClusterBuilder {
            member_count,
            is_in_memory: false,
            has_log_tails: false,
            has_autopilot: false,
            witness: None,
            configure: Arc::new(|builder| builder),
            new_rig: None,
        }
    }

    /// Number of members, including dead and removed ones.
    #[expect(clippy::len_without_is_empty, reason = "no cluster is empty")]
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Starts all members at the same time.
    async fn launch_all(&mut self) {
        let mut in_process = Vec::new();
        for member in 0..self.len() {
            match self.spawn(member) {
                Some(process) => self.set_running(member, Running::Process(process)),
                None => in_process.push(member),
            }
        }
        // All listen before the first one looks for the others.
        let builders = in_process.iter().map(|member| self.builder(*member)).collect::<Vec<_>>();
        let starts = join_all(builders.into_iter().map(Builder::start)).await;
        for (member, started) in in_process.into_iter().zip(starts) {
            match started {
                Ok(server) => self.set_running(member, Running::InProcess(Box::new(server))),
                Err(error) => panic!("member {member} does not start: {error}"),
            }
        }
    }

    /// Starts a dead member, but does not wait until it is ready.
    #[doc(hidden)]
    pub async fn launch(&mut self, member: usize) {
        if let Err(error) = self.try_launch(member).await {
            panic!("member {member} does not start: {error}");
        }
    }

    /// Starts a dead member. If it runs in the test's process, returns the error that prevented the start.
    #[doc(hidden)]
    pub async fn try_launch(&mut self, member: usize) -> Result<(), StartError> {
        assert!(!self.is_running(member), "member {member} runs already");
        let running = match self.spawn(member) {
            Some(process) => Running::Process(process),
            None => Running::InProcess(Box::new(self.builder(member).start().await?)),
        };
        self.set_running(member, running);
        Ok(())
    }

    /// Starts a member as a process, if its rig wants that.
    fn spawn(&self, member: usize) -> Option<Box<dyn MemberProcess>> {
        let rig = self.members[member].rig.as_ref()?;
        rig.spawn(self.flags(member), &self.log_file(member))
    }

    /// Records that a member has been started.
    #[doc(hidden)]
    pub fn set_running(&mut self, member: usize, running: Running) {
        let member = &mut self.members[member];
        // Use a new connection: an old one would first have to notice that the dead member is gone.
        member.channel = Some(calls::connect(&member.clients.url()));
        member.running = running;
        member.is_paused = false;
    }

    /// Starts a dead member again on its data and at its addresses, and waits until it is ready.
    pub async fn restart(&mut self, member: usize) {
        self.launch(member).await;
        self.wait_ready(member).await;
    }

    /// Waits until a running member serves linearizable reads, and the others know its client URL.
    pub async fn wait_ready(&self, member: usize) {
        eventually(&format!("member {member} to be ready"), async || {
            self.assert_alive(member).await;
            let members = calls::members(self.members[member].channel()).await?;
            let own = members.iter().find(|found| found.name == self.members[member].name);
            let own = own.ok_or_else(|| Status::new(Code::Unavailable, "not published yet"))?;
            self.members[member].id.get_or_init(|| own.id);
            Ok::<_, Status>(())
        })
        .await;
    }

    /// Ends a member at once, without notice to the others, as if its process were killed. Its data stays.
    pub fn kill(&mut self, member: usize) {
        match std::mem::replace(&mut self.members[member].running, Running::No) {
            Running::No => panic!("member {member} is dead already"),
            Running::InProcess(server) => drop(server),
            Running::Process(process) => drop(process),
        }
    }

    /// Shuts a member down in order, and waits until it has ended: a leader first hands the leadership over.
    pub async fn stop(&mut self, member: usize) {
        self.try_stop(member).await.expect("the member ends well");
    }

    /// Shuts a member down, and waits until it has ended. If it ran in the test's process, returns the error it ended
    /// with.
    #[doc(hidden)]
    pub async fn try_stop(&mut self, member: usize) -> Result<(), FatalError> {
        if self.members[member].is_paused {
            self.resume(member);
        }
        match std::mem::replace(&mut self.members[member].running, Running::No) {
            Running::No => panic!("member {member} is dead already"),
            Running::InProcess(server) => server.stop().await,
            Running::Process(mut process) => {
                process.stop();
                Ok(())
            }
        }
    }

    /// True if a member was started, and the test has not ended it since.
    pub fn is_running(&self, member: usize) -> bool {
        !matches!(self.members[member].running, Running::No)
    }

    /// Returns a client for the whole cluster, with failover and retries.
    pub fn client(&self) -> Client {
        Client::new(Config::new(self.client_urls())).expect("members have endpoints")
    }

    /// Returns a client that connects to one member only.
    pub fn client_of(&self, member: usize) -> Client {
        let url = self.members[member].clients.url();
        Client::new(Config::new([url])).expect("it is an endpoint")
    }

    /// Returns the client URLs of all members, including dead ones.
    pub fn client_urls(&self) -> Vec<String> {
        self.members.iter().map(|member| member.clients.url()).collect()
    }

    /// Returns a member's data directory.
    pub fn data_dir(&self, member: usize) -> &Path {
        &self.members[member].dir
    }

    /// Returns the handle of a member, for its status and metrics.
    pub fn server(&self, member: usize) -> &Server {
        match &self.members[member].running {
            Running::InProcess(server) => server,
            _ => panic!("member {member} does not run in this process"),
        }
    }

    /// Returns the state of a member.
    #[doc(hidden)]
    pub fn member(&self, member: usize) -> &Member {
        &self.members[member]
    }

    /// Returns the state of a member, to change it.
    #[doc(hidden)]
    pub fn member_mut(&mut self, member: usize) -> &mut Member {
        &mut self.members[member]
    }

    /// Panics if a member has ended by itself, instead of waiting for it in vain.
    #[doc(hidden)]
    pub async fn assert_alive(&self, member: usize) {
        if let Running::InProcess(server) = &self.members[member].running {
            let ended = tokio::time::timeout(Duration::ZERO, server.wait()).await;
            assert!(ended.is_err(), "member {member} has exited: {ended:?}");
        }
    }

    /// Returns a member's id. That of a member added later is known once it was ready.
    pub(crate) fn member_id(&self, number: usize) -> u64 {
        let member = &self.members[number];
        let initial = || {
            let ids = self.initial_cluster(number).member_ids(&self.token());
            ids.get(&member.name).filter(|_| member.joins.is_none()).map(|id| id.0)
        };
        let id = member.id.get().copied().or_else(initial);
        id.unwrap_or_else(|| panic!("member {number} has not been ready yet"))
    }

    /// Returns the initial members of the cluster or, for a member added later, the member list at that time.
    pub(crate) fn initial_cluster(&self, number: usize) -> InitialCluster {
        match &self.members[number].joins {
            Some(members) => members.clone(),
            None => InitialCluster::new(
                self.members.iter().filter(|member| member.joins.is_none()).map(Member::listed),
            ),
        }
    }

    fn initial_state(&self, number: usize) -> ClusterState {
        match self.members[number].joins {
            Some(_) => ClusterState::Existing,
            None => ClusterState::New,
        }
    }

    fn builder(&self, number: usize) -> Builder {
        let member = &self.members[number];
        let builder = Server::builder()
            .name(&member.name)
            .data_dir(&member.dir)
            .client_listeners(vec![member.clients.listen()])
            .peer_listeners(vec![member.peers.listen()])
            .advertise_peer_urls(vec![member.peer_url()])
            .initial_cluster(self.initial_cluster(number))
            .initial_cluster_state(self.initial_state(number))
            .initial_cluster_token(self.token())
            .heartbeat_interval(HEARTBEAT_INTERVAL)
            .election_timeout(ELECTION_TIMEOUT)
            .client_threads(2)
            .peer_cuts(member.cuts.clone());
        let builder = match &member.disk {
            Some(disk) => builder.disk(Arc::new(disk.clone())),
            None => builder,
        };
        let builder = match self.secret_file() {
            Some(path) => builder.autopilot(Autopilot::with_secret_file(path)),
            None => builder,
        };
        let builder = match &member.witness {
            Some(link) => builder.witness_store(link.clone()),
            None => builder,
        };
        let builder = if member.is_observer { builder.observer() } else { builder };
        let clock = member.clock.clone();
        let builder = (self.description.configure)(builder.clock(move || clock.now()));
        let builder = match &member.rig {
            Some(rig) => rig.configure(builder),
            None => builder,
        };
        let builder = builder.map_disk(|disk| member.disk_faults.of(disk));
        match self.description.has_log_tails {
            true => builder.logs_to(member.log_tail.subscriber()),
            false => builder,
        }
    }

    /// Returns the flags with which a member runs as a process.
    #[doc(hidden)]
    pub fn flags(&self, number: usize) -> Vec<String> {
        let member = &self.members[number];
        let clients = member.clients.url();
        let peers = member.peers.url();
        let state = if member.joins.is_some() { "existing" } else { "new" };
        let pairs = [
            ("name", member.name.clone()),
            ("data-dir", member.dir.display().to_string()),
            ("listen-client-urls", clients.clone()),
            ("advertise-client-urls", clients),
            ("listen-peer-urls", peers),
            ("initial-advertise-peer-urls", member.peer_url().as_str().to_owned()),
            ("initial-cluster", self.initial_cluster(number).to_string()),
            ("initial-cluster-state", state.to_owned()),
            ("initial-cluster-token", self.token()),
            ("heartbeat-interval", HEARTBEAT_INTERVAL.as_millis().to_string()),
            ("election-timeout", ELECTION_TIMEOUT.as_millis().to_string()),
            ("log-format", "console".to_owned()),
        ];
        let own = pairs.into_iter().flat_map(|(flag, value)| [format!("--{flag}"), value]);
        let secret =
            self.secret_file().map(|path| format!("--autopilot-secret-file={}", path.display()));
        let autopilot = secret.into_iter().flat_map(|secret| ["--autopilot".to_owned(), secret]);
        let observer = member.is_observer.then(|| "--observer".to_owned());
        own.chain(autopilot).chain(observer).collect()
    }

    /// Returns the file for the output of a member that is a process.
    #[doc(hidden)]
    pub fn log_file(&self, member: usize) -> PathBuf {
        self.dir.path().join(format!("m{member}.log"))
    }

    fn secret_file(&self) -> Option<PathBuf> {
        self.description.has_autopilot.then(|| self.dir.path().join(SECRET_FILE))
    }

    /// Keeps clusters of different tests apart, even if one reuses a port of another.
    fn token(&self) -> String {
        self.dir.path().display().to_string()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.description.has_log_tails && thread::panicking() {
            self.dump();
        }
        for member in &self.members {
            if let Running::InProcess(server) = &member.running {
                server.begin_stop();
            }
        }
    }
}
