//! A machine of a deployment: its files are in a directory, and its addresses are ports of the loopback interface.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use kvorum_client::{Client, Config, TlsConfig};
use kvorum_tests::{Port, Process, eventually};
use kvorum_tls::{Ca, Purpose};
use tempfile::TempDir;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The hosts whose addresses are replaced.
const HOSTS: [&str; 3] = ["10.0.0.10", "127.0.0.1", "localhost"];

/// The paths of the deployments that are moved into the directory of the test.
const ROOTS: [&str; 2] = ["/etc/", "/var/"];

pub struct Node {
    dir: TempDir,
    ports: BTreeMap<String, Port>,
}

impl Node {
    pub fn new() -> Node {
        Node { dir: TempDir::new().expect("a directory"), ports: BTreeMap::new() }
    }

    /// A file of a deployment, with the addresses and paths of this node.
    pub fn adapted(&mut self, name: &str) -> String {
        let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios/deployments/files");
        let text = fs::read_to_string(files.join(name)).expect("the file is there");
        let (mut adapted, mut end) = (String::new(), 0);
        for (start, address) in addresses(&text) {
            adapted.push_str(&text[end..start]);
            end = start + address.len();
            let port = self.ports.entry(address.to_owned()).or_insert_with(Port::reserve);
            adapted.push_str(&format!("127.0.0.1:{}", port.number()));
        }
        adapted.push_str(&text[end..]);
        for root in ROOTS {
            adapted = adapted.replace(root, &format!("{}{root}", self.dir.path().display()));
        }
        adapted
    }

    /// The place of an absolute path.
    pub fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path.trim_start_matches('/'))
    }

    /// The port that stands for an address of the deployment.
    pub fn port(&self, address: &str) -> u16 {
        self.ports[address].number()
    }

    pub fn write(&self, path: &str, content: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().expect("a file is in a folder")).expect("a folder");
        fs::write(path, content).expect("the file is written");
    }

    /// Makes a CA, and a certificate for each pair of a certificate's path and a key's path.
    pub fn certify(&self, ca_paths: &[&str], pairs: &[[&str; 2]]) {
        let ca = Ca::new("test", DAY).expect("an authority");
        for path in ca_paths {
            self.write(path, &ca.certificate());
        }
        let validity = (SystemTime::now() - DAY, SystemTime::now() + DAY);
        for [certificate, key] in pairs {
            let hosts = vec!["127.0.0.1".to_owned()];
            let issued = ca.issue("member", hosts, Purpose::Both, validity);
            let issued = issued.expect("a certificate");
            self.write(certificate, &issued.certificate);
            self.write(key, &issued.key);
        }
    }

    /// Starts kvorum with these flags, and variables in the form `NAME=value`.
    pub fn start(&self, flags: &[String], variables: &[String]) -> Process {
        let env = ["env".to_owned()].into_iter().chain(variables.iter().cloned());
        Process::start_under(&env.collect::<Vec<_>>(), flags, &self.path("log"))
    }

    /// Writes a key through an address of the deployment, and reads it back.
    pub async fn write_and_read(&self, address: &str, tls: Option<[&str; 3]>) {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mut config = Config::new([format!("{scheme}://127.0.0.1:{}", self.port(address))]);
        config.dial_timeout = Duration::from_secs(1);
        let client = match tls {
            None => Client::new(config),
            Some([ca, certificate, key]) => {
                let tls = TlsConfig {
                    ca_file: Some(self.path(ca)),
                    certificate: Some((self.path(certificate), self.path(key))),
                    ..TlsConfig::default()
                };
                Client::with_tls(config, tls)
            }
        };
        let client = client.expect("the configuration is good");
        eventually("a write", async || client.put("key", "value").await.map_err(|e| e.to_string()))
            .await;
        let found = client.get("key").await.expect("a read").expect("it was written");
        assert_eq!(found.value, "value");
    }

    /// Waits until a probe of the deployment succeeds.
    pub async fn probe(&self, address: &str, path: &str) {
        let port = self.port(address);
        eventually("a probe", async || match get(port, path) {
            Some((200, _)) => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

/// The lines of a member's log, from the time when it says that it is ready. Its ports answer before that: until then, it
/// tells the cluster its name and URLs.
pub async fn log_when_ready(process: &Process) -> String {
    eventually("the line that says so", async || {
        let log = process.log();
        // The process may be writing the last line.
        let lines = log.rfind('\n').map_or("", |end| &log[..=end]);
        if lines.contains("ready to serve client requests") {
            Ok(lines.to_owned())
        } else {
            Err(log)
        }
    })
    .await
}

/// The addresses in a text with their places, in order.
fn addresses(text: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    for host in HOSTS {
        for (start, _) in text.match_indices(&format!("{host}:")) {
            let digits = start + host.len() + 1;
            let is_digit = |c: char| c.is_ascii_digit();
            let end = text[digits..].find(|c| !is_digit(c)).map_or(text.len(), |at| digits + at);
            found.extend((end > digits).then(|| (start, &text[start..end])));
        }
    }
    found.sort_unstable();
    found
}

/// The status and the body of an answer over plain HTTP.
pub fn get(port: u16, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let status = answer.split(' ').nth(1)?.parse().ok()?;
    let (_, body) = answer.split_once("\r\n\r\n")?;
    Some((status, body.to_owned()))
}
