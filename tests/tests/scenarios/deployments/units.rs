//! Units of systemd, with a socket of the test in the place of systemd's.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;

use kvorum_tests::{Port, eventually};

use crate::deployments::node::Node;

/// The environment file of the package, as a path from the folder of the deployments.
const DEFAULTS: &str = "../../../../../packaging/debian/kvorum.default";

/// The variables of a unit, with its specifiers filled in.
fn variables(unit: &str) -> Vec<String> {
    let set = unit.lines().filter_map(|line| line.strip_prefix("Environment="));
    set.map(|variable| variable.replace("%H", "host").replace("%m", "0123456789abcdef")).collect()
}

/// The messages to systemd so far.
#[derive(Clone, Default)]
struct Messages(Arc<Mutex<String>>);

impl Messages {
    /// Reads them on a thread that ends with the test.
    fn listen(path: &Path) -> Messages {
        let messages = Messages::default();
        let (socket, all) = (UnixDatagram::bind(path).expect("a socket"), messages.clone());
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length) = socket.recv(&mut buffer) {
                let text = String::from_utf8_lossy(&buffer[..length]);
                all.0.lock().expect("no panic").push_str(&text);
            }
        });
        messages
    }

    /// Waits for a message, and returns all until then.
    async fn until(&self, expected: &str) -> String {
        eventually("a message to systemd", async || {
            let all = self.0.lock().expect("no panic").clone();
            if all.contains(expected) { Ok(all) } else { Err(all) }
        })
        .await
    }
}

/// Starts the unit, and returns once it has become active and has stopped again.
async fn run(unit: &str, data_dir: &str) {
    let mut node = Node::new();
    let unit = node.adapted(unit);
    assert!(unit.contains("\nType=notify\n"));
    let variables = variables(&unit);
    run_with(node, variables, data_dir).await;
}

/// Starts a member as systemd does, with these variables, and returns once it has stopped again.
async fn run_with(mut node: Node, mut variables: Vec<String>, data_dir: &str) {
    // The units leave the addresses to an environment file, or to their defaults.
    let urls = node.adapted("addresses.env");
    variables.extend(urls.lines().map(str::to_owned));
    let messages = Messages::listen(&node.path("notify"));
    variables.push(format!("NOTIFY_SOCKET={}", node.path("notify").display()));
    variables.push("WATCHDOG_USEC=200000".to_owned());

    let mut process = node.start(&[], &variables);
    let started = messages.until("READY=1\n").await;
    assert!(!started.contains("STOPPING=1"), "{started}");
    assert!(node.path(data_dir).join("member").is_dir());
    node.write_and_read("localhost:2379", None).await;
    messages.until("WATCHDOG=1\n").await;
    // Regression: this ended the member, and systemd left it down.
    let hangup = Command::new("kill").args(["-HUP", &process.id().to_string()]).status();
    assert!(hangup.unwrap().success());
    let (status, _) = process.terminate();
    assert!(status.success(), "{status}");
    messages.until("STOPPING=1\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn debians_unit_runs_kvorum() {
    run("debian.service", "/var/lib/etcd/default").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcds_own_unit_runs_kvorum() {
    run("etcd.service", "/var/lib/etcd").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_environment_file_of_the_package_runs_kvorum() {
    let mut node = Node::new();
    let file = node.adapted(DEFAULTS);
    let is_set = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let variables = file.lines().filter(is_set).map(str::to_owned).collect();
    run_with(node, variables, "/var/lib/kvorum").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_waits_for_a_quorum_extends_the_start_timeout_and_then_lets_the_boot_go_on() {
    let mut node = Node::new();
    let mut variables: Vec<String> =
        node.adapted("addresses.env").lines().map(Into::into).collect();
    let messages = Messages::listen(&node.path("notify"));
    let own = node.port("localhost:2380");
    let absent = Port::reserve();
    let peer = absent.number();
    variables.extend([
        format!("ETCD_INITIAL_CLUSTER=default=http://127.0.0.1:{own},b=http://127.0.0.1:{peer}"),
        format!("ETCD_DATA_DIR={}", node.path("data").display()),
        format!("NOTIFY_SOCKET={}", node.path("notify").display()),
    ]);

    let _process = node.start(&[], &variables);
    let extension = "EXTEND_TIMEOUT_USEC=90000000\nSTATUS=waiting for the cluster\nWATCHDOG=1\n";
    // Each wait is shorter than the limit of `eventually`.
    for count in 1..=6 {
        messages.until(&extension.repeat(count)).await;
    }
    let sent = messages.until("READY=1\n").await;
    assert!(sent.contains(&format!("{}READY=1\n", extension.repeat(6))), "{sent}");
    assert!(!sent.contains("serving clients"), "{sent}");
}
