//! Rates and latencies between two samples.

use std::collections::BTreeMap;

use super::sample::{Answers, Sample};
use kvorum_client::metrics::Page;

/// The calls that a client waits for: reads, writes and transactions.
const KV_CALLS: [&str; 2] = [r#"grpc_type="unary""#, r#"grpc_service="etcdserverpb.KV""#];

const CALLS: &str = "grpc_server_handled_total";
const CALL_SECONDS: &str = "grpc_server_handling_seconds";

/// Stats of one member. `None` where its server gives none.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Stats {
    /// gRPC calls that ended, per second.
    pub calls: Option<f64>,
    /// Puts that were applied, per second.
    pub puts: Option<f64>,
    /// Ranges that clients asked for, per second.
    pub reads: Option<f64>,
    /// Median and 99th percentile of reads and writes, in seconds.
    pub latency: [Option<f64>; 2],
    /// The 99th percentile of syncs of the log, in seconds.
    pub sync: Option<f64>,
    /// Processors in use.
    pub processors: Option<f64>,
    pub resident_bytes: Option<f64>,
    pub watchers: Option<f64>,
}

impl Stats {
    /// The stats of a member now, with rates since `before`.
    pub fn of(before: Option<&Answers>, now: &Answers) -> Stats {
        let Some(page) = &now.page else { return Stats::default() };
        let current = Stats {
            resident_bytes: page.sum("process_resident_memory_bytes", &[]),
            watchers: page.sum("etcd_debugging_mvcc_watcher_total", &[]),
            ..Stats::default()
        };
        let Some(pair) = Pair::of(before, now) else { return current };
        let [median, highest] =
            [0.5, 0.99].map(|share| pair.quantile(CALL_SECONDS, &KV_CALLS, share));
        Stats {
            calls: pair.rate(CALLS),
            puts: pair.rate("etcd_mvcc_put_total"),
            reads: pair.rate("etcd_mvcc_range_total"),
            latency: [median, highest],
            sync: pair.quantile("etcd_disk_wal_fsync_duration_seconds", &[], 0.99),
            processors: pair.rate("process_cpu_seconds_total"),
            ..current
        }
    }
}

/// Two pages of one member.
struct Pair<'a> {
    before: &'a Page,
    now: &'a Page,
    seconds: f64,
}

impl<'a> Pair<'a> {
    /// `None` if one is missing, or if the member has restarted in between, which resets its counters.
    fn of(before: Option<&'a Answers>, now: &'a Answers) -> Option<Pair<'a>> {
        let seconds = now.at.duration_since(before?.at).as_secs_f64();
        let pair = Pair { before: before?.page.as_ref()?, now: now.page.as_ref()?, seconds };
        let start = |page: &Page| page.sum("process_start_time_seconds", &[]);
        (seconds > 0.0 && start(pair.before) == start(pair.now)).then_some(pair)
    }

    fn rate(&self, name: &str) -> Option<f64> {
        let now = self.now.sum(name, &[])?;
        // A series may begin in between.
        let more = now - self.before.sum(name, &[]).unwrap_or(0.0);
        Some(more.max(0.0) / self.seconds)
    }

    fn quantile(&self, name: &str, labels: &[&str], share: f64) -> Option<f64> {
        let earlier = self.before.buckets(name, labels);
        self.now.buckets(name, labels).quantile_since(&earlier, share)
    }

    /// The rates of a metric for each value of a label.
    fn rates_by(&self, name: &str, labels: &[&str], label: &str) -> BTreeMap<String, f64> {
        let before = self.before.sums_by(name, labels, label);
        let rate = |(value, now): (String, f64)| {
            let more = now - before.get(&value).copied().unwrap_or(0.0);
            (value, more.max(0.0) / self.seconds)
        };
        self.now.sums_by(name, labels, label).into_iter().map(rate).collect()
    }
}

/// A method or a kind of client, with its rates over all members.
#[derive(Clone, Debug, PartialEq)]
pub struct Busy {
    pub name: String,
    pub per_second: f64,
    /// Failed calls per second; `None` if the servers do not count them.
    pub failed_per_second: Option<f64>,
}

/// The gRPC methods that clients call, the busiest first.
pub fn methods(before: &Sample, now: &Sample) -> Vec<Busy> {
    let all = total(before, now, CALLS, &[], "grpc_method");
    let good = total(before, now, CALLS, &[r#"grpc_code="OK""#], "grpc_method");
    let busy = all.into_iter().map(|(name, per_second)| {
        let failed = per_second - good.get(&name).copied().unwrap_or(0.0);
        Busy { name, per_second, failed_per_second: Some(failed.max(0.0)) }
    });
    sorted(busy.collect())
}

/// The clients by their address, the busiest first. Only kvorum counts them.
pub fn addresses(before: &Sample, now: &Sample) -> Vec<Busy> {
    rates(total(before, now, "kvorum_client_requests_total", &[], "client"))
}

/// The clients by the version of the API that they say they have, the busiest first.
pub fn clients(before: &Sample, now: &Sample) -> Vec<Busy> {
    rates(total(before, now, "etcd_server_client_requests_total", &[], "client_api_version"))
}

fn rates(all: BTreeMap<String, f64>) -> Vec<Busy> {
    let busy = |(name, per_second)| Busy { name, per_second, failed_per_second: None };
    sorted(all.into_iter().map(busy).collect())
}

fn total(
    before: &Sample,
    now: &Sample,
    name: &str,
    labels: &[&str],
    label: &str,
) -> BTreeMap<String, f64> {
    let mut total: BTreeMap<String, f64> = BTreeMap::new();
    for answers in &now.answers {
        let Some(pair) = Pair::of(before.of(&answers.endpoint), answers) else { continue };
        for (value, rate) in pair.rates_by(name, labels, label) {
            *total.entry(value).or_default() += rate;
        }
    }
    total
}

fn sorted(mut busy: Vec<Busy>) -> Vec<Busy> {
    busy.retain(|one| one.per_second > 0.0);
    busy.sort_by(|a, b| b.per_second.total_cmp(&a.per_second));
    busy
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    fn sample(at: Instant, page: &str) -> Sample {
        let (endpoint, page) = ("a:1".to_owned(), Some(Page::parse(page)));
        let answers =
            Answers { endpoint, status: Err("not asked".into()), kvorum_version: None, page, at };
        Sample { names: BTreeMap::new(), answers: vec![answers] }
    }

    #[test]
    fn rates_are_per_second_and_missing_metrics_stay_missing() {
        let (start, page) = (Instant::now(), "process_start_time_seconds 5\n");
        let before = sample(start, &format!("{page}etcd_mvcc_put_total 100\n"));
        let later = start + Duration::from_secs(4);
        let now = format!(
            "{page}etcd_mvcc_put_total 140\nprocess_resident_memory_bytes 7\n\
             {CALLS}{{grpc_method=\"Put\",grpc_code=\"OK\"}} 8\n{CALLS}{{grpc_method=\"Put\",grpc_code=\"Unknown\"}} 4\n\
             {CALLS}{{grpc_method=\"Txn\",grpc_code=\"OK\"}} 40\n{CALLS}{{grpc_method=\"Auth\",grpc_code=\"OK\"}} 0\n"
        );
        let now = sample(later, &now);
        let stats = Stats::of(before.answers.first(), &now.answers[0]);
        let expected = Stats {
            calls: Some(13.0),
            puts: Some(10.0),
            resident_bytes: Some(7.0),
            ..Stats::default()
        };
        assert_eq!(stats, expected);
        let busy = |name: &str, per_second, failed| Busy {
            name: name.into(),
            per_second,
            failed_per_second: Some(failed),
        };
        assert_eq!(methods(&before, &now), [busy("Txn", 10.0, 0.0), busy("Put", 3.0, 1.0)]);
        assert!(clients(&before, &now).is_empty() && addresses(&before, &now).is_empty());
    }

    #[test]
    fn a_restarted_member_has_no_rates_at_first() {
        let start = Instant::now();
        let before = sample(start, "process_start_time_seconds 5\netcd_mvcc_put_total 100\n");
        let later = start + Duration::from_secs(1);
        let now = sample(later, "process_start_time_seconds 9\netcd_mvcc_put_total 101\n");
        assert_eq!(Stats::of(before.answers.first(), &now.answers[0]), Stats::default());
    }
}
