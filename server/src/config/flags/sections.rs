//! The sections of a configuration file, and the key that sets each flag there.

pub(crate) const CLIENT_SECTION: &str = "client-transport-security";
pub(crate) const PEER_SECTION: &str = "peer-transport-security";
pub(crate) const DISCOVERY_SECTION: &str = "discovery-config";

/// The section in which a flag of TLS or of v3 discovery is set.
pub(crate) fn section_of(flag: &str) -> Option<&'static str> {
    match flag {
        "discovery-endpoints" | "discovery-token" => Some(DISCOVERY_SECTION),
        "cert-file" | "key-file" | "trusted-ca-file" | "auto-tls" => Some(CLIENT_SECTION),
        "peer-auto-tls" | "peer-trusted-ca-file" | "peer-skip-client-san-verification" => {
            Some(PEER_SECTION)
        }
        _ if flag.starts_with("client-c") || flag.starts_with("client-key") => Some(CLIENT_SECTION),
        _ if flag.starts_with("peer-c") || flag.starts_with("peer-key") => Some(PEER_SECTION),
        _ => None,
    }
}

/// The key that sets a flag, in the section of [`section_of`].
pub(crate) fn key_of(flag: &str) -> &str {
    match section_of(flag) {
        Some(_) if flag.contains("-cert-allowed-") => {
            flag.split_once("-cert-").map_or(flag, |(_, key)| key)
        }
        Some(PEER_SECTION) => flag.trim_start_matches("peer-"),
        _ => flag,
    }
}

/// The key of a flag and its position, for a message.
pub(crate) fn describe_key(flag: &str) -> String {
    match section_of(flag) {
        Some(section) => format!("`{}` in the section `{section}`", key_of(flag)),
        None => format!("`{flag}` at the top level"),
    }
}
