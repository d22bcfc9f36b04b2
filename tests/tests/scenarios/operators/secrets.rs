//! Secrets on a command line, and secrets that are given in place of a file or a URL.

use std::fs;
use std::process::{Command, Stdio};

use kvorum_tests::{Cluster, Port, eventually, executable};

use crate::deployments::node::get;
use crate::operators::run;

/// False for the portable twin, which hides no arguments on Linux.
const CAN_HIDE: bool = kvorum_client::platform::CAN_OVERWRITE_ARGUMENTS;

/// Waits until the process list shows `last_word` and no secret for a process.
async fn hidden_in_process_list(id: u32, last_word: &str) {
    eventually("arguments without secrets", async || {
        let line = fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap();
        if line.contains(last_word) && !line.contains("SESAME") { Ok(()) } else { Err(line) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_member_shows_its_cluster_token_to_nobody() {
    // With a setting for the allocator the process executes itself again, and needs its real arguments for that.
    let mut cluster = Cluster::of(1).as_processes().start().await;
    cluster.stop(0).await;
    cluster
        .launch_with(0, &["--initial-cluster-token=SESAME", "--heap-arenas=3", "--enable-pprof"]);
    cluster.wait_ready(0).await;
    let port = cluster.client_urls()[0].rsplit(':').next().unwrap().parse().unwrap();
    for path in ["/debug/vars", "/debug/pprof/cmdline"] {
        let (_, page) = get(port, path).unwrap();
        assert!(page.contains("--initial-cluster-token=***") && !page.contains("SESAME"), "{page}");
    }
    assert!(!cluster.process(0).log().contains("SESAME"));
    if CAN_HIDE {
        hidden_in_process_list(cluster.process(0).id(), "--enable-pprof").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn the_passwords_of_kvorumctl_leave_the_process_list() {
    if !CAN_HIDE {
        return eprintln!("not tested, the portable twin hides nothing on Linux");
    }
    // Nobody answers here, so each command waits.
    let silent = Port::reserve();
    for line in [
        "--user root:SESAME get last",
        "get --user=root --password SESAME last",
        "--auth-jwt-token=SESAME get last",
        "user add last:SESAME",
        "user add last --new-user-password=SESAME",
    ] {
        let mut command = Command::new(executable().with_file_name("kvorumctl"));
        command.args(["--endpoints", &silent.url(), "--dial-timeout=10m", "--command-timeout=10m"]);
        let child = Stopped(command.args(line.split(' ')).stderr(Stdio::null()).spawn().unwrap());
        hidden_in_process_list(child.0.id(), "last").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_in_place_of_a_file_or_a_url_is_not_printed() {
    let dir = tempfile::tempdir().unwrap();
    let ports = [Port::reserve(), Port::reserve()];
    let [client, peer] = ports.each_ref().map(Port::url);
    let member = format!(
        "--data-dir={0}/data --listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer}",
        dir.path().display()
    );
    let location = format!("file://{}", dir.path().display());
    let secret = dir.path().join("secret");
    fs::write(&secret, "0123456789abcdef").unwrap();
    let restore = format!(
        "--autopilot --autopilot-secret-file={} --restore-from={location}",
        secret.display()
    );
    let pem = "-----BEGIN\u{a0}PRIVATE\u{a0}KEY-----\nSESAME\n-----END\u{a0}PRIVATE\u{a0}KEY-----";
    for (program, line, expected) in [
        (
            "kvorum",
            format!("{member} {restore} --backup-identity=AGE-SECRET-KEY-1SESAME"),
            "--backup-identity takes the path",
        ),
        (
            "kvorum",
            format!("{member} --peer-cert-file=c --peer-key-file={pem}"),
            "--peer-key-file takes the path",
        ),
        (
            "kvorum",
            format!("{member} --root-password-file=SESAME"),
            "--root-password-file does not exist",
        ),
        (
            "kvorum",
            format!("{member} --listen-metrics-urls=http://a:SESAME@127.0.0.1"),
            "http://a:***@",
        ),
        (
            "kvorum",
            format!("snapshot list {location} --backup-identity=AGE-SECRET-KEY-1SESAME"),
            "AGE-SECRET-KEY-***",
        ),
        (
            "kvorumctl",
            format!("--endpoints={client} --cert={} --key={pem} get a", secret.display()),
            "PRIVATE KEY-----***",
        ),
    ] {
        let words: Vec<String> = line.split(' ').map(|word| word.replace('\u{a0}', " ")).collect();
        let (code, output, error) =
            run(program, &words.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
        assert!(code != 0 && error.contains(expected), "{line}: {error}");
        assert!(!(output + &error).contains("SESAME"), "{error}");
    }
}

/// A process that ends with the test.
struct Stopped(std::process::Child);

impl Drop for Stopped {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
