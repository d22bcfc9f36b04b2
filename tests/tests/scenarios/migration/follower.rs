//! A process of `kvorum migrate --from URL`.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Duration;

use kvorum_client::{Client, Config};
use kvorum_tests::{Endpoint, Port, Process, eventually, executable};
use tempfile::TempDir;

/// The time limit of a call: longer than any pause of a migration.
pub(super) const CALL_TIME_MAX: Duration = Duration::from_secs(60);

/// A member that follows a cluster, on ports of its own.
pub(super) struct Follower {
    pub(super) dir: TempDir,
    pub(super) arguments: Vec<String>,
    pub(super) endpoint: Endpoint,
    pub(super) process: Option<Process>,
    pub(super) ports: [Port; 2],
}

impl Follower {
    pub(super) fn of(source: &Endpoint) -> Follower {
        Follower::named("new", source.url())
    }

    pub(super) fn named(name: &str, from: &str) -> Follower {
        let (dir, ports) = (TempDir::new().unwrap(), [Port::reserve(), Port::reserve()]);
        let [client, peer] = [ports[0].url(), ports[1].url()];
        let data_dir = dir.path().join("data").display().to_string();
        let line = format!(
            "migrate --from {from} --name {name} --data-dir {data_dir} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {name}={peer}"
        );
        let arguments = line.split_whitespace().map(str::to_owned).collect();
        let endpoint = Endpoint::new(&client);
        Follower { dir, arguments, endpoint, process: None, ports }
    }

    /// One that runs, and has everything that the source has.
    pub(super) async fn started(source: &Endpoint) -> Follower {
        Follower::of(source).run_with("").await
    }

    /// Starts it with more flags, and waits until it has everything.
    pub(super) async fn run_with(mut self, flags: &str) -> Follower {
        self.arguments.extend(flags.split_whitespace().map(str::to_owned));
        self.start();
        self.wait_until_ready().await;
        self
    }

    pub(super) fn start(&mut self) {
        self.process = Some(Process::start(&self.arguments, &self.dir.path().join("log")));
    }

    pub(super) fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(super) fn client(&self) -> Client {
        Client::new(Config::new([self.endpoint.url()])).unwrap().with_timeout(CALL_TIME_MAX)
    }

    /// Runs it until it ends by itself, and returns what it says.
    pub(super) fn fail(&self) -> String {
        let ended = Command::new(executable()).args(&self.arguments).output().unwrap();
        assert!(!ended.status.success(), "{ended:?}");
        String::from_utf8_lossy(&ended.stderr).into_owned()
    }

    /// The command `kvorum migrate WORDS` for it.
    pub(super) fn command(&self, words: &str) -> Command {
        let mut command = Command::new(executable());
        command.arg("migrate").args(words.split(' ')).arg("--data-dir").arg(self.data_dir());
        command
    }

    pub(super) fn ask(&self, words: &str) -> Output {
        self.command(words).output().unwrap()
    }

    /// Waits until it has everything that the source has.
    pub(super) async fn wait_until_ready(&self) {
        eventually("the new member follows", async || {
            let said = String::from_utf8_lossy(&self.ask("status").stdout).into_owned();
            if said.contains("ready to take over") { Ok(()) } else { Err(said) }
        })
        .await;
    }
}
