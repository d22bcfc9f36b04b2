//! The last warnings and errors of the process, for a bug report.
//!
//! Messages are constants, but fields may hold anything: an error may quote a key, or a URL with a secret. So a line keeps its
//! numbers, and of the other fields only those that are listed here.

use std::collections::VecDeque;
use std::fmt::{self, Write};

use jiff::Timestamp;
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

const LINES_MAX: usize = 500;

/// The fields whose text is known to name only members, limits and durations.
const SAFE_FIELDS: [&str; 7] = ["leader", "limit", "member", "peer", "silent", "took", "worker"];

static LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

struct Recorder;

struct Line(String);

/// The lines, the oldest first.
pub(crate) fn recent_warnings() -> Vec<String> {
    LINES.lock().iter().cloned().collect()
}

/// Records the lines of our own crates. The messages of libraries are no constants.
pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    Recorder.with_filter(Targets::new().with_target("kvorum", Level::WARN))
}

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = Line(format!("{:.3} {}", Timestamp::now(), event.metadata().level()));
        event.record(&mut line);
        let mut lines = LINES.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line.0);
    }
}

impl Line {
    fn add(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = write!(self.0, " {field}={value:?}");
    }
}

impl Visit for Line {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, &value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, &value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let is_message = field.index() == 0 && field.name() == "message";
        if is_message || SAFE_FIELDS.contains(&field.name()) {
            self.add(field, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_line_keeps_its_message_and_its_numbers_but_no_other_text() {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer()), || {
            tracing::warn!(key = "/a", error = %"at /a", message = "/a", revision = 7, peer = %"f0", "damaged");
            tracing::info!("started");
            tracing::error!(target: "openraft", "entry /a");
        });
        let lines = recent_warnings();
        assert!(
            matches!(&lines[..], [line] if line.ends_with("Z WARN message=damaged revision=7 peer=f0")),
            "{lines:?}"
        );
    }
}
