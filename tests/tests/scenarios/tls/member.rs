//! Members as processes.

use std::time::Duration;

use kvorum_client::{Client, Config, TlsConfig};
use kvorum_tests::{Port, Process, eventually};

use crate::tls::files::Files;

/// The addresses of a member, which stay the same when it is started again.
pub struct Place {
    pub name: String,
    pub client: Port,
    pub peer: Port,
}

impl Place {
    pub fn new(name: &str) -> Place {
        Place { name: name.to_owned(), client: Port::reserve(), peer: Port::reserve() }
    }

    pub fn client_url(&self, scheme: &str) -> String {
        format!("{scheme}://127.0.0.1:{}", self.client.number())
    }

    pub fn peer_url(&self, scheme: &str) -> String {
        format!("{scheme}://127.0.0.1:{}", self.peer.number())
    }

    /// Starts the member. `flags` holds flags, separated by blanks.
    pub fn start(&self, files: &Files, schemes: [&str; 2], flags: &str) -> Process {
        let [client, peer] = [self.client_url(schemes[0]), self.peer_url(schemes[1])];
        let (name, data) = (&self.name, files.path(&self.name));
        let line = format!(
            "--name {name} --data-dir {} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} {flags}",
            data.display()
        );
        Process::start(line.split_whitespace(), &files.path(&format!("{name}.log")))
    }
}

pub fn places() -> Vec<Place> {
    ["m1", "m2", "m3"].map(Place::new).into()
}

pub fn initial_cluster(places: &[Place], scheme: &str) -> String {
    let members = places.iter().map(|place| format!("{}={}", place.name, place.peer_url(scheme)));
    format!("--initial-cluster {} ", members.collect::<Vec<_>>().join(","))
}

pub fn endpoints(places: &[Place], scheme: &str) -> Vec<String> {
    places.iter().map(|place| place.client_url(scheme)).collect()
}

/// The flags that secure the client port with the files of a test.
pub fn client_flags(files: &Files) -> String {
    format!(
        "--cert-file {0}/server.pem --key-file {0}/server.key --trusted-ca-file {0}/ca.pem --client-cert-auth ",
        files.path("").display()
    )
}

/// The flags that secure the peer port.
pub fn peer_flags(files: &Files) -> String {
    format!(
        "--peer-cert-file {0}/member.pem --peer-key-file {0}/member.key --peer-trusted-ca-file {0}/ca.pem \
         --peer-client-cert-auth ",
        files.path("").display()
    )
}

/// A client of these endpoints.
pub fn client(endpoints: Vec<String>, tls: Option<TlsConfig>) -> Client {
    let mut config = Config::new(endpoints);
    config.dial_timeout = Duration::from_secs(1);
    let client = match tls {
        Some(tls) => Client::with_tls(config, tls),
        None => Client::new(config),
    };
    client.expect("the configuration is good")
}

/// Waits until a line with all these words is in the log.
pub async fn logged(process: &Process, words: &[&str]) {
    eventually("a log line", async || {
        let log = process.log();
        let is_wanted = |line: &str| words.iter().all(|word| line.contains(word));
        if log.lines().any(is_wanted) { Ok(()) } else { Err((words.to_vec(), log)) }
    })
    .await;
}
