//! Machines that start their member with the same settings again and again, as the executable does.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::{
    Arrival, Autopilot, FatalError, Lobby, Member, Settings, Start, StartError, Step, Worker,
    can_rejoin, identify_by_autopilot, is_cured_by_restart, prepare_rejoin,
};
use kvorum_disk::FaultyDisk;
use kvorum_pool::BufferPool;
use kvorum_proto::entry::{CommandKind, MemberAttributes};
use kvorum_simulation::runtime::{GroupId, SimRuntime, scheduler};
use kvorum_types::MemberId;
use openraft_rt::AsyncRuntime;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;

use super::network::Endpoint;

const DATA_DIR: &str = "/data/member";
pub const WAL_DIR: &str = "/data/member/wal";

const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
pub const REMOVE_AFTER: Duration = Duration::from_secs(8);

pub type SiteMember = Member<(SimRuntime, Endpoint)>;

pub fn random(bound: usize) -> usize {
    (scheduler::random() % bound as u64) as usize
}

pub async fn sleep_up_to(millis: usize) {
    SimRuntime::sleep(Duration::from_micros(random(1_000 * millis) as u64)).await;
}

/// The listener at a machine's peer port.
#[derive(Clone)]
pub enum Port {
    Closed,
    Lobby(Arc<Lobby>),
    Member(SiteMember),
}

#[derive(Clone)]
pub struct Machine {
    pub url: String,
    pub port: Port,
    pub is_isolated: bool,
    /// The tasks of the current run.
    pub group: Option<GroupId>,
    disk: FaultyDisk,
}

#[derive(Default)]
struct State {
    machines: Vec<Machine>,
    /// None once the writes have ended.
    acknowledged: Option<Vec<(String, i64)>>,
}

/// All machines. The first `voter_count` are the initial members.
#[derive(Clone)]
pub struct Site {
    pub voter_count: usize,
    state: Arc<Mutex<State>>,
}

impl Site {
    pub fn new(voter_count: usize, machine_count: usize) -> Site {
        let machine = |at| Machine {
            url: format!("http://m{at}"),
            port: Port::Closed,
            is_isolated: false,
            group: None,
            disk: FaultyDisk::new(),
        };
        let state = State {
            machines: (0..machine_count).map(machine).collect(),
            acknowledged: Some(Vec::new()),
        };
        Site { voter_count, state: Arc::new(Mutex::new(state)) }
    }

    pub fn len(&self) -> usize {
        self.state.lock().machines.len()
    }

    fn with<T>(&self, at: usize, act: impl FnOnce(&mut Machine) -> T) -> T {
        act(&mut self.state.lock().machines[at])
    }

    pub fn find(&self, url: &str) -> Option<(usize, Machine)> {
        let state = self.state.lock();
        state
            .machines
            .iter()
            .position(|it| it.url == url)
            .map(|at| (at, state.machines[at].clone()))
    }

    pub fn url(&self, at: usize) -> String {
        self.with(at, |it| it.url.clone())
    }

    pub fn disk(&self, at: usize) -> FaultyDisk {
        self.with(at, |it| it.disk.clone())
    }

    pub fn member(&self, at: usize) -> Option<SiteMember> {
        match self.with(at, |it| it.port.clone()) {
            Port::Member(member) => Some(member),
            Port::Closed | Port::Lobby(_) => None,
        }
    }

    pub fn is_isolated(&self, at: usize) -> bool {
        self.with(at, |it| it.is_isolated)
    }

    pub fn set_isolated(&self, at: usize, is_isolated: bool) {
        self.with(at, |it| it.is_isolated = is_isolated);
    }

    pub fn acknowledge(&self, key: String, revision: i64) {
        self.state.lock().acknowledged.iter_mut().for_each(|all| all.push((key.clone(), revision)));
    }

    pub fn end_writes(&self) -> Vec<(String, i64)> {
        self.state.lock().acknowledged.take().expect("they end once")
    }

    pub fn describe(&self) -> String {
        let describe =
            |at| self.member(at).map(|it| (it.status(), it.voters(), it.reader().members()));
        (0..self.len()).map(|at| format!("\n{at}: {:?}", describe(at))).collect()
    }

    pub fn kill(&self, at: usize) {
        let (group, port) = self.with(at, |it| {
            it.disk = it.disk.fork();
            (it.group.take(), std::mem::replace(&mut it.port, Port::Closed))
        });
        group.into_iter().for_each(scheduler::end);
        drop(port);
    }

    pub fn cut_power(&self, at: usize) {
        self.kill(at);
        self.disk(at).power_loss(scheduler::random());
    }

    pub fn replace_disk(&self, at: usize, disk: FaultyDisk) {
        self.kill(at);
        self.with(at, |it| it.disk = disk);
    }

    pub fn readdress(&self, at: usize) {
        self.kill(at);
        self.with(at, |it| it.url.push('x'));
    }

    /// Starts the member of a machine, unless it runs.
    pub fn start(&self, at: usize) {
        if self.with(at, |it| it.group.is_some()) {
            return;
        }
        let (group, site) = (scheduler::new_group(), self.clone());
        self.with(at, |it| it.group = Some(group));
        let running = async move {
            site.run(at).await;
            let restarting = async move {
                sleep_up_to(100).await;
                if site.with(at, |it| it.group == Some(group)) {
                    site.kill(at);
                    site.start(at);
                }
            };
            scheduler::spawn_in(GroupId::default(), restarting.boxed());
        };
        scheduler::spawn_in(group, running.boxed());
    }

    /// One run of a member. It ends for a reason that a restart cures, or because its disk takes no more writes.
    async fn run(&self, at: usize) {
        let listed = (0..self.voter_count).map(|at| (format!("m{at}"), vec![self.url(at)]));
        let autopilot = Autopilot {
            restores: false,
            may_start_empty: true,
            name: format!("m{at}"),
            peer_urls: vec![self.url(at)],
            listed: listed.collect::<BTreeMap<_, _>>(),
            voters: self.voter_count,
            voters_min: 3,
            remove_after: REMOVE_AFTER,
        };
        let opened = match self.open(at, &autopilot, None).await {
            Err(error) if can_rejoin(&autopilot, &error) => {
                self.open(at, &autopilot, Some(&error)).await
            }
            opened => opened,
        };
        let error = match opened {
            Ok(member) => {
                drop(SimRuntime::spawn(announce(member.clone(), autopilot.name.clone())));
                let error: FatalError = member.fatal().await;
                prepare_rejoin(&self.disk(at), Path::new(DATA_DIR), &autopilot, &error);
                (!is_cured_by_restart(&error)).then(|| error.to_string())
            }
            Err(error) => Some(error.to_string()),
        };
        assert!(
            error.as_ref().is_none_or(|it| it.contains("simulated power failure")),
            "machine {at}: {error:?}"
        );
    }

    async fn open(
        &self,
        at: usize,
        autopilot: &Autopilot,
        failure: Option<&StartError>,
    ) -> Result<SiteMember, StartError> {
        let (disk, lobby) = (self.disk(at), Arc::<Lobby>::default());
        self.with(at, |it| it.port = Port::Lobby(lobby.clone()));
        let (member_dir, wal_dir, election_timeout) =
            (Path::new(DATA_DIR), Path::new(WAL_DIR), ELECTION_TIMEOUT);
        let arrival = Arrival {
            disk: &disk,
            member_dir,
            wal_dir,
            autopilot,
            election_timeout,
            failure,
            lobby: &lobby,
        };
        let newcomer = Endpoint {
            site: self.clone(),
            at,
            cluster: Default::default(),
            me: MemberId::default(),
        };
        let identity = identify_by_autopilot::<SimRuntime>(&arrival, &newcomer).await?;
        let transport =
            Arc::new(Endpoint { cluster: identity.cluster, me: identity.member, ..newcomer });
        let settings = Settings {
            initialise: identity.initialise,
            autopilot: Some(autopilot.clone()),
            leader_priority: (at % 3) as u32,
            catchup_entries: 10,
            checkpoint_bytes: 16 << 10,
            ..Settings::new(identity.member, identity.cluster, identity.initial_members)
        };
        let start = Start {
            settings,
            disk: Arc::new(disk),
            data_dir: PathBuf::from(DATA_DIR),
            wal_dir: PathBuf::from(WAL_DIR),
            mvcc: kvorum_mvcc::Options { block_bytes: 4 << 10, ..Default::default() },
            wal: kvorum_wal::Options { segment_bytes: 64 << 10, ..Default::default() },
            transport,
            pool: BufferPool::new(1 << 20),
            clock: None,
        };
        let (member, workers) = SiteMember::start(start).await?;
        workers.all.into_iter().for_each(|worker| drop(SimRuntime::spawn(step(worker))));
        self.with(at, |it| it.port = Port::Member(member.clone()));
        Ok(member)
    }
}

async fn announce(member: SiteMember, name: String) {
    let (member_id, client_urls) = (member.status().id.0, vec![format!("http://{name}:2379")]);
    let request =
        MemberAttributes { member_id, name, client_urls, history_mark: 0 }.encode_to_vec();
    while member.propose(CommandKind::MemberAttributes, request.clone().into()).await.is_err() {
        SimRuntime::sleep(Duration::from_millis(100)).await;
    }
}

async fn step(mut worker: Worker) {
    let rung = Arc::new(Notify::new());
    let ring = rung.clone();
    worker.bell().on_ring(move || ring.notify_one());
    loop {
        worker.bell().take();
        match worker.step() {
            Step::Again => sleep_up_to(2).await,
            Step::Wait(None) => rung.notified().await,
            Step::Wait(Some(time)) => drop(SimRuntime::timeout(time, rung.notified()).await),
            Step::Stopped => return,
        }
    }
}
