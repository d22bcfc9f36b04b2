//! Settings that stay in a deployment after its bootstrap or a recovery, and the log line that start scripts wait for.

use kvorum_tests::{Cluster, Port, Process, eventually};

/// Waits until a member has logged a text at least `count` times.
async fn logged(cluster: &mut Cluster, member: usize, text: &str, count: usize) {
    let process = &*cluster.process(member);
    eventually("a log line", async || {
        let log = process.log();
        if log.matches(text).count() >= count { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_without_effect_do_not_prevent_a_start() {
    let left = ["--force-new-cluster", "--max-concurrent-streams=0", "--trusted-ca-file=/no/such"];
    let mut cluster = Cluster::of(1).as_processes().flags(left).start().await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    logged(&mut cluster, 0, "--force-new-cluster is ignored", 1).await;
    logged(&mut cluster, 0, "the certificates for clients are ignored", 1).await;

    cluster.stop(0).await;
    let discovery = ["--discovery-token=t", "--discovery-endpoints=http://127.0.0.1:1"];
    cluster.launch_with(0, &[discovery[0], discovery[1], "--initial-cluster=gone"]);
    cluster.wait_ready(0).await;
    assert_eq!(cluster.endpoint(0).get("key").await.unwrap().as_deref(), Some("value"));
    logged(&mut cluster, 0, "is ignored: this member has data", 3).await;
}

/// The start script of Bitnami's image follows the log until this line comes.
#[tokio::test(flavor = "multi_thread")]
async fn each_start_logs_a_connection_to_a_peer_in_etcds_words() {
    const LINE: &str = "established TCP streaming connection with remote peer";
    let mut cluster = Cluster::of(2).as_processes().start().await;
    logged(&mut cluster, 1, LINE, 1).await;
    cluster.kill(1);
    cluster.restart(1).await;
    logged(&mut cluster, 1, LINE, 2).await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc and taskset")]
async fn busy_polling_on_one_core_gives_a_warning() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let cores = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap();
    let core = cores.trim().split([',', '-']).next().unwrap();
    let (folder, ports) = (tempfile::tempdir().unwrap(), [Port::reserve(), Port::reserve()]);
    let [client, peer] = ports.each_ref().map(|port| format!("http://127.0.0.1:{}", port.number()));
    let flags = [
        "--busy-poll".to_owned(),
        format!("--data-dir={}", folder.path().join("data").display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
    ];
    let pinned = ["taskset", "--cpu-list", core].map(str::to_owned);
    let process = Process::start_under(&pinned, flags, &folder.path().join("log"));
    crate::tls::member::logged(&process, &["WARN", "--busy-poll has no effect"]).await;
}
