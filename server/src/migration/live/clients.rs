//! Finds the clients that still call the etcd itself, by its metrics.
//!
//! A fenced etcd answers reads from its old data and keeps watches open, so such a client would notice no take-over.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_client::metrics::{Page, fetch};
use tokio::time::sleep;

use super::error::{MigrateError, Result};
use super::remote::{Remote, RemoteMember};
use crate::migration::relay::API_VERSION;

/// Number of times that the metrics are read, and the pause between them. Calls in that time count as recent.
const SAMPLE_COUNT: usize = 5;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// The watchers of the migration: the leader's.
const OWN_WATCHERS: u64 = 1;

const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";
const CALLS: &str = "etcd_server_client_requests_total";
const KEEP_ALIVE: &[&str] = &[r#"grpc_method="LeaseKeepAlive""#];

/// The use of one member during the samples.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Usage {
    /// The lowest number of watchers, and of open keep-alive streams. Those of the migration last for one renewal.
    watchers: u64,
    keep_alives: u64,
    /// Calls that began and are not the migration's. None if the member does not count them.
    calls: Option<u64>,
}

/// Fails if clients use the etcd. Returns a warning for each member about which that is not known.
pub(super) async fn check(etcd: &Remote) -> Result<Vec<String>> {
    let members = etcd.members().await?;
    let usages = join_all(members.iter().map(|member| measure(etcd, member))).await;
    let mut seen = Vec::new();
    let mut warnings = Vec::new();
    for (RemoteMember { name, .. }, usage) in members.iter().zip(usages) {
        match usage {
            Ok(usage) => {
                if usage.calls.is_none() {
                    warnings.push(format!("{name} has no metric {CALLS}"));
                }
                seen.push((name.as_str(), usage));
            }
            Err(reason) => warnings.push(format!("cannot read the metrics of {name}: {reason}")),
        }
    }
    foreign_use(&seen).map_or(Ok(warnings), |text| Err(MigrateError::EtcdInUse(text)))
}

async fn measure(etcd: &Remote, member: &RemoteMember) -> Result<Usage, String> {
    let endpoint = member.endpoint.as_deref().ok_or("it does not answer")?;
    let mut pages = vec![fetch(&etcd.client, endpoint).await?];
    while pages.len() < SAMPLE_COUNT {
        sleep(SAMPLE_INTERVAL).await;
        pages.push(fetch(&etcd.client, endpoint).await?);
    }
    usage(&pages).ok_or_else(|| format!("it has no metric {WATCHERS}"))
}

fn usage(pages: &[Page]) -> Option<Usage> {
    let lowest =
        |sample: fn(&Page) -> Option<f64>| pages.iter().filter_map(sample).reduce(f64::min);
    let keep_alives = lowest(|page| {
        let ended = page.sum("grpc_server_handled_total", KEEP_ALIVE).unwrap_or(0.0);
        Some(page.sum("grpc_server_started_total", KEEP_ALIVE)? - ended)
    });
    let calls = |page: &Page| {
        let mut by_version = page.sums_by(CALLS, &[], "client_api_version");
        by_version.remove(API_VERSION).map(|_| by_version.values().sum::<f64>())
    };
    let calls = calls(pages.last()?).zip(calls(pages.first()?));
    Some(Usage {
        watchers: lowest(|page| page.sum(WATCHERS, &[]))? as u64,
        keep_alives: keep_alives.unwrap_or(0.0) as u64,
        calls: calls.map(|(last, first)| (last - first) as u64),
    })
}

/// The use that is not the migration's, in words. None if there is none.
fn foreign_use(members: &[(&str, Usage)]) -> Option<String> {
    let has_watchers = members.iter().map(|(_, usage)| usage.watchers).sum::<u64>() > OWN_WATCHERS;
    let seconds = (SAMPLE_INTERVAL * (SAMPLE_COUNT as u32 - 1)).as_secs();
    let calls = format!("calls in {seconds} s");
    let lines = members.iter().filter_map(|(name, usage)| {
        let stats = [
            ("watchers", if has_watchers { usage.watchers } else { 0 }),
            ("streams that renew leases", usage.keep_alives),
            (calls.as_str(), usage.calls.unwrap_or(0)),
        ];
        let stats = stats.iter().filter(|(_, count)| *count > 0);
        let stats: Vec<String> = stats.map(|(what, count)| format!("{what}: {count}")).collect();
        (!stats.is_empty()).then(|| format!("{name} has {}", stats.join(", ")))
    });
    let lines: Vec<String> = lines.collect();
    let own = if has_watchers { " (one watcher is kvorum's)" } else { "" };
    (!lines.is_empty()).then(|| format!("{}{own}", lines.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(watchers: u64, own_calls: u64, other_calls: u64, keep_alives: (u64, u64)) -> Page {
        let (started, ended) = keep_alives;
        Page::parse(&format!(
            "{WATCHERS} {watchers}\n\
             {CALLS}{{client_api_version=\"kvorum\",type=\"unary\"}} {own_calls}\n\
             {CALLS}{{client_api_version=\"3.5\",type=\"unary\"}} {other_calls}\n\
             grpc_server_started_total{{grpc_method=\"LeaseKeepAlive\"}} {started}\n\
             grpc_server_handled_total{{grpc_code=\"OK\",grpc_method=\"LeaseKeepAlive\"}} {ended}\n"
        ))
    }

    #[test]
    fn the_migrations_own_calls_and_watcher_do_not_count() {
        let own = usage(&[page(2, 10, 70, (5, 4)), page(1, 900, 70, (40, 40))]).unwrap();
        assert_eq!(own, Usage { watchers: 1, keep_alives: 0, calls: Some(0) });
        assert_eq!(foreign_use(&[("a", own), ("b", Usage::default())]), None);
    }

    #[test]
    fn watchers_renewals_and_calls_of_others_are_named_by_member() {
        let busy = usage(&[page(1, 10, 70, (3, 1)), page(1, 20, 77, (9, 7))]).unwrap();
        let watched = Usage { watchers: 1, ..Usage::default() };
        assert_eq!(
            foreign_use(&[("a", busy), ("b", watched)]).unwrap(),
            "a has watchers: 1, streams that renew leases: 2, calls in 2 s: 7; b has watchers: 1 (one watcher is kvorum's)"
        );
    }

    #[test]
    fn missing_metrics_are_not_taken_for_an_idle_etcd() {
        assert_eq!(usage(&[Page::default()]), None);
        assert_eq!(usage(&[Page::parse(&format!("{WATCHERS} 1"))]).unwrap().calls, None);
    }
}
