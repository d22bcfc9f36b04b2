//! Report of a benchmark run.

use std::fmt::Write;
use std::io::{IsTerminal, Write as _};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use kvorum_types::format_size;

use super::plan::{Kind, Plan};
use super::process::Usage;
use super::recorder::{Latency, Recorder};
use super::throttle::Throttle;
use crate::failure::{BAD_FEATURE, Failure, Result};
use crate::go::duration;
use crate::go::json::{Object, string};
use crate::output::{Printer, terminal};

/// Output format of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Readable text.
    Text,
    /// For programs.
    Json,
}

impl Format {
    /// Returns the format chosen by --write-out.
    pub fn of(printer: &Printer) -> Result<Format> {
        if printer.is_json() {
            return Ok(Format::Json);
        }
        if printer.is_simple() {
            return Ok(Format::Text);
        }
        Err(Failure::new(BAD_FEATURE, "bench writes simple or json only"))
    }

    /// Prints the form of a report that this format asks for.
    pub fn print(self, text: &str, json: &str) -> std::io::Result<()> {
        match self {
            Format::Text => write!(terminal::standard(), "{text}"),
            Format::Json => writeln!(terminal::standard(), "{json}"),
        }
    }
}

/// A run and its results.
pub struct Report {
    pub plan: Plan,
    pub endpoints: Vec<String>,
    /// Time from the start of the first operation to the end of the last.
    pub elapsed: Duration,
    pub recorder: Recorder,
    pub usage: Usage,
}

impl Report {
    /// Number of operations that were answered.
    pub fn succeeded(&self) -> u64 {
        self.recorder.succeeded()
    }

    fn rate(&self) -> f64 {
        self.succeeded() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// Processor time per operation, in microseconds.
    fn micros_each(&self, cpu: Duration) -> f64 {
        cpu.as_secs_f64() * 1e6 / (self.succeeded().max(1)) as f64
    }

    /// Formats the report as readable lines.
    pub fn text(&self) -> String {
        let plan = &self.plan;
        let mut out = String::new();
        let mut line = |name: &str, text: String| {
            writeln!(out, "{name:<9}{text}").expect("a String takes it");
        };
        line(
            &format!("{} ", plan.kind.name()),
            format!(
                "{} operations in {}, {} clients, {} connections, {}",
                self.succeeded(),
                duration::format(rounded(self.elapsed, Duration::from_millis(1))),
                plan.clients,
                plan.connections,
                self.things_text(),
            ),
        );
        line("rate", format!("{:.1}/s", self.rate()));
        line("latency", latency_text(self.recorder.latency()));
        if self.recorder.latency_by_method().count() > 1 {
            for (name, latency) in self.recorder.latency_by_method() {
                line(&format!(" {name}"), latency_text(latency));
            }
        }
        line(
            "pause",
            format!("{} at most without an answer", millis(self.recorder.longest_pause())),
        );
        line("received", format_size(self.recorder.bytes_received()));
        line("errors", self.recorder.failed().to_string());
        for (error, count) in self.recorder.errors() {
            line("", format!("{count} x {error}"));
        }
        line(
            "client",
            format!("{:.1} us of processor time each", self.micros_each(self.usage.own)),
        );
        if !self.usage.servers.is_empty() {
            line("servers", self.servers_text());
        }
        out
    }

    /// Describes the keys or leases of the run.
    fn things_text(&self) -> String {
        let Plan { kind, keys, value_bytes, leases, .. } = &self.plan;
        match kind {
            Kind::Grant => format!("leases of {} s", leases.ttl),
            Kind::KeepAlive => format!(
                "{} leases of {} s with {} keys each",
                leases.count, leases.ttl, leases.keys_each
            ),
            _ => format!(
                "{} keys of {} B, values of {value_bytes} B",
                keys.count(),
                keys.key_bytes()
            ),
        }
    }

    fn servers_text(&self) -> String {
        let usage = &self.usage;
        let text = format!(
            "{:.1} us of processor time each, {} resident",
            self.micros_each(usage.server_cpu()),
            format_size(usage.server_resident_bytes()),
        );
        text + &usage.server_lines(|cpu| format!("{:.1} us", self.micros_each(cpu)))
    }

    /// Formats the report as one JSON object.
    pub fn json(&self) -> String {
        let plan = &self.plan;
        let recorder = &self.recorder;

        Object::new()
            .text("work", plan.kind.name())
            .list("endpoints", self.endpoints.iter().map(|endpoint| string(endpoint)))
            .always("clients", plan.clients)
            .always("connections", plan.connections)
            .always("key_bytes", plan.keys.key_bytes())
            .always("value_bytes", plan.value_bytes)
            .always("key_count", plan.keys.count())
            .object("leases", self.leases_json())
            .always("seconds", format!("{:.6}", self.elapsed.as_secs_f64()))
            .always("operations", self.succeeded())
            .always("rate", format!("{:.1}", self.rate()))
            .object("latency_us", Some(latency_json(recorder.latency())))
            .object("latency_us_by_operation", Some(latencies_json(recorder)))
            .always(
                "longest_pause_ms",
                format!("{:.3}", recorder.longest_pause().as_secs_f64() * 1e3),
            )
            .always("bytes_received", recorder.bytes_received())
            .always("error_count", recorder.failed())
            .object("errors", Some(errors_json(recorder.errors())))
            .object("client", Some(cpu_json(self.micros_each(self.usage.own), self.usage.own)))
            .object(
                "servers",
                self.usage.servers_json(None, |cpu| cpu_json(self.micros_each(cpu), cpu)),
            )
            .finish()
    }

    fn leases_json(&self) -> Option<Object> {
        let Plan { kind, leases, .. } = &self.plan;
        let ttl = || Object::new().always("ttl", leases.ttl);
        match kind {
            Kind::Grant => Some(ttl()),
            Kind::KeepAlive => {
                Some(ttl().always("count", leases.count).always("keys_each", leases.keys_each))
            }
            _ => None,
        }
    }
}

pub(super) fn cpu_json(micros_each: f64, cpu: Duration) -> Object {
    Object::new()
        .always("cpu_us_per_operation", format!("{micros_each:.2}"))
        .always("cpu_seconds", format!("{:.2}", cpu.as_secs_f64()))
}

pub(super) fn errors_json<'a>(errors: impl IntoIterator<Item = (&'a String, &'a u64)>) -> Object {
    errors.into_iter().fold(Object::new(), |object, (error, count)| object.number(error, *count))
}

pub(super) fn latencies_json(recorder: &Recorder) -> Object {
    let methods = recorder.latency_by_method();
    methods
        .fold(Object::new(), |all, (name, latency)| all.object(name, Some(latency_json(latency))))
}

pub(super) fn latency_text(latency: Latency) -> String {
    let Latency { p50, p90, p99, p99_9, max, .. } = latency;
    format!(
        "p50 {}  p90 {}  p99 {}  p99.9 {}  max {}",
        millis(p50),
        millis(p90),
        millis(p99),
        millis(p99_9),
        millis(max)
    )
}

pub(super) fn latency_json(latency: Latency) -> Object {
    let micros = |duration: Duration| format!("{:.1}", duration.as_secs_f64() * 1e6);
    Object::new()
        .always("mean", micros(latency.mean))
        .always("p50", micros(latency.p50))
        .always("p90", micros(latency.p90))
        .always("p99", micros(latency.p99))
        .always("p99.9", micros(latency.p99_9))
        .always("max", micros(latency.max))
}

pub(super) fn millis(duration: Duration) -> String {
    format!("{:.3} ms", duration.as_secs_f64() * 1e3)
}

pub(super) fn rounded(duration: Duration, unit: Duration) -> Duration {
    let units = duration.as_nanos() / unit.as_nanos();
    Duration::from_nanos(u64::try_from(units * unit.as_nanos()).unwrap_or(u64::MAX))
}

/// Creates a progress bar. It is hidden if standard error is not a terminal or the output is JSON.
pub fn progress(name: &'static str, throttle: &Throttle, format: Format) -> ProgressBar {
    if format == Format::Json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{prefix:>8} [{bar:40}] {percent:>3}%  {msg}")
        .expect("the template is sound")
        .progress_chars("=> ");
    ProgressBar::new(throttle.progress(0).1).with_style(style).with_prefix(name)
}

/// Updates the progress bar.
pub fn update(bar: &ProgressBar, recorder: &Recorder, throttle: &Throttle) {
    if bar.is_hidden() {
        return;
    }
    let succeeded = recorder.succeeded();
    let failed = recorder.failed();
    bar.set_position(throttle.progress(succeeded + failed).0);
    let rate = succeeded as f64 / bar.elapsed().as_secs_f64().max(0.001);
    let p99 = millis(recorder.latency().p99);
    bar.set_message(format!("{rate:.0}/s  p99 {p99}  errors {failed}"));
}

#[cfg(test)]
#[path = "report_tests.rs"]
mod tests;
