use std::time::Duration;

use super::super::objects::Change;
use super::super::outcome::{LEASE_EVENT, Outcome};
use super::super::plan::{Plan, command};
use super::super::schedule::Schedule;
use super::*;
use crate::bench::process::{ServerUsage, Usage};

/// Ten seconds of 100 nodes, of which two renewals are measured. Each took this long.
fn trial(latency: Duration) -> Trial {
    let schedule = Schedule::new(100, Duration::ZERO, Duration::from_secs(10));
    let mut outcome = Outcome::new(schedule, Duration::from_secs(1));
    let due = schedule.measured_from();
    for _ in 0..2 {
        outcome.changed(Change::RenewLease, due, due + latency);
        outcome.received(LEASE_EVENT, due, 400, due + latency * 2);
    }
    let server = ServerUsage {
        pid: 11,
        cpu: Some(Duration::from_micros(300)),
        resident_bytes: 3_000_000,
        resident_bytes_max: Some(4_000_000),
    };
    let usage = Usage { own: Duration::from_micros(40), servers: vec![server] };
    Trial { nodes: 100, elapsed: Duration::from_secs(10), outcome, usage }
}

fn with_report<T>(trial: &Trial, read: impl FnOnce(Report<'_>) -> T) -> T {
    let plan = Plan::read(&command().try_get_matches_from(["kubernetes"]).unwrap()).unwrap();
    read(Report { plan: &plan, endpoints: &["127.0.0.1:2379".into()], trial })
}

#[test]
fn text_has_latencies_of_requests_and_events() {
    let text = with_report(&trial(Duration::from_millis(2)), |report| report.text());
    let lines: Vec<&str> = text.lines().collect();
    let expected = [
        "kubernetes  100 nodes for 10s, 6 connections, leases of 400 B, pods of 2000 B",
        "rate        0.2 transactions/s, 0.2 events/s",
        "renew-lease p50 2.001 ms  p90 2.001 ms  p99 2.001 ms  p99.9 2.001 ms  max 2.001 ms",
        "lease-event p50 4.002 ms  p90 4.002 ms  p99 4.002 ms  p99.9 4.002 ms  max 4.002 ms",
        "conflicts   0",
        "events      0 missed, 0 out of order",
        "errors      0",
        "client      20.0 us of processor time a transaction",
        "servers     150.0 us of processor time a transaction, 3.0 MB resident",
        "         pid 11: 150.0 us of processor time a transaction, 3.0 MB",
        "result      every p99 is below 1s",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn the_result_names_what_was_too_slow() {
    let mut slow = trial(Duration::from_millis(600));
    let result = |trial: &Trial| {
        let text = with_report(trial, |report| report.text());
        text.lines().last().unwrap().trim_start_matches("result").trim().to_owned()
    };
    assert_eq!(result(&slow), "too many nodes: p99 is not below 1s for lease-event");
    slow = trial(Duration::ZERO);
    slow.outcome.received_out_of_order();
    assert_eq!(result(&slow), "the watchers did not get every event once and in order");
    slow.outcome.abort();
    assert!(result(&slow).starts_with("too many nodes: the servers fell so far behind"));
}

#[test]
fn json_has_the_same_data_and_the_search() {
    let trial = trial(Duration::from_millis(2));
    let mut search = Search::new(100);
    search.tried(true);
    let attempts = [Attempt::of(&trial)];
    let json = with_report(&trial, |report| report.json(Some((&search, &attempts))));
    for part in [
        r#"{"work":"kubernetes","endpoints":["127.0.0.1:2379"],"nodes":100,"carried":true,"p99_max_ms":1000.000,"connections":6,"lease_bytes":400,"pod_bytes":2000,"seconds":10.000000,"operations":2,"rate":0.2,"latency_us_by_operation":{"renew-lease":{"mean":"#,
        r#""events":2,"delivery_us":{"lease-event":{"mean":"#,
        r#""missed":0,"out_of_order":0,"conflicts":0,"error_count":0,"errors":{},"client":{"cpu_us_per_operation":20.00,"cpu_seconds":0.00},"#,
        r#""servers":{"cpu_us_per_operation":150.00,"cpu_seconds":0.00,"resident_bytes":3000000},"#,
        r#""search":{"nodes":100,"too_many":null,"is_complete":false,"trials":[{"nodes":100,"carried":true,"slowest":"lease-event","p99_us":4"#,
    ] {
        assert!(json.contains(part), "{part}\nis not in\n{json}");
    }
    assert!(!with_report(&trial, |report| report.json(None)).contains("search"));
}

#[test]
fn an_attempt_is_a_line() {
    let text = Attempt::of(&trial(Duration::from_millis(2))).text();
    assert_eq!(text, "    100 nodes  carried   highest p99 4.002 ms (lease-event)\n");
    let nothing = Attempt { nodes: 7, is_carried: false, slowest: None };
    assert_eq!(nothing.text(), "      7 nodes  too many  nothing was answered\n");
}
