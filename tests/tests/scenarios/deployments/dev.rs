//! `kvorum dev`: its addresses beside another server, and the commands that kill, start and wipe its members.

use std::net::TcpListener;

use kvorum_tests::{Endpoint, Port, Process, WAIT_MAX, eventually};

use crate::operators::run;

async fn banner(process: &Process, end: &str) -> String {
    eventually("the banner", async || {
        let log = process.log();
        if log.contains(end) { Ok(log) } else { Err(log) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_address_is_used_or_refused_and_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let port = Port::reserve();
    let address = format!("127.0.0.1:{}", port.number());
    let mut first = Process::start(["dev", "--address", &address], &dir.path().join("first"));
    assert!(banner(&first, "Ctrl-C").await.contains(&format!("http://{address}\n")));
    let mut second = Process::start(["dev", "--address", &address], &dir.path().join("second"));
    assert!(!second.wait(WAIT_MAX).success());
    assert!(second.log().contains(&format!("cannot listen on {address}")), "{}", second.log());
    first.terminate();
}

/// Regression: it took another port without a word, so commands without `--endpoints` changed the data of an etcd.
#[tokio::test(flavor = "multi_thread")]
async fn a_taken_default_port_is_named_in_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    // If this fails, another server has the port.
    let _taken = TcpListener::bind("127.0.0.1:2379");
    let mut process = Process::start(["dev"], &dir.path().join("log"));
    banner(&process, "Warning: port 2379 is taken").await;
    process.terminate();
}

/// Regression: it ignored the password, and took anonymous writes from other machines.
#[tokio::test(flavor = "multi_thread")]
async fn a_root_password_is_refused_beyond_loopback() {
    // An address for documentation, which no machine has: the command could not listen there if it tried.
    let arguments = ["dev", "--address", "192.0.2.1:2379"];
    let (code, _, error) = run("kvorum", &arguments, &[("ETCD_ROOT_PASSWORD", "secret")]);
    assert!(code != 0 && error.contains("has no authentication"), "{error}");
}

/// A running `kvorum dev`.
struct Dev {
    process: Process,
    /// The cluster's directory, from the banner.
    dir: String,
    endpoints: Vec<Endpoint>,
    _log_dir: tempfile::TempDir,
    _port: Port,
}

impl Dev {
    async fn start(flags: &[&str]) -> Dev {
        Dev::start_under(&[], flags).await
    }

    /// Starts it through the command `wrapper`, such as `env NAME=VALUE`.
    async fn start_under(wrapper: &[String], flags: &[&str]) -> Dev {
        let log_dir = tempfile::tempdir().unwrap();
        // Every `kvorum dev` prefers the same ports, and could take one while a member of this cluster restarts. So each cluster
        // gets an address of its own where the system has more than one on loopback.
        let port = Port::reserve();
        let [high, low] = port.number().to_be_bytes();
        let ip = if cfg!(target_os = "linux") {
            format!("127.1.{high}.{low}")
        } else {
            "127.0.0.1".to_owned()
        };
        let address = format!("{ip}:{}", port.number());
        let arguments = [&["dev", "--address", &address], flags].concat();
        let process = Process::start_under(wrapper, arguments, &log_dir.path().join("log"));
        let banner = banner(&process, "Ctrl-C").await;
        let dir = banner.split_once("data in ").unwrap().1.split(' ').next().unwrap().to_owned();
        let urls = banner.lines().map(str::trim).filter(|line| line.starts_with("http://"));
        Dev {
            process,
            dir,
            endpoints: urls.map(Endpoint::new).collect(),
            _log_dir: log_dir,
            _port: port,
        }
    }

    /// Runs `kvorum dev ACTION MEMBER`. Returns the exit code, and all that it has printed.
    fn command(&self, action: &str, member: &str) -> (i32, String) {
        let (code, out, error) = run("kvorum", &["dev", action, member, "--dir", &self.dir], &[]);
        (code, out + &error)
    }

    async fn wait_for_value(&self, member: usize, value: &str) {
        eventually("the value", async || match self.endpoints[member].get("k").await {
            Ok(Some(found)) if found == value => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_is_replaced_and_a_wiped_member_rejoins() {
    let mut dev = Dev::start(&["--members", "3", "--autopilot", "--backups"]).await;
    let killed = eventually("a leader to kill", async || match dev.command("kill", "leader") {
        (0, reply) => Ok(reply.split([' ', ';']).nth(1).unwrap().to_owned()),
        (_, reply) => Err(reply),
    })
    .await;
    let number = killed.strip_prefix("dev-").unwrap().parse::<usize>().unwrap() - 1;
    assert_eq!(dev.command("kill", &killed), (0, format!("{killed} is already down\n")));
    let survivor = (number + 1) % 3;
    eventually("a write", async || dev.endpoints[survivor].put("k", "1").await).await;

    assert_eq!(dev.command("start", &killed).0, 0);
    dev.wait_for_value(number, "1").await;

    let marker = std::path::Path::new(&dev.dir).join(&killed).join("marker");
    std::fs::write(&marker, "").unwrap();
    // A wipe is refused during an election.
    eventually("the wipe", async || match dev.command("wipe", &killed) {
        (0, _) => Ok(()),
        (_, reply) => Err(reply),
    })
    .await;
    assert!(!marker.exists());
    dev.wait_for_value(number, "1").await;

    assert_eq!(dev.process.terminate().0.code(), Some(0), "{}", dev.process.log());
    assert!(!std::path::Path::new(&dev.dir).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_cannot_work_changes_nothing() {
    let mut dev = Dev::start(&[]).await;
    dev.endpoints[0].put("k", "1").await.unwrap();
    for (action, member, reason) in
        [("wipe", "dev-1", "needs autopilot"), ("kill", "dev-2", "choose dev-1 or leader")]
    {
        let (code, reply) = dev.command(action, member);
        assert!(code == 1 && reply.contains(reason), "{reply}");
    }
    dev.wait_for_value(0, "1").await;
    dev.process.terminate();
    let (code, reply) = dev.command("kill", "dev-1");
    assert!(code == 1 && reply.contains("no `kvorum dev` runs in"), "{reply}");
}

/// Regression: a member that did not start again took the whole cluster and its data with it.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_fails_to_start_again_stays_down_alone() {
    let mut dev = Dev::start(&["--members", "3"]).await;
    dev.endpoints[0].put("k", "1").await.unwrap();
    assert_eq!(dev.command("kill", "dev-3").0, 0);
    let data_dir = std::path::Path::new(&dev.dir).join("dev-3");
    let moved = data_dir.with_extension("moved");
    std::fs::rename(&data_dir, &moved).unwrap();
    std::fs::write(&data_dir, "a file in place of the directory").unwrap();
    let (code, reply) = dev.command("start", "dev-3");
    assert!(code == 1 && reply.contains("has stopped"), "{reply}");

    std::fs::remove_file(&data_dir).unwrap();
    std::fs::rename(&moved, &data_dir).unwrap();
    assert_eq!(dev.command("start", "dev-3").0, 0);
    dev.wait_for_value(2, "1").await;
    dev.process.terminate();
}

/// Regression: wipes could delete every copy of the data, and a start waited for a quorum that only the next start could bring.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_a_wipe_is_refused_and_a_start_does_not_wait() {
    let mut dev = Dev::start(&["--members", "3", "--autopilot"]).await;
    dev.endpoints[0].put("k", "1").await.unwrap();
    assert_eq!(dev.command("kill", "dev-3").0, 0);
    let (code, reply) = dev.command("wipe", "dev-2");
    assert!(code == 1 && reply.contains("a quorum of other members"), "{reply}");

    assert_eq!((dev.command("kill", "dev-2").0, dev.command("kill", "dev-1").0), (0, 0));
    let (_, reply) = dev.command("start", "dev-1");
    assert!(reply.contains("start another one"), "{reply}");
    assert_eq!(dev.command("start", "dev-2").0, 0);
    dev.wait_for_value(1, "1").await;
    dev.process.terminate();
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_work_in_a_temporary_folder_whose_name_needs_escaping_in_a_url() {
    let parent = tempfile::Builder::new().prefix("%41#?é").tempdir().unwrap();
    let wrapper = ["env".to_owned(), format!("TMPDIR={}//.", parent.path().display())];
    let mut dev = Dev::start_under(&wrapper, &["--backups"]).await;
    let location = std::path::Path::new(&dev.dir).join("backups");
    assert!(location.starts_with(parent.path()), "{}", dev.dir);
    eventually("a file in the location", async || {
        location.read_dir().unwrap().next().map(drop).ok_or_else(|| dev.process.log())
    })
    .await;
    dev.process.terminate();
}
