//! Flags of etcd that kvorum accepts although it lacks them, because nothing needs doing for them.

use super::units::is_off;

/// Syntax of a flag that only etcd has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Arity {
    /// A value follows.
    Value,
    /// No value follows.
    Switch,
}

/// A flag without effect.
#[derive(Debug)]
pub(crate) struct IgnoredFlag {
    pub name: &'static str,
    pub arity: Arity,
    /// The values for which nothing needs doing. Empty: all.
    accepted: &'static [&'static str],
    /// The reason, for the log.
    pub reason: &'static str,
}

use Arity::{Switch, Value};

const BBOLT: &str = "it tunes bbolt, which kvorum does not use";
const DEFRAGMENTATION: &str = "free space is released while the member serves";
const DISCOVERY: &str = "it belongs to --discovery-endpoints, which is not used";
const LEASES: &str = "the remaining time of leases is always kept";
const NO_V2: &str = "there is no v2 API";
const OBSOLETE: &str = "etcd ignores it too";

const fn ignored(name: &'static str, arity: Arity, reason: &'static str) -> IgnoredFlag {
    IgnoredFlag { name, arity, accepted: &[], reason }
}

const fn ignored_if(
    accepted: &'static [&'static str],
    name: &'static str,
    arity: Arity,
    reason: &'static str,
) -> IgnoredFlag {
    IgnoredFlag { name, arity, accepted, reason }
}

#[rustfmt::skip]
pub(crate) static IGNORED: &[IgnoredFlag] = &[
    ignored("backend-batch-interval", Value, BBOLT),
    ignored("backend-batch-limit", Value, BBOLT),
    ignored("backend-bbolt-freelist-type", Value, BBOLT),
    ignored("experimental-backend-bbolt-freelist-type", Value, BBOLT),
    ignored("experimental-txn-mode-write-with-shared-buffer", Switch, BBOLT),
    ignored("bootstrap-defrag-threshold-megabytes", Value, DEFRAGMENTATION),
    ignored("experimental-bootstrap-defrag-threshold-megabytes", Value, DEFRAGMENTATION),
    ignored("experimental-stop-grpc-service-on-defrag", Switch, "defragmentation interrupts no client"),
    ignored("downgrade-check-time", Value, "a downgrade changes no data"),
    ignored("experimental-downgrade-check-time", Value, "a downgrade changes no data"),
    ignored("experimental-enable-lease-checkpoint", Switch, LEASES),
    ignored("experimental-enable-lease-checkpoint-persist", Switch, LEASES),
    ignored("initial-election-tick-advance", Switch, "a member without a leader never waits longer than its election timeout"),
    ignored("log-package-levels", Value, "--log-level holds for the whole log"),
    ignored("max-snapshots", Value, "checkpoints are deleted once they are no longer needed"),
    ignored("max-wals", Value, "the log is deleted up to where no member needs it"),
    ignored_if(&["basic", "extensive"], "metrics", Value, "all metrics are always served"),
    ignored("next-cluster-version-compatible", Switch, "the cluster version needs no help"),
    ignored("raft-read-timeout", Value, "connections between members have timeouts of their own"),
    ignored("raft-write-timeout", Value, "connections between members have timeouts of their own"),
    ignored("snapshot-count", Value, "checkpoints are written by the size of the log"),
    ignored("socket-reuse-address", Switch, "it is always on"),

    ignored("v2-deprecation", Value, NO_V2),
    ignored_if(&["false"], "enable-v2", Switch, NO_V2),
    ignored_if(&[""], "experimental-enable-v2v3", Value, NO_V2),
    ignored_if(&["off"], "proxy", Value, NO_V2),
    ignored("proxy-dial-timeout", Value, NO_V2),
    ignored("proxy-failure-wait", Value, NO_V2),
    ignored("proxy-read-timeout", Value, NO_V2),
    ignored("proxy-refresh-interval", Value, NO_V2),
    ignored("proxy-write-timeout", Value, NO_V2),

    ignored("discovery-cacert", Value, DISCOVERY),
    ignored("discovery-cert", Value, DISCOVERY),
    ignored("discovery-dial-timeout", Value, DISCOVERY),
    ignored("discovery-fallback", Value, "a start that fails ends the process"),
    ignored("discovery-insecure-skip-tls-verify", Switch, DISCOVERY),
    ignored("discovery-insecure-transport", Switch, DISCOVERY),
    ignored("discovery-keepalive-time", Value, DISCOVERY),
    ignored("discovery-keepalive-timeout", Value, DISCOVERY),
    ignored("discovery-key", Value, DISCOVERY),
    ignored("discovery-password", Value, DISCOVERY),
    ignored("discovery-proxy", Value, "it belongs to --discovery, which is not used"),
    ignored("discovery-request-timeout", Value, DISCOVERY),
    ignored("discovery-user", Value, DISCOVERY),

    ignored("cluster-active-size", Switch, OBSOLETE),
    ignored("cluster-remove-delay", Switch, OBSOLETE),
    ignored("cluster-sync-interval", Switch, OBSOLETE),
    ignored("config", Switch, OBSOLETE),
    ignored("force", Switch, OBSOLETE),
    ignored("max-result-buffer", Switch, OBSOLETE),
    ignored("max-retry-attempts", Switch, OBSOLETE),
    ignored("peer-election-timeout", Switch, OBSOLETE),
    ignored("peer-heartbeat-interval", Switch, OBSOLETE),
    ignored("retry-interval", Switch, OBSOLETE),
    ignored("snapshot", Switch, OBSOLETE),
    ignored("test.coverprofile", Switch, OBSOLETE),
    ignored("test.outputdir", Switch, OBSOLETE),
    ignored("v", Switch, OBSOLETE),
    ignored("vv", Switch, OBSOLETE),
];

/// Finds a flag by name.
pub(crate) fn find(name: &str) -> Option<&'static IgnoredFlag> {
    IGNORED.iter().find(|flag| flag.name == name)
}

/// The line for the log if `value` asks for nothing that kvorum lacks, otherwise `None`. `source` is the flag or the
/// variable as it was written.
///
/// Every flag that only etcd has may be unset, and every such switch turned off.
pub(crate) fn log_line(name: &str, source: &str, value: &str) -> Option<String> {
    let reason = match find(name) {
        Some(flag) if flag.accepted.is_empty() || flag.accepted.contains(&value) => flag.reason,
        _ if is_off(value) => "it turns off what kvorum does not have",
        _ => return None,
    };
    let value = if matches!(name, "discovery-password" | "discovery-user") { "..." } else { value };
    Some(format!("{source}={value} needs nothing: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_is_accepted_if_its_value_asks_for_nothing() {
        let accepts = |name, value| log_line(name, "--flag", value).is_some();
        for (name, value) in [
            ("snapshot-count", "10000"),
            ("metrics", "extensive"),
            ("proxy", "off"),
            ("enable-v2", "false"),
            ("discovery-token", ""),
            ("cors", ""),
        ] {
            assert!(accepts(name, value), "{name}={value}");
        }
        for (name, value) in
            [("metrics", "none"), ("proxy", "on"), ("enable-v2", "true"), ("discovery", "true")]
        {
            assert!(!accepts(name, value), "{name}={value}");
        }
        assert_eq!(
            log_line("max-wals", "ETCD_MAX_WALS", "5").unwrap(),
            "ETCD_MAX_WALS=5 needs nothing: the log is deleted up to where no member needs it"
        );
    }
}
