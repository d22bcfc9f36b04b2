//! Members with autopilot whose data directories can be copied to another machine, and still form a cluster there.
//!
//! A data directory holds the peer URLs of all members. TCP ports would not do: another test may have taken the port, and a member
//! at another URL than the listed one does not use the witness. So the members run in one folder, and their peer URLs are Unix
//! sockets with relative paths, such as `unix://m0:2380`.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use kvorum_tests::{Endpoint, Port, Process, WAIT_MAX, eventually};
use tempfile::TempDir;

/// The flags for the autopilot, with the secret that [`SocketCluster::new`] writes.
pub const AUTOPILOT: [&str; 2] = ["--autopilot", "--autopilot-secret-file=secret"];

/// The name of the witness's location in the cluster's folder.
pub const WITNESS_FOLDER: &str = "witness";

/// The URL of that location. A member uses its witness only at the URL that it has recorded, so the URL must not name the folder.
const WITNESS_URL: &str = "file:///proc/self/cwd/witness";

/// Members that run as processes. The data directory of each member is called like the member.
pub struct SocketCluster {
    // Declared before the folder, so that the processes end before their files are removed.
    running: BTreeMap<&'static str, (Process, Port)>,
    folder: TempDir,
    initial_members: &'static [&'static str],
}

impl SocketCluster {
    /// Creates the folder of a cluster with these names in `--initial-cluster`, and starts no member.
    pub fn new(initial_members: &'static [&'static str]) -> SocketCluster {
        let folder = TempDir::with_prefix("kvorum-test-").expect("a temporary folder");
        fs::write(folder.path().join("secret"), "a secret for tests only").expect("a file");
        fs::create_dir(folder.path().join(WITNESS_FOLDER)).expect("a folder");
        SocketCluster { running: BTreeMap::new(), folder, initial_members }
    }

    /// The path of `name` in the cluster's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Starts a member with these flags after its own. Does not wait until it is ready.
    pub fn launch(&mut self, name: &'static str, flags: &[&str]) {
        assert!(!self.running.contains_key(name), "{name} runs already");
        let clients = Port::reserve();
        let mut arguments = self.identity_flags(name);
        arguments.extend([
            format!("--listen-peer-urls={}", peer_url(name)),
            format!("--listen-client-urls={}", clients.url()),
            format!("--advertise-client-urls={}", clients.url()),
            "--log-format=console".to_owned(),
        ]);
        arguments.extend(flags.iter().map(ToString::to_string));
        let folder = self.folder.path().to_str().expect("the path is UTF-8");
        let in_folder = ["sh", "-c", r#"cd "$0" && exec "$@""#, folder].map(String::from);
        let log = self.path(&format!("{name}.log"));
        self.running.insert(name, (Process::start_under(&in_folder, arguments, &log), clients));
    }

    /// The flags that name a member and its cluster. A member that is not an initial one lists only itself.
    pub fn identity_flags(&self, name: &str) -> Vec<String> {
        let listed =
            if self.initial_members.contains(&name) { self.initial_members } else { &[name] };
        let listed: Vec<String> =
            listed.iter().map(|it| format!("{it}={}", peer_url(it))).collect();
        vec![
            format!("--name={name}"),
            format!("--data-dir={name}"),
            format!("--initial-advertise-peer-urls={}", peer_url(name)),
            format!("--initial-cluster={}", listed.join(",")),
        ]
    }

    /// Starts a member with autopilot and the cluster's witness. Does not wait until it is ready.
    pub fn launch_with_witness(&mut self, name: &'static str) {
        let witness = format!("--witness-url={WITNESS_URL}");
        self.launch(name, &[&AUTOPILOT[..], &[&witness]].concat());
    }

    /// Takes a member's process out of the cluster. Dropping the process kills it.
    pub fn take(&mut self, name: &str) -> Process {
        self.running.remove(name).expect("the member was started").0
    }

    /// Returns a new connection to a running member.
    pub fn endpoint(&self, name: &str) -> Endpoint {
        Endpoint::new(&self.running[name].1.url())
    }

    /// Waits until a member serves linearizable reads, and returns a connection to it.
    pub async fn ready(&self, name: &str) -> Endpoint {
        let endpoint = self.endpoint(name);
        eventually(&format!("{name} to serve"), async || endpoint.get("owner").await).await;
        endpoint
    }

    /// Waits until a member's HTTP page at `path` contains `text`.
    pub async fn wait_for_page(&self, name: &str, path: &str, text: &str) {
        let port = self.running[name].1.number();
        eventually(&format!("`{text}` in {path} of {name}"), async || match page(port, path) {
            Ok(page) if page.contains(text) => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

/// The peer URL of a member.
pub fn peer_url(name: &str) -> String {
    format!("unix://{name}:2380")
}

/// Waits until the witness's location has exactly one record, and returns the id of the holder, if there is one.
pub async fn witness_holder(location: &Path) -> Option<u64> {
    eventually("one record of the witness", async || {
        let entries = fs::read_dir(location).expect("the location is a folder").flatten();
        let names: Vec<String> = entries.map(|it| it.file_name().display().to_string()).collect();
        // The record is the part of the name after the dot. `docs/formats/witness.md` lists its fields.
        let records =
            names.iter().filter_map(|name| Some(name.strip_prefix("witness-")?.split_once('.')?.1));
        let fields: Vec<&str> = records.flat_map(|record| record.split('-')).collect();
        match fields[..] {
            ["1", _, _, member, _, is_held, _, _, _] => {
                let member = u64::from_str_radix(member, 16).expect("ids are hexadecimal");
                Ok((is_held == "1").then_some(member))
            }
            _ => Err(names.clone()),
        }
    })
    .await
}

/// Waits until no member holds the witness.
pub async fn wait_for_release(location: &Path) {
    eventually("the hold to end", async || witness_holder(location).await.map_or(Ok(()), Err))
        .await;
}

fn page(port: u16, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    write!(stream, "GET {path} HTTP/1.0\r\nhost: test\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}
