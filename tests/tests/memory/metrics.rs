//! Memory stats on the metrics page.

use kvorum_client::admin::{SetRequest, Settings};
use kvorum_tests::{Cluster, Endpoint, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{MIB, client_of};

async fn page(cluster: &Cluster) -> String {
    let url = &cluster.client_urls()[0];
    let mut stream = TcpStream::connect(url.strip_prefix("http://").unwrap()).await.unwrap();
    let request = "GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let mut said = String::new();
    // A member at its limit closes the connection, and the page is empty.
    let _ = stream.write_all(request.as_bytes()).await;
    let _ = stream.read_to_string(&mut said).await;
    said
}

/// The value of a series.
fn value(page: &str, series: &str) -> Option<f64> {
    let line = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.map(|value| value.trim().parse().unwrap())
}

/// The value of a series on the next page that the member serves.
pub(crate) async fn metric(cluster: &Cluster, series: &str) -> f64 {
    eventually(series, async || value(&page(cluster).await, series).ok_or(())).await
}

/// The idle bytes of all size classes of buffers.
fn idle_bytes(page: &str) -> Option<f64> {
    let of_a_class = |line: &str| {
        let (_, value) = line.strip_prefix("kvorum_pool_held_bytes{")?.split_once("} ")?;
        value.trim().parse::<f64>().ok()
    };
    page.lines().filter_map(of_a_class).reduce(|sum, bytes| sum + bytes)
}

/// Waits for a metrics page with these values, because a page may be slightly old.
pub(crate) async fn page_with(cluster: &Cluster, expected: &[(&str, f64)]) -> String {
    eventually("the page to show it", async || {
        let page = page(cluster).await;
        let other =
            expected.iter().find(|(series, expected)| value(&page, series) != Some(*expected));
        match other {
            Some((series, expected)) => Err((*series, *expected, value(&page, series))),
            None => Ok(page),
        }
    })
    .await
}

/// Waits for a metrics page on which each of these series is above 0.
async fn page_with_counts_of(cluster: &Cluster, grows: &[&str]) {
    eventually("the page to count it", async || {
        let page = page(cluster).await;
        let none = grows.iter().find(|series| value(&page, series) <= Some(0.0));
        none.map_or(Ok(()), |series| Err((*series, page)))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_allocators_metrics_are_on_the_page() {
    let cluster = Cluster::of(1).as_processes().start().await;
    let page = page(&cluster).await;
    assert!(value(&page, "kvorum_heap_allocated_bytes") > Some(0.0), "{page}");
    assert!(value(&page, "kvorum_heap_arenas") > Some(0.0), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_purges_and_refusals_are_on_the_page() {
    let cluster = Cluster::of(1).as_processes().start().await;
    let client = client_of(&cluster, 0);
    client.heap_set_policy("latency", false).await.unwrap();
    let limits = Settings {
        soft_limit_bytes: Some(0),
        hard_limit_bytes: Some(64 * MIB),
        quiet_purge_ms: Some(0),
        ..Settings::default()
    };
    let request = SetRequest { settings: Some(limits), ..SetRequest::default() };
    client.heap_set(request).await.unwrap();
    let holds = [
        ("kvorum_heap_policy{policy=\"latency\"}", 1.0),
        ("kvorum_heap_policy{policy=\"balanced\"}", 0.0),
        ("kvorum_heap_dirty_decay_seconds", 600.0),
        ("kvorum_heap_quiet_purge_seconds", 0.0),
        ("kvorum_heap_soft_limit_bytes", 0.0),
        ("kvorum_heap_hard_limit_bytes", 64.0 * MIB as f64),
        ("kvorum_heap_purges_total{reason=\"quiet\"}", 0.0),
    ];
    page_with(&cluster, &holds).await;

    let endpoint = Endpoint::new(&cluster.client_urls()[0]);
    let mut rounds = 0..;
    eventually("a refusal", async || match endpoint.put("key", vec![b'v'; MIB as usize]).await {
        Ok(_) => {
            fill(&endpoint, rounds.next().unwrap()).await;
            Err(())
        }
        Err(status) => {
            assert_eq!(status.message(), "etcdserver: too many requests");
            Ok(())
        }
    })
    .await;
    let grows = ["kvorum_heap_refused_total", "kvorum_heap_purges_total{reason=\"hard_limit\"}"];
    page_with_counts_of(&cluster, &grows).await;
}

/// Puts new keys that are long: keys stay in memory, values need not.
async fn fill(endpoint: &Endpoint, round: usize) {
    for number in 0..16 {
        let mut key = format!("fill/{round}/{number}/").into_bytes();
        key.resize(MIB as usize, b'k');
        // Some puts may be refused, which does not matter here.
        let _ = endpoint.put(key, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_gives_back_the_buffers_that_lie_idle() {
    let cluster = Cluster::of(1).as_processes().start().await;
    let (client, endpoint) = (client_of(&cluster, 0), Endpoint::new(&cluster.client_urls()[0]));
    eventually("an idle buffer", async || {
        endpoint.put("key", vec![b'v'; 60_000]).await.unwrap();
        let page = page(&cluster).await;
        idle_bytes(&page).filter(|bytes| *bytes >= 65_536.0).ok_or(page)
    })
    .await;
    eventually("none", async || {
        client.heap_purge(None).await.unwrap();
        let page = page(&cluster).await;
        idle_bytes(&page).filter(|bytes| *bytes == 0.0).ok_or(page)
    })
    .await;
    let grows = ["kvorum_heap_purges_total{reason=\"asked_for\"}"];
    page_with_counts_of(&cluster, &grows).await;
}
