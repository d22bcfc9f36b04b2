//! Report of a watch benchmark.

use std::fmt::Write;
use std::time::Duration;

use kvorum_types::format_size;

use super::watcher::Faults;
use crate::bench::plan::Plan;
use crate::bench::process::Usage;
use crate::bench::recorder::Recorder;
use crate::bench::report::{errors_json, latency_json, latency_text, millis, rounded};
use crate::go::duration;
use crate::go::json::{Object, string};

/// A run and its results.
pub struct Stats {
    pub plan: Plan,
    pub endpoints: Vec<String>,
    /// Time until all watchers were created.
    pub opened_in: Duration,
    /// Time from the first put to the answer to the last.
    pub put_for: Duration,
    /// Time from the first put to the last event received.
    pub received_for: Duration,
    pub faults: Faults,
    pub puts: Recorder,
    pub deliveries: Recorder,
    pub usage: Usage,
    /// Resident memory of the servers before the watchers were created.
    pub resident_bytes_before: u64,
}

impl Stats {
    /// True if every watcher received every event once and in order.
    pub fn is_faultless(&self) -> bool {
        self.faults == Faults::default()
    }

    fn events(&self) -> u64 {
        self.deliveries.succeeded()
    }

    fn errors(&self) -> impl Iterator<Item = (&String, &u64)> {
        self.puts.errors().iter().chain(self.deliveries.errors())
    }

    fn error_count(&self) -> u64 {
        self.puts.failed() + self.deliveries.failed()
    }

    /// Growth of the servers' resident memory in bytes, from before the watchers were created to the end.
    fn resident_growth(&self) -> i128 {
        i128::from(self.usage.server_resident_bytes()) - i128::from(self.resident_bytes_before)
    }

    /// Formats the report as readable lines.
    pub fn text(&self) -> String {
        let plan = &self.plan;
        let watch = &self.plan.watch;
        let mut out = String::new();
        let mut line = |name: &str, text: String| {
            writeln!(out, "{name:<9}{text}").expect("a String takes it");
        };
        line(
            "watch",
            format!(
                "{} events in {}, {} watchers, {} idle watchers, {} streams, {} connections",
                self.events(),
                formatted(self.received_for),
                watch.watchers,
                watch.idle_watchers,
                watch.streams,
                watch.connections,
            ),
        );
        line("rate", format!("{:.1} events/s", per_second(self.events(), self.received_for)));
        line("delivery", latency_text(self.deliveries.latency()));
        line(
            "faults",
            format!(
                "{} missed, {} duplicated, {} out of order",
                self.faults.missed, self.faults.duplicated, self.faults.out_of_order
            ),
        );
        line(
            "puts",
            format!(
                "{} in {}, {:.1}/s, {} clients, {} connections, values of {} B",
                self.puts.succeeded(),
                formatted(self.put_for),
                per_second(self.puts.succeeded(), self.put_for),
                plan.clients,
                plan.connections,
                plan.value_bytes,
            ),
        );
        line("latency", latency_text(self.puts.latency()));
        line("opened", format!("all watchers in {}", millis(self.opened_in)));
        line("received", format_size(self.deliveries.bytes_received()));
        line("errors", self.error_count().to_string());
        for (error, count) in self.errors() {
            line("", format!("{count} x {error}"));
        }
        line("client", self.cost_text(self.usage.own));
        if !self.usage.servers.is_empty() {
            line("servers", self.servers_text());
        }
        out
    }

    fn cost_text(&self, cpu: Duration) -> String {
        let put = format!("{:.1} us a put", micros_each(cpu, self.puts.succeeded()));
        match self.events() {
            0 => put,
            events => {
                format!("{:.2} us of processor time an event, {put}", micros_each(cpu, events))
            }
        }
    }

    fn servers_text(&self) -> String {
        let usage = &self.usage;
        let growth = self.resident_growth();
        let text = format!(
            "{}, {} resident, {} {} than before",
            self.cost_text(usage.server_cpu()),
            format_size(usage.server_resident_bytes()),
            format_size(u64::try_from(growth.unsigned_abs()).unwrap_or(u64::MAX)),
            if growth < 0 { "less" } else { "more" },
        );
        text + &usage.server_lines(|cpu| self.cost_text(cpu))
    }

    /// Formats the report as one JSON object.
    pub fn json(&self) -> String {
        let plan = &self.plan;
        let watch = &self.plan.watch;
        let servers =
            self.usage.servers_json(Some(self.resident_bytes_before), |cpu| self.cost_json(cpu));
        let seconds = |duration: Duration| format!("{:.6}", duration.as_secs_f64());
        Object::new()
            .text("work", plan.kind.name())
            .list("endpoints", self.endpoints.iter().map(|endpoint| string(endpoint)))
            .always("watchers", watch.watchers)
            .always("idle_watchers", watch.idle_watchers)
            .always("streams", watch.streams)
            .always("watch_connections", watch.connections)
            .always("clients", plan.clients)
            .always("connections", plan.connections)
            .always("value_bytes", plan.value_bytes)
            .always("seconds", seconds(self.received_for))
            .always("events", self.events())
            .always("rate", format!("{:.1}", per_second(self.events(), self.received_for)))
            .object("delivery_us", Some(latency_json(self.deliveries.latency())))
            .always("missed", self.faults.missed)
            .always("duplicated", self.faults.duplicated)
            .always("out_of_order", self.faults.out_of_order)
            .always("put_seconds", seconds(self.put_for))
            .always("puts", self.puts.succeeded())
            .always("put_rate", format!("{:.1}", per_second(self.puts.succeeded(), self.put_for)))
            .object("put_latency_us", Some(latency_json(self.puts.latency())))
            .always("opened_ms", format!("{:.3}", self.opened_in.as_secs_f64() * 1e3))
            .always("bytes_received", self.deliveries.bytes_received())
            .always("error_count", self.error_count())
            .object("errors", Some(errors_json(self.errors())))
            .object("client", Some(self.cost_json(self.usage.own)))
            .object("servers", servers)
            .finish()
    }

    fn cost_json(&self, cpu: Duration) -> Object {
        let each = |count| format!("{:.3}", micros_each(cpu, count));
        Object::new()
            .always("cpu_us_per_event", each(self.events()))
            .always("cpu_us_per_put", each(self.puts.succeeded()))
            .always("cpu_seconds", format!("{:.2}", cpu.as_secs_f64()))
    }
}

fn formatted(duration: Duration) -> String {
    duration::format(rounded(duration, Duration::from_millis(1)))
}

fn per_second(count: u64, duration: Duration) -> f64 {
    count as f64 / duration.as_secs_f64().max(f64::MIN_POSITIVE)
}

fn micros_each(cpu: Duration, count: u64) -> f64 {
    cpu.as_secs_f64() * 1e6 / count.max(1) as f64
}

#[cfg(test)]
#[path = "stats_tests.rs"]
mod tests;
