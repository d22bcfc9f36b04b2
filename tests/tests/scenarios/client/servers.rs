//! Servers for these tests, of kvorum or of etcd.

use std::ffi::{OsStr, OsString};
use std::process::{Child, Command, Stdio};

use kvorum_client::Client;
use kvorum_tests::{Cluster, Port};
use tempfile::TempDir;

pub use kvorum_tests::eventually;

/// A cluster of one member, which stops when this is dropped.
pub struct Server {
    endpoint: String,
    running: Running,
}

/// The processes and files of the server. They end with this.
enum Running {
    Kvorum { _cluster: Cluster },
    Etcd { _process: Etcd },
}

struct Etcd {
    child: Child,
    _ports: [Port; 2],
    _data: TempDir,
}

impl Server {
    pub async fn start() -> Server {
        let server = match std::env::var_os("KVORUM_TEST_ETCD") {
            Some(program) => Server::start_etcd(&program),
            None => {
                let cluster = Cluster::of(1).start().await;
                let endpoint = cluster.endpoint(0).url().to_owned();
                Server { endpoint, running: Running::Kvorum { _cluster: cluster } }
            }
        };
        let client = server.client();
        eventually("the server answers", async || client.get("a").await).await;
        server
    }

    fn start_etcd(program: &OsStr) -> Server {
        let ports = [Port::reserve(), Port::reserve()];
        let [clients, peers] = [ports[0].url(), ports[1].url()];
        let data = TempDir::with_prefix("kvorum-test-etcd-").expect("a directory can be made");
        let arguments: [OsString; 14] = [
            "--data-dir".into(),
            data.path().into(),
            "--listen-client-urls".into(),
            clients.clone().into(),
            "--advertise-client-urls".into(),
            clients.clone().into(),
            "--listen-peer-urls".into(),
            peers.clone().into(),
            "--initial-advertise-peer-urls".into(),
            peers.clone().into(),
            "--initial-cluster".into(),
            format!("default={peers}").into(),
            "--log-level".into(),
            "fatal".into(),
        ];
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("the etcd of KVORUM_TEST_ETCD starts");
        let etcd = Etcd { child, _ports: ports, _data: data };
        Server { endpoint: clients, running: Running::Etcd { _process: etcd } }
    }

    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    pub fn is_etcd(&self) -> bool {
        matches!(self.running, Running::Etcd { .. })
    }

    pub fn client(&self) -> Client {
        Client::builder().endpoint(&self.endpoint).build().expect("the endpoint is valid")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
