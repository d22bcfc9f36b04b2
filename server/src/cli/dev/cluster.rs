//! The cluster of `kvorum dev`: it starts the members, prints how to use them, and carries out `kill`, `start` and `wipe`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use kvorum_policy::witness::is_useful;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::arguments::DevArguments;
use super::control::{self, DevAction};
use super::member::{Listeners, Member, bind};
use super::settings::{Certificates, SharedSettings};
use crate::cli::process::{Failure, Signals};
use crate::config::{InitialCluster, ServerUrl};

/// Preferred client ports of the first members, if they are free: etcd's own port, and those of the example cluster in
/// its documentation.
const CLIENT_PORTS: [u16; 3] = [2379, 22379, 32379];

/// The time for which `start` and `wipe` wait for their member before they reply. The member keeps starting after that.
const READY_WAIT_MAX: Duration = Duration::from_secs(30);

const WITNESS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The word that stands for the current leader's name in a command.
const LEADER: &str = "leader";

struct Cluster {
    members: Vec<Member>,
    settings: SharedSettings,
}

/// Starts the members, and runs them until a signal arrives or a member fails.
pub(super) async fn run(arguments: DevArguments) -> Result<ExitCode, Failure> {
    let mut signals = Signals::listen()?;
    let numbers = 0..arguments.member_count;
    let listeners: Vec<_> =
        numbers.map(|number| listen(number, arguments.address)).collect::<Result<_, _>>()?;
    let dir = TempDir::with_prefix(control::DIR_PREFIX)
        .map_err(|error| format!("cannot make a directory for the data: {error}"))?;
    let cluster = Cluster::create(&arguments, dir.path(), &listeners)?;

    let supervisors = cluster.members.iter().zip(listeners);
    let supervisors = supervisors
        .map(|(member, listeners)| Box::pin(member.supervise(&cluster.settings, listeners)));
    let result = tokio::select! {
        (failure, ..) = select_all(supervisors) => Err(failure),
        never = cluster.serve_user(&arguments, dir.path()) => match never {},
        _ = signals.next() => Ok(ExitCode::SUCCESS),
    };
    // All members stop together, so there is nobody to transfer the leadership to.
    cluster.members.iter().filter_map(Member::server).for_each(|server| server.begin_stop());
    result
}

/// The sockets of a member. An `address` that the user has named is never replaced by another.
fn listen(number: usize, address: Option<SocketAddr>) -> Result<Listeners, String> {
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    let ip = address.map_or(loopback, |address| address.ip());
    let bind_port = |port| bind(SocketAddr::new(ip, port));
    let client = match (address.filter(|_| number == 0), CLIENT_PORTS.get(number)) {
        (Some(address), _) => bind(address)?,
        (None, Some(port)) => bind_port(*port).or_else(|_| bind_port(0))?,
        (None, None) => bind_port(0)?,
    };
    Ok(Listeners { client, peer: bind(SocketAddr::new(loopback, 0))? })
}

impl Cluster {
    fn create(
        arguments: &DevArguments,
        dir: &Path,
        listeners: &[Listeners],
    ) -> Result<Cluster, Failure> {
        let url = if arguments.tls { ServerUrl::https } else { ServerUrl::http };
        let mut members = Vec::new();
        let mut peer_urls = Vec::new();
        for (number, listeners) in (1..).zip(listeners) {
            let name = format!("dev-{number}");
            let member = Member::new(name.clone(), dir.join(&name), listeners)?;
            let peer = member.peer_address;
            peer_urls.push((name, vec![url(&peer.ip().to_string(), peer.port())]));
            members.push(member);
        }
        let ip = members[0].client_address.ip();
        let settings = SharedSettings::create(arguments, dir, ip, InitialCluster::new(peer_urls))?;
        Ok(Cluster { members, settings })
    }

    /// Prints the banner once all members are ready, and then carries out the user's commands.
    async fn serve_user(&self, arguments: &DevArguments, dir: &Path) -> ! {
        join_all(self.members.iter().map(Member::ready)).await;
        if arguments.witness && is_useful(self.members.len()) {
            // The banner suggests killing the leader, which two members survive only once the witness votes.
            let _ = timeout(READY_WAIT_MAX, self.witness_votes()).await;
        }
        let listener = control::listen(dir);
        out!("{}", self.banner(dir));
        if arguments.address.is_none() && self.members[0].client_address.port() != CLIENT_PORTS[0] {
            errln!(
                "\nWarning: port {0} is taken by another server, perhaps an etcd. A kvorumctl or etcdctl without --endpoints reads and \
                 changes the data of that server, not of this cluster.",
                CLIENT_PORTS[0]
            );
        }
        match listener {
            Ok(listener) => {
                control::serve(listener, async |action, name| self.carry_out(action, name).await)
                    .await
            }
            Err(error) => {
                errln!(
                    "\nWarning: `kvorum dev kill`, `start` and `wipe` will not work, because no socket can be created in {}: {error}",
                    dir.display()
                );
                std::future::pending().await
            }
        }
    }

    async fn witness_votes(&self) {
        let can_use_witness = |member: &Member| {
            let witness = member.server().and_then(|server| server.witness());
            witness.is_some_and(|witness| witness.has_vote && witness.is_usable)
        };
        while !self.members.iter().all(can_use_witness) {
            sleep(WITNESS_POLL_INTERVAL).await;
        }
    }

    fn banner(&self, dir: &Path) -> String {
        let servers = self.members.iter().filter_map(Member::server);
        let endpoints: Vec<String> =
            servers.flat_map(|server| server.endpoints().to_vec()).collect();
        let member_count = self.members.len();
        let members = if member_count == 1 { "member" } else { "members" };
        let mut text = format!(
            "kvorum dev: {member_count} {members}, data in {} until the end\n\n",
            dir.display()
        );
        for endpoint in &endpoints {
            text.push_str(&format!("  {endpoint}\n"));
        }
        let certificates = self.settings.certificates.as_ref();
        if let Some(first) = endpoints.first().filter(|_| certificates.is_none()) {
            text.push_str(&format!("\nConsole: {first}/console/\n"));
        }
        if let Some(url) = &self.settings.backup_url {
            text.push_str(&format!("\nBackup location: {url}\n"));
        }
        let endpoints = endpoints.join(",");
        let flags = certificates.map(Certificates::flags).unwrap_or_default();
        text.push_str(&format!(
            "\nTry, in another terminal:\n\n  kvorumctl --endpoints {endpoints}{flags} put greeting hello\n  \
             kvorumctl --endpoints {endpoints}{flags} get greeting\n"
        ));
        if member_count > 1 {
            text.push_str("  kvorum dev kill leader\n");
        }
        text + "\nCtrl-C ends it.\n"
    }

    /// Carries out a command on the member with this name. Returns the text for the user.
    async fn carry_out(&self, action: DevAction, name: &str) -> Result<String, String> {
        if action == DevAction::Start && name == LEADER {
            return Err("the leader is running: name the member that is down".to_owned());
        }
        let member = self.find(name)?;
        let name = &member.name;
        match action {
            DevAction::Kill if member.is_down() => Ok(format!("{name} is already down")),
            DevAction::Kill => {
                member.kill().await;
                Ok(format!("killed {name}; `kvorum dev start {name}` starts it again"))
            }
            DevAction::Start if !member.is_down() => Ok(format!("{name} is already running")),
            DevAction::Start => Ok(format!("started {name}; {}", self.start(member).await?)),
            DevAction::Wipe => {
                self.check_wipe(member)?;
                member.kill().await;
                std::fs::remove_dir_all(&member.data_dir).map_err(|error| {
                    format!("killed {name}, but cannot delete its data: {error}")
                })?;
                Ok(format!(
                    "deleted the data of {name} and started it again; {}",
                    self.start(member).await?
                ))
            }
        }
    }

    /// Refuses a wipe from which the member could not return, or which could delete the last copy of the data.
    fn check_wipe(&self, member: &Member) -> Result<(), String> {
        let others = self.members.iter().filter(|other| other.name != member.name);
        let is_quorum = 2 * others.filter(|other| other.has_leader()).count() > self.members.len();
        if self.settings.autopilot.is_none() || !is_quorum {
            return Err(format!(
                "{} could not rejoin without its data: that needs autopilot, and a quorum of other members that run, as in `kvorum \
                 dev --members 3 --autopilot`",
                member.name
            ));
        }
        Ok(())
    }

    /// Starts a member, and describes how far it has come.
    async fn start(&self, member: &Member) -> Result<&'static str, String> {
        member.start();
        // Waiting for a quorum would hold up the very command that starts the next member.
        let running_count = self.members.iter().filter(|member| !member.is_down()).count();
        if 2 * running_count <= self.members.len() {
            return Ok("too few members run for a majority, so start another one");
        }
        match timeout(READY_WAIT_MAX, member.ready()).await {
            Ok(ready) => ready.map(|()| "it has caught up and serves clients"),
            Err(_) => Ok("it does not serve clients yet, and `kvorumctl doctor` says why"),
        }
    }

    fn find(&self, name: &str) -> Result<&Member, String> {
        if name == LEADER {
            let is_leader =
                |member: &&Member| member.server().is_some_and(|it| it.status().is_leader);
            let leader = self.members.iter().find(is_leader);
            return leader.ok_or_else(|| "there is no leader now: name a member".to_owned());
        }
        self.members.iter().find(|member| member.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.members.iter().map(|member| &*member.name).collect();
            format!("there is no member {name:?}: choose {} or {LEADER}", names.join(", "))
        })
    }
}
