//! One frame as a line of JSON. Unknown numbers are left out, and prefixes are in base64.

use super::changes::Changes;
use super::frame::{ROWS_MAX, backups};
use super::sample::{Answers, Sample};
use super::stats::{Busy, Stats, addresses, clients, methods};
use crate::go::json::{Object, array, string};

/// Renders a frame, with rates since `before`.
pub fn render(before: &Sample, now: &Sample, changes: &Changes) -> String {
    let frame = Object::new()
        .list("members", now.answers.iter().map(|answers| member(before, now, answers)))
        .text("backups", &backups(now).unwrap_or_default())
        .always("prefixes", prefixes(changes))
        .text("watch_error", &changes.error.as_ref().map(ToString::to_string).unwrap_or_default())
        .always("calls", busy(&methods(before, now)))
        .always("clients", busy(&addresses(before, now)))
        .always("client_api_versions", busy(&clients(before, now)));
    frame.finish() + "\n"
}

fn member(before: &Sample, now: &Sample, answers: &Answers) -> String {
    let name = answers.member_id().and_then(|id| now.names.get(&id));
    let status = answers.status.as_ref().ok();
    let stats = Stats::of(before.of(&answers.endpoint), answers);
    let [median, p99] = stats.latency;
    Object::new()
        .text("endpoint", &answers.endpoint)
        .optional("member_id", answers.member_id())
        .text("name", name.map_or("", String::as_str))
        .text("role", answers.role())
        .text("version", status.map_or("", |status| &status.version))
        .text("kvorum_version", answers.kvorum_version.as_deref().unwrap_or_default())
        .optional("raft_term", status.map(|status| status.raft_term))
        .optional("revision", status.and_then(|status| Some(status.header?.revision)))
        .optional("entries_behind", status.map(|status| now.entries_behind(status)))
        .optional("db_bytes", status.map(|status| status.db_size))
        .optional("in_use_bytes", status.map(|status| status.db_size_in_use))
        .optional("calls_per_second", finite(stats.calls))
        .optional("puts_per_second", finite(stats.puts))
        .optional("reads_per_second", finite(stats.reads))
        .optional("median_seconds", finite(median))
        .optional("p99_seconds", finite(p99))
        .optional("sync_p99_seconds", finite(stats.sync))
        .optional("cpu_cores", finite(stats.processors))
        .optional("resident_bytes", finite(stats.resident_bytes))
        .optional("watcher_count", finite(stats.watchers))
        .list("errors", answers.errors().iter().map(|error| string(error)))
        .finish()
}

fn prefixes(changes: &Changes) -> String {
    let rate = |count: u64| finite(Some(count as f64 / changes.time.as_secs_f64()));
    array(changes.busiest(ROWS_MAX).into_iter().map(|(prefix, count)| {
        Object::new()
            .bytes("prefix", prefix)
            .optional("puts_per_second", rate(count.puts))
            .optional("deletes_per_second", rate(count.deletes))
            .optional("bytes_per_second", rate(count.bytes))
            .finish()
    }))
}

fn busy(list: &[Busy]) -> String {
    array(list.iter().take(ROWS_MAX).map(|one| {
        Object::new()
            .text("name", &one.name)
            .optional("calls_per_second", finite(Some(one.per_second)))
            .optional("failed_per_second", finite(one.failed_per_second))
            .finish()
    }))
}

/// Drops infinity and NaN, which metrics can have and JSON cannot.
fn finite(number: Option<f64>) -> Option<f64> {
    number.filter(|number| number.is_finite())
}
