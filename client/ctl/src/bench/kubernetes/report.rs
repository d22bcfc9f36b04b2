//! Report of a Kubernetes benchmark.

use std::fmt::Write;
use std::time::Duration;

use kvorum_types::format_size;

use super::plan::Plan;
use super::trial::{Search, Trial};
use crate::bench::recorder::Recorder;
use crate::bench::report::{cpu_json, errors_json, latencies_json, latency_text, millis, rounded};
use crate::go::duration;
use crate::go::json::{Object, string};

/// A trial with the plan of its run.
pub struct Report<'a> {
    pub plan: &'a Plan,
    pub endpoints: &'a [String],
    pub trial: &'a Trial,
}

impl Report<'_> {
    fn micros_each(&self, cpu: Duration) -> f64 {
        cpu.as_secs_f64() * 1e6 / self.trial.outcome.changes().succeeded().max(1) as f64
    }

    fn rate(&self, recorder: &Recorder) -> f64 {
        recorder.succeeded() as f64 / self.trial.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// Formats the report as readable lines.
    pub fn text(&self) -> String {
        let plan = self.plan;
        let Trial { nodes, elapsed, outcome, usage } = self.trial;
        let changes = outcome.changes();
        let events = outcome.events();
        let mut out = String::new();
        let mut line = |name: &str, text: String| {
            writeln!(out, "{name:<12}{text}").expect("a String takes it");
        };
        line(
            "kubernetes",
            format!(
                "{nodes} nodes for {}, {} connections, leases of {} B, pods of {} B",
                duration::format(rounded(*elapsed, Duration::from_millis(1))),
                plan.connections,
                plan.lease_bytes,
                plan.pod_bytes,
            ),
        );
        line(
            "rate",
            format!("{:.1} transactions/s, {:.1} events/s", self.rate(changes), self.rate(events)),
        );
        for (name, latency) in changes.latency_by_method().chain(events.latency_by_method()) {
            line(name, latency_text(latency));
        }
        line("conflicts", outcome.conflicts().to_string());
        line(
            "events",
            format!("{} missed, {} out of order", outcome.missed(), outcome.out_of_order()),
        );
        line("errors", (changes.failed() + events.failed()).to_string());
        for (error, count) in changes.errors().iter().chain(events.errors()) {
            line("", format!("{count} x {error}"));
        }
        let cost = |cpu| format!("{:.1} us of processor time a transaction", self.micros_each(cpu));
        line("client", cost(usage.own));
        if !usage.servers.is_empty() {
            let resident = format_size(usage.server_resident_bytes());
            let servers = format!("{}, {resident} resident", cost(usage.server_cpu()));
            line("servers", servers + &usage.server_lines(cost));
        }
        line("result", self.result());
        out
    }

    fn result(&self) -> String {
        let limit = duration::format(self.plan.p99_max);
        let outcome = &self.trial.outcome;
        let slow = outcome.slow();
        if !slow.is_empty() {
            return format!("too many nodes: p99 is not below {limit} for {}", slow.join(", "));
        }
        if outcome.is_carried() {
            return format!("every p99 is below {limit}");
        }
        if outcome.is_aborted() {
            return "too many nodes: the servers fell so far behind that changes were not sent"
                .into();
        }
        "the watchers did not get every event once and in order".into()
    }

    /// Formats the report as one JSON object. `search` is the search that ended with this trial, if there was one.
    pub fn json(&self, search: Option<(&Search, &[Attempt])>) -> String {
        let plan = self.plan;
        let Trial { nodes, elapsed, outcome, usage } = self.trial;
        let changes = outcome.changes();
        let events = outcome.events();
        let errors = errors_json(changes.errors().iter().chain(events.errors()));
        let cpu = |cpu| cpu_json(self.micros_each(cpu), cpu);
        let servers =
            || cpu(usage.server_cpu()).always("resident_bytes", usage.server_resident_bytes());
        Object::new()
            .text("work", "kubernetes")
            .list("endpoints", self.endpoints.iter().map(|endpoint| string(endpoint)))
            .always("nodes", nodes)
            .always("carried", outcome.is_carried())
            .list("slow", outcome.slow().into_iter().map(string))
            .always("p99_max_ms", format!("{:.3}", plan.p99_max.as_secs_f64() * 1e3))
            .always("connections", plan.connections)
            .always("lease_bytes", plan.lease_bytes)
            .always("pod_bytes", plan.pod_bytes)
            .always("seconds", format!("{:.6}", elapsed.as_secs_f64()))
            .always("operations", changes.succeeded())
            .always("rate", format!("{:.1}", self.rate(changes)))
            .object("latency_us_by_operation", Some(latencies_json(changes)))
            .always("events", events.succeeded())
            .object("delivery_us", Some(latencies_json(events)))
            .always("missed", outcome.missed())
            .always("out_of_order", outcome.out_of_order())
            .always("conflicts", outcome.conflicts())
            .always("error_count", changes.failed() + events.failed())
            .object("errors", Some(errors))
            .object("client", Some(cpu(usage.own)))
            .object("servers", (!usage.servers.is_empty()).then(servers))
            .object("search", search.map(|(search, attempts)| search_json(search, attempts)))
            .finish()
    }
}

/// A trial of a search, in short.
#[derive(Clone, Debug, PartialEq)]
pub struct Attempt {
    pub nodes: u64,
    pub is_carried: bool,
    /// The kind of change or event with the highest p99, and that p99.
    pub slowest: Option<(&'static str, Duration)>,
}

impl Attempt {
    /// Shortens a trial.
    pub fn of(trial: &Trial) -> Attempt {
        let outcome = &trial.outcome;
        let latencies =
            outcome.changes().latency_by_method().chain(outcome.events().latency_by_method());
        let p99s = latencies.map(|(name, latency)| (name, latency.p99));
        Attempt {
            nodes: trial.nodes,
            is_carried: outcome.is_carried(),
            slowest: p99s.max_by_key(|(_, p99)| *p99),
        }
    }

    /// Formats the trial as a readable line.
    pub fn text(&self) -> String {
        let result = if self.is_carried { "carried" } else { "too many" };
        let slowest = self.slowest.map_or("nothing was answered".into(), |(name, p99)| {
            format!("highest p99 {} ({name})", millis(p99))
        });
        format!("{:>7} nodes  {result:<8}  {slowest}\n", self.nodes)
    }
}

fn search_json(search: &Search, attempts: &[Attempt]) -> Object {
    let trials = attempts.iter().map(|attempt| {
        let (name, p99) = attempt.slowest.unwrap_or_default();
        Object::new()
            .always("nodes", attempt.nodes)
            .always("carried", attempt.is_carried)
            .text("slowest", name)
            .always("p99_us", format!("{:.1}", p99.as_secs_f64() * 1e6))
            .finish()
    });
    Object::new()
        .always("nodes", search.carried())
        .always("too_many", search.too_many().map_or("null".into(), |nodes| nodes.to_string()))
        .always("is_complete", search.next().is_none())
        .list("trials", trials)
}

#[cfg(test)]
#[path = "report_tests.rs"]
mod tests;
