//! `-w json` with every command of `kvorumctl`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use kvorum_tests::{Cluster, eventually, executable};
use serde_json::Value;

use super::{control, run};

/// Commands that end by themselves, in an order in which each has something to print.
const ENDING: &str = "put k v; get k; del k; txn; history k; undo k --to 2; undo k --to 2 --yes; du; doctor; \
    top --interval=200ms; lease grant 600; lease list; lease timetolive 7; lease keep-alive 7 --once; lease revoke 7; \
    endpoint health; endpoint status; endpoint hashkv; alarm list; alarm disarm; check disk; \
    quota set k --keys 9; quota list; quota delete k; backup now; backup status; snapshot status saved.db; \
    downgrade validate 3.6; downgrade enable 3.6; downgrade cancel; auth status; \
    role add r; role grant-permission r read k; role get r; role list; role revoke-permission r k; \
    role grant-privilege r monitor; role revoke-privilege r monitor; \
    user add u:p; user passwd u --interactive=false; user grant-role u r; user get u; user list; \
    user revoke-role u r; user delete u; role delete r; \
    heap stats; heap policy; heap purge; heap set --profiling; heap profile heap.pb; \
    bench put --total=1; bench txn --total=1; bench lease --total=1; bench watch --total=1; \
    bench range --total=1 --key-space-size=1; bench list --total=1 --key-space-size=1; \
    bench mixed --total=1 --key-space-size=1; bench kubernetes --nodes=1 --warmup=0s --duration=1s; \
    member list; member compare; move-leader OWN; member add new --learner --peer-urls=unix://new:1; \
    member update NEW --peer-urls=unix://new:2; member remove NEW";

/// Commands that run until they are stopped.
const ENDLESS: &str = "watch k --rev 2; lock l; elect e v";

/// Commands for which etcdctl ignores the flag. Scripts read their text.
const TEXT: &str = "auth enable; auth disable; check perf; check datascale; compaction; defrag; make-mirror; \
    snapshot save; snapshot restore; version; options; completion; help";

/// A promotion needs a running learner. The printer's own tests have its JSON.
const TESTED_ELSEWHERE: &str = "member promote";

/// The subcommands that the help of a command lists.
fn subcommands(path: &[&str]) -> Vec<String> {
    let help = run("kvorumctl", &[&["help"], path].concat(), &[]).1;
    let list =
        help.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    let names = list.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[test]
fn every_command_is_listed_here() {
    let listed = format!("; {ENDING}; {ENDLESS}; {TEXT}; {TESTED_ELSEWHERE}");
    let commands = subcommands(&[]);
    assert!(commands.len() > 30, "{commands:?}");
    for command in commands {
        assert!(listed.contains(&format!("; {command}")), "{command}");
        for subcommand in subcommands(&[&command]) {
            assert!(
                listed.contains(&format!("; {command} {subcommand}")),
                "{command} {subcommand}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_printed_line_is_json() {
    let dir = tempfile::tempdir().unwrap();
    let location = format!("--backup-url=file://{}", dir.path().display());
    let cluster = Cluster::of(1).as_processes().flags([&*location]).start().await;
    let client = cluster.client();
    client.lease_grant(3600, 7).await.unwrap();
    eventually("the uploader", async || client.save_backup().await).await;
    control(&cluster, 0, &format!("snapshot save {}/saved.db", dir.path().display()));
    for line in ENDING.split("; ").chain(ENDLESS.split("; ")) {
        let mut line = line.to_owned();
        for member in client.member_list(false).await.unwrap().members {
            let name = if member.is_learner { "NEW" } else { "OWN" };
            line = line.replace(name, &format!("{:x}", member.id));
        }
        let (input, mut typed) = std::io::pipe().unwrap();
        typed.write_all(if line == "txn" { b"\nget k\n\n\n" } else { b"password\n" }).unwrap();
        let mut command = Command::new(executable().with_file_name("kvorumctl"));
        command.args([
            "--write-out=json",
            "--command-timeout=60s",
            "--endpoints",
            &cluster.client_urls()[0],
        ]);
        command.args(line.split(' ')).current_dir(&dir).stdin(input).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let line_count = if ENDLESS.contains(&line) { 1 } else { usize::MAX };
        let printed: Vec<String> = lines.take(line_count).map(Result::unwrap).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        let is_json = printed.iter().all(|text| serde_json::from_str::<Value>(text).is_ok());
        assert!(is_json && !printed.is_empty(), "{line}: {printed:?}");
    }
}
