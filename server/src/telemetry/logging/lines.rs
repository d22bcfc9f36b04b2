//! Log lines in JSON.
//!
//! | setting | fields |
//! |---|---|
//! | none | `timestamp`, `level` in capitals, `message`, the event's own, `target`, within a span `span` and `spans`; then those of etcd: `ts`, `caller`, `msg` |
//! | `--logger=zap` | `level`, `ts`, `caller`, `msg`, the event's own, as etcd writes them |
//!
//! Programs that read either kind of line find the fields that they know. An event's field that has one of these names,
//! as in some libraries, gets the prefix `field_`.

use std::fmt::{self, Debug, Write};

use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::fmt::format::{JsonFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::registry::{LookupSpan, SpanRef};

/// Name of the field that holds an event's message.
const MESSAGE: &str = "message";

/// Names of the fields that the formats write themselves.
const RESERVED: [&str; 9] =
    ["timestamp", "level", MESSAGE, "target", "span", "spans", "ts", "caller", "msg"];

/// Writes kvorum's fields, followed by etcd's.
pub(super) struct BothFields;

impl<S> FormatEvent<S, JsonFields> for BothFields
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, JsonFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        let metadata = event.metadata();
        let target = Value::from(metadata.target());
        let caller = Value::from(caller(metadata));
        let EtcdFields { message, others } = EtcdFields::of(event);
        let message = Value::from(message);
        write!(writer, "{{\"timestamp\":\"{time}\",\"level\":\"{}\"", metadata.level())?;
        write!(writer, ",\"message\":{message}{others},\"target\":{target}")?;
        let scope = context.event_scope().into_iter().flat_map(|scope| scope.from_root());
        let spans: Vec<Value> = scope.map(|span| span_object(&span)).collect();
        if let Some(innermost) = spans.last() {
            write!(writer, ",\"span\":{innermost}")?;
            write!(writer, ",\"spans\":{}", Value::Array(spans))?;
        }
        writeln!(writer, ",\"ts\":\"{time}\",\"caller\":{caller},\"msg\":{message}}}")
    }
}

/// Writes the fields of etcd's lines.
pub(super) struct EtcdLines;

impl<S, N> FormatEvent<S, N> for EtcdLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let level = metadata.level().as_str().to_ascii_lowercase();
        let caller = Value::from(caller(metadata));
        let EtcdFields { message, others } = EtcdFields::of(event);
        write!(writer, "{{\"level\":\"{level}\",\"ts\":\"")?;
        SystemTime.format_time(&mut writer)?;
        let message = Value::from(message);
        writeln!(writer, "\",\"caller\":{caller},\"msg\":{message}{others}}}")
    }
}

/// The name and the fields of a span. Only libraries have spans.
fn span_object<'a, S: LookupSpan<'a>>(span: &SpanRef<'a, S>) -> Value {
    let extensions = span.extensions();
    let fields = extensions.get::<FormattedFields<JsonFields>>();
    let mut object: Map<String, Value> =
        fields.and_then(|fields| serde_json::from_str(fields).ok()).unwrap_or_default();
    object.insert("name".to_owned(), span.name().into());
    Value::Object(object)
}

/// The location in the source, with its folder: `grpc/kv.rs:12`.
fn caller(metadata: &Metadata<'_>) -> String {
    let file = metadata.file().unwrap_or_default();
    let mut parts = file.rsplit('/').filter(|part| *part != "src");
    let name = parts.next().unwrap_or_default();
    let folder = parts.next().map(|folder| format!("{folder}/")).unwrap_or_default();
    format!("{folder}{name}:{}", metadata.line().unwrap_or_default())
}

/// The message of an event, and its other fields as JSON, each after a comma.
#[derive(Default)]
struct EtcdFields {
    message: String,
    others: String,
}

impl EtcdFields {
    fn of(event: &Event<'_>) -> EtcdFields {
        let mut fields = EtcdFields::default();
        event.record(&mut fields);
        fields
    }

    fn add(&mut self, field: &Field, value: Value) {
        match value {
            // A field of the event's own may have this name too. The message comes first.
            Value::String(message) if field.name() == MESSAGE && self.message.is_empty() => {
                self.message = message;
            }
            value => {
                let name = field.name();
                let prefix = if RESERVED.contains(&name) { "field_" } else { "" };
                // Writing to a string cannot fail.
                let _ = write!(self.others, ",\"{prefix}{name}\":{value}");
            }
        }
    }
}

impl Visit for EtcdFields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.add(field, format!("{value:?}").into());
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use parking_lot::Mutex;
    use serde_json::json;
    use tracing::subscriber::with_default;
    use tracing_subscriber::Layer;
    use tracing_subscriber::fmt::{MakeWriter, layer};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl MakeWriter<'_> for Written {
        type Writer = Written;

        fn make_writer(&self) -> Written {
            self.clone()
        }
    }

    fn warning() {
        tracing::warn!(count = 3, name = "a\"b", list = ?["x"], is_on = true, "a {}", "message");
    }

    /// Logs an event in both formats, and returns the lines.
    fn lines(log: fn()) -> [String; 2] {
        [true, false].map(|is_both| {
            let written = Written::default();
            let layer = layer().with_writer(written.clone()).fmt_fields(JsonFields::new());
            let layer = match is_both {
                true => layer.event_format(BothFields).boxed(),
                false => layer.event_format(EtcdLines).boxed(),
            };
            with_default(tracing_subscriber::registry().with(layer), log);
            let bytes = written.0.lock().clone();
            String::from_utf8(bytes).unwrap()
        })
    }

    #[test]
    fn old_lines_keep_their_fields_and_have_etcds_too() {
        let [both, _] = lines(warning);
        let line: Value = serde_json::from_str(&both).unwrap();
        let line = line.as_object().unwrap();
        for (name, value) in [
            ("level", json!("WARN")),
            ("message", json!("a message")),
            ("msg", json!("a message")),
            ("count", json!(3)),
            ("name", json!("a\"b")),
            ("list", json!("[\"x\"]")),
            ("is_on", json!(true)),
            ("target", json!(module_path!())),
        ] {
            assert_eq!(line[name], value, "{both}");
        }
        assert_eq!(line["timestamp"], line["ts"], "{both}");
        assert!(line["ts"].as_str().unwrap().ends_with('Z'), "{both}");
        assert_eq!(line.len(), 11, "{both}");
        assert_eq!(both.matches('\n').count(), 1);
    }

    #[test]
    fn zap_has_exactly_etcds_fields_in_their_order() {
        let [_, line] = lines(warning);
        let (start, rest) = line.split_once("\"ts\":\"").unwrap();
        assert_eq!(start, "{\"level\":\"warn\",");
        let (time, rest) = rest.split_once('"').unwrap();
        assert!(time.len() == "2026-01-31T12:30:00.123456Z".len(), "{time}");
        let (caller, rest) = rest.split_once(",\"msg\"").unwrap();
        assert!(caller.starts_with(",\"caller\":\"logging/lines.rs:"), "{caller}");
        let wanted = ":\"a message\",\"count\":3,\"name\":\"a\\\"b\",\"list\":\"[\\\"x\\\"]\",\"is_on\":true}\n";
        assert_eq!(rest, wanted);
    }

    #[test]
    fn no_field_of_an_event_clashes_with_those_of_every_line() {
        let log = || {
            let _span = tracing::info_span!("step", target = 1).entered();
            tracing::info!(
                timestamp = 1,
                level = 1,
                message = 1,
                target = 1,
                span = 1,
                spans = 1,
                ts = 1,
                caller = 1,
                msg = 1,
                "text"
            );
        };
        let lines = lines(log).map(|line| serde_json::from_str::<Value>(&line).unwrap());
        for line in &lines {
            for name in RESERVED {
                assert!(line[name] != 1 && line[format!("field_{name}")] == 1, "{name}: {line}");
            }
        }
    }

    #[test]
    fn a_line_names_its_spans_from_the_outermost() {
        let [both, _] = lines(|| {
            let _outer = tracing::info_span!("outer", target = 1).entered();
            let _inner = tracing::info_span!("inner").entered();
            tracing::info!("text");
        });
        let line: Value = serde_json::from_str(&both).unwrap();
        assert_eq!(line["span"], json!({"name": "inner"}));
        assert_eq!(line["spans"], json!([{"name": "outer", "target": 1}, {"name": "inner"}]));
    }
}
