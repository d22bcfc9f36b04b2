//! Settings that etcd 3.7 accepts and that have no effect there. They give a warning here, and never a refusal.
//!
//! | setting | has no effect |
//! |---|---|
//! | a variable or a key of an older etcd | if it asks for something missing, is invalid, or contradicts the present name |
//! | settings of the bootstrap | on a member that has data |
//! | an invalid setting of traces, TLS or compaction | while that feature is off |
//! | an unknown option within the rotation of the log | always |
//!
//! On the command line etcd 3.7 refuses the flags of older versions, so the first row does not hold there.

use std::time::Duration;

use serde_json::{Map, Value};

use super::etcd_only::{BOOTSTRAPPED, has_data};
use super::flags::settings::{Diagnostics, Settings, parse_switch};
use super::flags::table::{FLAGS, Flag, Kind, both_names};
use super::flags::units::parse_time;
use super::model::initial_cluster::InitialCluster;
use super::model::{logs, security, traces};

/// Flags for which etcd takes an empty value as the default.
const EMPTY_IS_DEFAULT: [&str; 3] = ["auto-compaction-retention", "log-format", "log-level"];

/// Flags for which etcd takes a negative value as zero.
const NEGATIVE_IS_ZERO: [&str; 5] = [
    "compaction-batch-limit",
    "grpc-keepalive-interval",
    "grpc-keepalive-min-time",
    "grpc-keepalive-timeout",
    "watch-progress-notify-interval",
];

/// Flags of which one is set if a port or a connection to a peer may use TLS.
const TLS_FLAGS: [&str; 6] = [
    "auto-tls",
    "cert-file",
    "peer-auto-tls",
    "peer-cert-file",
    "peer-client-cert-file",
    "peer-trusted-ca-file",
];

/// Removes or corrects the values of kvorum's flags that would be refused although they have no effect in etcd.
pub(super) fn set_aside(settings: &mut Settings, diagnostics: &mut Diagnostics) {
    for flag in EMPTY_IS_DEFAULT {
        if settings.text(flag).is_none() {
            settings.remove(flag);
        }
    }
    for flag in NEGATIVE_IS_ZERO {
        let amount = settings.text(flag).and_then(|text| text.strip_prefix('-'));
        if amount.is_some_and(|amount| amount.parse::<u64>().is_ok() || parse_time(amount).is_ok())
        {
            settings.replace(flag, "0".to_owned());
        }
    }
    let former = FLAGS.iter().filter_map(|flag| Some((flag.name, unused_former(flag, settings)?)));
    let unused: Vec<_> = former.collect();
    remove(unused, settings, diagnostics);
    remove(invalid_and_unused(settings), settings, diagnostics);
    remove_unknown_options(settings, diagnostics);
}

fn remove(unused: Vec<(&str, &str)>, settings: &mut Settings, diagnostics: &mut Diagnostics) {
    for (flag, reason) in unused {
        if let Some(source) = settings.remove(flag) {
            diagnostics.ignore(&source, reason);
        }
    }
}

/// The reason to ignore a variable or a key that has the name of an older etcd.
fn unused_former(flag: &Flag, settings: &Settings) -> Option<&'static str> {
    let present = match flag.name {
        "log-output" => "log-outputs",
        "debug" => "debug",
        name => name.strip_prefix("experimental-")?,
    };
    let value = settings.text(flag.name).filter(|_| !settings.is_on_command_line(flag.name))?;
    let is_valid = match flag.kind {
        Kind::Number | Kind::Size | Kind::TimeIn(_) => settings.number(flag.name).is_ok(),
        Kind::Time => parse_time(value).is_ok(),
        Kind::Switch => parse_switch(value).is_ok(),
        Kind::Text | Kind::Urls => true,
    };
    if !is_valid {
        return Some("its value is invalid, and etcd 3.7 does not read it");
    }
    let is_contradicted = settings.text_of(flag.kind, [present, flag.name]).is_err();
    is_contradicted.then_some("the setting has another value under its present name")
}

/// The flags with an invalid value that nothing would read, each with the reason.
fn invalid_and_unused(settings: &Settings) -> Vec<(&'static str, &'static str)> {
    let is_on = |flag| settings.text(flag).is_some_and(|text| parse_switch(text) != Ok(false));
    let mut unused = Vec::new();

    // A member that has data takes its cluster from that data.
    let members = settings.text("initial-cluster").map(str::parse::<InitialCluster>);
    if matches!(members, Some(Err(_))) && has_data(settings) {
        unused.push(("initial-cluster", BOOTSTRAPPED));
    }

    // The exporter's settings are read only if tracing is on.
    let is_tracing_off = settings.switch_of("enable-distributed-tracing") == Ok(false);
    if is_tracing_off && traces::read(settings).is_err() {
        let flags = both_names("distributed-tracing-address")
            .into_iter()
            .chain(both_names("distributed-tracing-sampling-rate"));
        unused.extend(flags.map(|flag| (flag, "tracing is off")));
    }

    // Each TLS setting is read only if something uses the TLS feature that it configures.
    let makes_certificates = is_on("auto-tls") || is_on("peer-auto-tls");
    if !makes_certificates && security::validity(settings).is_err() {
        unused.push(("self-signed-cert-validity", "no certificate is made automatically"));
    }
    let uses_tls = TLS_FLAGS.into_iter().any(is_on);
    if !uses_tls && security::has_unusable_suites(settings) {
        unused.push(("cipher-suites", "nothing uses TLS"));
    }
    let pair = ["cert-file", "key-file"];
    let is_half_a_pair = settings.text(pair[0]).is_some() != settings.text(pair[1]).is_some();
    if is_half_a_pair && !settings.has_client_tls() {
        unused.extend(pair.map(|flag| (flag, "no URL for clients uses TLS")));
    }

    // In the mode `revision`, etcd reads the nanoseconds of a duration as a number of revisions, which no store reaches.
    let retention = settings.text("auto-compaction-retention").map(parse_time);
    let is_duration = matches!(retention, Some(Ok(time)) if time >= Duration::from_secs(1));
    if settings.text("auto-compaction-mode") == Some("revision") && is_duration {
        let reason = "the mode 'revision' needs a number, so history is not compacted";
        unused.push(("auto-compaction-retention", reason));
    }
    unused
}

/// Removes unknown options from the rotation of the log.
fn remove_unknown_options(settings: &mut Settings, diagnostics: &mut Diagnostics) {
    let rotation = settings.text(logs::ROTATION).map(serde_json::from_str::<Map<String, Value>>);
    if let Some(Ok(mut options)) = rotation {
        options.retain(|name, _| {
            let is_known = logs::ROTATION_OPTIONS.contains(&name.to_ascii_lowercase().as_str());
            if !is_known {
                let source = format!("the option {name:?} of --{}", logs::ROTATION);
                diagnostics.ignore(&source, "there is no such option");
            }
            is_known
        });
        settings.replace(logs::ROTATION, Value::Object(options).to_string());
    }
}
