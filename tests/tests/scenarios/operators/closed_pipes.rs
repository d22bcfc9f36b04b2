//! Commands whose standard output and standard error are pipes that the reader has closed, as `head` does.

use std::fs::File;
use std::io::pipe;
use std::process::{Child, Command};

use kvorum_tests::{Cluster, eventually, executable};

/// A program whose outputs are closed. It is killed when this is dropped.
struct Unheard(Child);

impl Unheard {
    fn start(program: &str, line: &str) -> Unheard {
        let (reader, writer) = pipe().unwrap();
        drop(reader);
        let mut command = Command::new(executable().with_file_name(program));
        command.args(line.split(' ')).stdout(writer.try_clone().unwrap()).stderr(writer);
        Unheard(command.spawn().unwrap())
    }

    fn control(cluster: &Cluster, line: &str) -> Unheard {
        Unheard::start("kvorumctl", &format!("--endpoints {} {line}", cluster.client_urls()[0]))
    }

    async fn exit_code(mut self) -> Option<i32> {
        let exited = async || self.0.try_wait().unwrap().ok_or("it runs");
        eventually("the end of the program", exited).await.code()
    }
}

impl Drop for Unheard {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kvorumctl_ends_with_the_exit_code_of_its_work() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let cases = [
        ("put key value --debug", 0),
        ("get key", 0),
        ("defrag", 0),
        ("endpoint health", 0),
        ("bench put --total 10", 0),
        ("put", 128),
        // Printing is all that these two do.
        ("watch key --rev 1", 1),
        ("snapshot save -", 1),
    ];
    for (line, code) in cases {
        assert_eq!(Unheard::control(&cluster, line).exit_code().await, Some(code), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_stays_elected_and_a_watch_runs_its_command() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(1).in_memory().start().await;
    let mut leader = Unheard::control(&cluster, "elect chair me");
    assert_eq!(Unheard::control(&cluster, "elect --listen chair").exit_code().await, Some(1));

    cluster.endpoint(0).put("key", "value").await.unwrap();
    let touched = dir.path().join("touched");
    let line = format!("watch key --rev 1 -- touch {}", touched.display());
    let _watch = Unheard::control(&cluster, &line);
    eventually("the command of the watch", async || touched.metadata()).await;
    assert_eq!(leader.0.try_wait().unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
async fn kvorum_ends_with_the_exit_code_of_its_work() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(1).in_memory().start().await;
    let file = dir.path().join("backup.db").display().to_string();
    assert_eq!(super::control(&cluster, 0, &format!("snapshot save {file}")).0, 0);
    let cases = [
        ("--help".to_owned(), 0),
        (format!("snapshot restore {file} --data-dir {file}.restored"), 0),
        (format!("snapshot dump {file}"), 0),
        (format!("snapshot status {file}.missing"), 1),
    ];
    for (line, code) in cases {
        assert_eq!(Unheard::start("kvorum", &line).exit_code().await, Some(code), "{line}");
    }

    let full = File::options().write(true).open("/dev/full").unwrap();
    let mut dump = Command::new(executable());
    let output = dump.args(["snapshot", "dump", &file]).stdout(full).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}
