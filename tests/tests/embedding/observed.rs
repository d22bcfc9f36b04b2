//! Metrics and logs of embedded members go to the program, each member's apart from the others'.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kvorum_server::Cluster;
use kvorum_tests::{Endpoint, eventually};
use tracing::subscriber::NoSubscriber;

/// Takes the log lines of one member.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn each_member_has_metrics_and_a_log_of_its_own() {
    let logs = [Lines::default(), Lines::default()];
    let given = logs.clone();
    let cluster = Cluster::builder().members(2).configure(move |number, builder| {
        let lines = given[number].clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || lines.clone()).finish();
        builder.logs_to(subscriber)
    });
    let cluster = cluster.start().await.unwrap();
    Endpoint::new(&cluster.endpoints()[1]).put("a", "1").await.unwrap();
    let mut counts = Vec::new();
    for member in cluster.members() {
        let page = member.metrics().await.unwrap();
        let handled = page.lines().find(|line| {
            line.starts_with("grpc_server_started_total") && line.contains("grpc_method=\"Put\"")
        });
        counts.push(handled.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok()));
    }
    assert_eq!(counts, [Some(0.0), Some(1.0)]);
    let endpoints = cluster.endpoints();
    cluster.stop().await.unwrap();
    for (lines, endpoint) in logs.iter().zip(&endpoints) {
        let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
        let ready = text.lines().filter(|line| line.contains("ready to serve client requests"));
        let ready = ready.collect::<Vec<_>>();
        assert!(ready.len() == 1 && ready[0].contains(endpoint), "{text}");
    }
    let has_none = tracing::dispatcher::get_default(|subscriber| subscriber.is::<NoSubscriber>());
    assert!(has_none, "nobody has installed a subscriber for the process");
}

/// A cluster of three whose members write their log to the same lines.
async fn logged_cluster() -> (kvorum_tests::Cluster, Lines) {
    let lines = Lines::default();
    let given = lines.clone();
    let builder = kvorum_tests::Cluster::of(3).in_memory().configure(move |member| {
        let lines = given.clone();
        let log = tracing_subscriber::fmt().with_ansi(false).with_writer(move || lines.clone());
        // A member counts as unresponsive after five election timeouts.
        member
            .heartbeat_interval(Duration::from_millis(50))
            .election_timeout(Duration::from_millis(500))
            .logs_to(log.finish())
    });
    (builder.start().await, lines)
}

impl Lines {
    /// Waits for a line with all of these words.
    async fn wait_for(&self, words: &[&str]) -> String {
        eventually(&format!("a line with {words:?}"), async || {
            let text = String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned();
            let found = text.lines().find(|line| words.iter().all(|word| line.contains(word)));
            found.map(str::to_owned).ok_or(text)
        })
        .await
    }
}

/// The majority continues without it, so nothing else tells the operator.
#[tokio::test]
async fn the_log_names_a_member_that_does_not_answer() {
    let (mut cluster, lines) = logged_cluster().await;
    let leader = cluster.wait_leader().await;
    lines.wait_for(&["INFO", "the cluster has a leader", "term="]).await;
    cluster.kill(leader);
    let line = lines.wait_for(&["WARN", "a member does not answer", "peer=", "urls="]).await;
    assert!(line.contains("silence="), "{line}");
    cluster.restart(leader).await;
    lines.wait_for(&["INFO", "a member answers again"]).await;
}

#[tokio::test]
async fn a_fatal_error_is_logged_once() {
    let (mut cluster, lines) = logged_cluster().await;
    cluster.fail_next_sync(0);
    let client = cluster.client();
    eventually("a write after the fault", async || client.put("a", "1").await.map(drop)).await;
    cluster.wait_stopped(0).await;
    lines.wait_for(&["ERROR", "fatal error", "member="]).await;
    let text = String::from_utf8_lossy(&lines.0.lock().unwrap()).into_owned();
    // openraft has lines of its own, which the executable does not show.
    assert_eq!(text.matches("ERROR kvorum").count(), 1, "{text}");
}
