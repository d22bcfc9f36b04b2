//! Settings of traces for OpenTelemetry.

use std::ffi::OsString;

use http::uri::Authority;
use percent_encoding::percent_decode_str;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue};

use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::Settings;
use crate::config::flags::table::{Kind, both_names};

/// Maximum number of samples in a million.
const MILLION: u64 = 1_000_000;

const ATTRIBUTES_VARIABLE: &str = "OTEL_RESOURCE_ATTRIBUTES";

/// The variables with headers. The first one that is set counts.
const HEADERS_VARIABLES: [&str; 2] =
    ["OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];

/// Settings of traces for OpenTelemetry. The defaults are etcd's.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct TraceOptions {
    /// Host and port of the collector, which takes OTLP over gRPC without TLS.
    pub address: String,
    /// The name of the service, the same for all members.
    pub service_name: String,
    /// The name of this member; empty for none.
    pub instance_id: String,
    /// The number of requests in a million that are traced, of those without a trace of their client.
    pub samples_per_million: u64,
    /// Further attributes of this member, as names and values. `service_name` and `instance_id` win over them.
    pub resource_attributes: Vec<(String, String)>,
    /// Headers of each request to the collector, as names and values. Invalid ones are left out.
    pub headers: Vec<(String, String)>,
}

impl Default for TraceOptions {
    fn default() -> TraceOptions {
        TraceOptions {
            address: "localhost:4317".to_owned(),
            service_name: "etcd".to_owned(),
            instance_id: String::new(),
            samples_per_million: 0,
            resource_attributes: Vec::new(),
            headers: Vec::new(),
        }
    }
}

/// `None`: nothing is traced.
pub(crate) fn read(settings: &Settings) -> Result<Option<TraceOptions>, ConfigError> {
    let unset = TraceOptions::default();
    let address =
        settings.read_either(Kind::Text, both_names("distributed-tracing-address"), address)?;
    let service_name = settings
        .text_of(Kind::Text, both_names("distributed-tracing-service-name"))?
        .map(str::to_owned);
    let instance_id = settings
        .text_of(Kind::Text, both_names("distributed-tracing-instance-id"))?
        .map(str::to_owned);
    let rate = settings.read_either(
        Kind::Number,
        both_names("distributed-tracing-sampling-rate"),
        rate,
    )?;
    let options = TraceOptions {
        address: address.unwrap_or(unset.address),
        service_name: service_name.unwrap_or(unset.service_name),
        instance_id: instance_id.unwrap_or(unset.instance_id),
        samples_per_million: rate.unwrap_or(unset.samples_per_million),
        ..unset
    };
    Ok(settings.switch_of("enable-distributed-tracing")?.then_some(options))
}

/// Reads attributes and headers from the variables of OpenTelemetry: `name=value,name=value`, with percent-encoded values.
pub(crate) fn add_variables(
    options: &mut TraceOptions,
    environment: &[(OsString, OsString)],
    warnings: &mut Vec<String>,
) {
    let mut pairs_of = |variable: &str, is_valid: fn(&(String, String)) -> bool| {
        let (_, text) =
            environment.iter().find(|(name, text)| name == variable && !text.is_empty())?;
        let text = text.to_string_lossy();
        let mut pairs = Vec::new();
        for (number, item) in (1..).zip(text.split(',')).filter(|(_, item)| !item.trim().is_empty())
        {
            match pair(item).filter(is_valid) {
                Some(pair) => pairs.push(pair),
                // The item is not printed: it may hold a secret.
                None => warnings.push(format!(
                    "item {number} of {variable} is ignored: it is no valid name=value"
                )),
            }
        }
        Some(pairs)
    };
    options.resource_attributes = pairs_of(ATTRIBUTES_VARIABLE, |_| true).unwrap_or_default();
    let headers = HEADERS_VARIABLES.into_iter().find_map(|name| pairs_of(name, is_header));
    options.headers = headers.unwrap_or_default();
}

fn pair(item: &str) -> Option<(String, String)> {
    let (name, value) = item.split_once('=')?;
    let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
    Some((name.trim().to_owned(), value.into_owned())).filter(|(name, _)| !name.is_empty())
}

fn is_header((name, value): &(String, String)) -> bool {
    name.parse::<AsciiMetadataKey>().is_ok() && value.parse::<AsciiMetadataValue>().is_ok()
}

fn address(text: &str) -> Result<String, BadValue> {
    let is_valid = text
        .parse::<Authority>()
        .is_ok_and(|authority| authority.port_u16().is_some() && !text.contains('@'));
    if is_valid { Ok(text.to_owned()) } else { Err(BadValue::Choice("host:port")) }
}

fn rate(text: &str) -> Result<u64, BadValue> {
    let rate = text.parse().ok().filter(|rate| *rate <= MILLION);
    rate.ok_or(BadValue::Choice("a number from 0 to 1000000"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Command, read as read_all};

    fn parsed(flags: &str) -> Result<Option<TraceOptions>, String> {
        let arguments = flags.split_whitespace().map(OsString::from);
        let request = read_all(arguments, std::iter::empty());
        match request.map_err(|error| error.to_string())?.command {
            Command::Serve(options) => Ok(options.0.telemetry.traces),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn attributes_and_headers_come_from_the_variables_of_opentelemetry() {
        let variables = [
            (ATTRIBUTES_VARIABLE, " zone = a%2Cb ,nonsense,"),
            (HEADERS_VARIABLES[1], "Authorization=Bearer%20x=,bad name=secret"),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        let request = read_all(["--enable-distributed-tracing".into()], variables).unwrap();
        let Command::Serve(options) = request.command else { panic!("a member") };
        let traces = options.0.telemetry.traces.unwrap();
        assert_eq!(traces.resource_attributes, [("zone".to_owned(), "a,b".to_owned())]);
        assert_eq!(traces.headers, [("Authorization".to_owned(), "Bearer x=".to_owned())]);
        let expected = [ATTRIBUTES_VARIABLE, HEADERS_VARIABLES[1]]
            .map(|name| format!("item 2 of {name} is ignored: it is no valid name=value"));
        assert_eq!(request.warnings, expected);
    }

    #[test]
    fn the_flags_are_etcds() {
        assert_eq!(parsed("--distributed-tracing-address=a:1"), Ok(None), "not switched on");
        let on = "--enable-distributed-tracing";
        assert_eq!(parsed(on), Ok(Some(TraceOptions::default())));
        let all = "--experimental-enable-distributed-tracing --distributed-tracing-address=otel:4317 \
                   --distributed-tracing-service-name=db --distributed-tracing-instance-id=m1 \
                   --experimental-distributed-tracing-sampling-rate=10000";
        let expected = TraceOptions {
            address: "otel:4317".to_owned(),
            service_name: "db".to_owned(),
            instance_id: "m1".to_owned(),
            samples_per_million: 10_000,
            ..TraceOptions::default()
        };
        assert_eq!(parsed(all), Ok(Some(expected)));
        for (flag, allowed) in [
            ("--distributed-tracing-address=http://otel:4317", "host:port"),
            ("--distributed-tracing-address=otel", "host:port"),
            ("--distributed-tracing-sampling-rate=1000001", "from 0 to 1000000"),
        ] {
            let refused = parsed(&format!("{on} {flag}")).unwrap_err();
            assert!(refused.contains(allowed), "{refused}");
        }
    }
}
