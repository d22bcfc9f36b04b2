//! The programs under the names of etcd's, as links in an image or a package make them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};

use kvorum_tests::{Process, executable};

use crate::deployments::node::Node;

/// The links, and the programs that they lead to.
const LINKS: [(&str, &str); 3] =
    [("etcd", "kvorum"), ("etcdctl", "kvorumctl"), ("etcdutl", "kvorumctl")];

/// Runs a link in its directory, and returns its exit code, standard output and standard error.
fn run(dir: &Path, line: &str) -> (i32, String, String) {
    let mut words = line.split(' ');
    let program = dir.join(words.next().expect("a name"));
    let mut command = Command::new(program);
    command.args(words).current_dir(dir).env_clear();
    let done = tokio::task::block_in_place(|| command.output());
    let Output { status, stdout, stderr } = done.expect("it is built with the workspace");
    let text = |bytes| String::from_utf8(bytes).expect("it is UTF-8");
    (status.code().expect("it exits"), text(stdout), text(stderr))
}

/// Runs a link that succeeds, and returns its standard output.
fn said(dir: &Path, line: &str) -> String {
    let (code, stdout, stderr) = run(dir, line);
    assert_eq!(code, 0, "{line}: {stderr}");
    stdout
}

#[tokio::test(flavor = "multi_thread")]
async fn links_behave_as_the_programs_of_etcd() {
    let mut node = Node::new();
    let dir = node.path("/");
    for (link, program) in LINKS {
        symlink(executable().with_file_name(program), dir.join(link)).expect("a link");
    }
    // Scripts take the version from the end of the first line.
    let version = |line: &str| {
        let text = said(&dir, line);
        text.lines().next().and_then(|first| first.rsplit(' ').next()).unwrap_or("").to_owned()
    };
    assert!(version("etcd --version").starts_with("3."));
    assert_eq!(version("etcd --version"), version("etcdctl version"));
    assert_eq!(version("etcd --version"), version("etcdutl version"));

    let start = format!("cd {} && exec -a etcd \"$0\" \"$@\"", dir.display());
    let place = ["bash", "-c", &start].map(str::to_owned);
    let flags = node.adapted("addresses.env").to_lowercase().replace('_', "-");
    let flags = flags.lines().map(|line| line.replacen("etcd", "-", 1));
    let mut member = Process::start_under(&place, flags, &node.path("log"));
    node.write_and_read("localhost:2379", None).await;
    let endpoint = format!("--endpoints=127.0.0.1:{}", node.port("localhost:2379"));
    said(&dir, &format!("etcdctl {endpoint} snapshot save b.db"));
    member.terminate();
    assert!(dir.join("default.etcd/member").is_dir(), "{}", member.log());

    let backup = fs::read(dir.join("b.db")).expect("a backup");
    assert_eq!(backup[16..20], 0xED0C_DAED_u32.to_le_bytes(), "it is in the format of etcd");
    let status = said(&dir, "etcdutl --write-out=json snapshot status b.db");
    assert!(status.contains("\"revision\":2"), "{status}");
    assert_eq!(said(&dir, "etcdctl snapshot status b.db -w json"), status);
    assert!(said(&dir, "etcdutl hashkv b.db").ends_with(", 2, -1\n"));
    said(&dir, "etcdutl snapshot restore b.db --name a --initial-cluster a=http://localhost:2380");
    assert!(dir.join("a.etcd/member").is_dir());
    said(&dir, "etcdutl --data-dir restored snapshot restore b.db");
    assert!(dir.join("restored/member").is_dir());
    said(&dir, "etcdutl defrag --data-dir default.etcd");
    let (code, _, error) = run(&dir, "etcdutl defrag --data-dir .");
    assert!(code == 1 && error.ends_with("is no data directory\n"), "{code}: {error}");
    // Without arguments, it starts no server.
    assert!(said(&dir, "etcdutl").contains("Usage:"));
}
