//! Matching the names within a certificate against a host, and against the allowed names.

use std::net::IpAddr;

use crate::settings::Allowed;
use crate::x509::{AltNames, X509};

impl Allowed {
    /// True if the certificate has one of the allowed names.
    pub(crate) fn allows(&self, certificate: &X509) -> bool {
        match self {
            Allowed::Any => true,
            Allowed::CommonNames(names) => {
                certificate.common_name.as_ref().is_some_and(|name| names.contains(name))
            }
            Allowed::Hostnames(names) => {
                names.iter().any(|name| has_name(&certificate.extensions.alt_names, name))
            }
        }
    }
}

/// True if the alternative names cover a host name or an IP address. A wildcard stands for the whole first label.
pub(crate) fn has_name(names: &AltNames, wanted: &str) -> bool {
    let in_brackets = wanted.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if let Ok(wanted) = in_brackets.unwrap_or(wanted).parse::<IpAddr>() {
        return names.addresses.iter().any(|own| own.to_canonical() == wanted.to_canonical());
    }
    let host = wanted.strip_suffix('.').unwrap_or(wanted);
    let is_regular = is_host_name(host);
    let parent = host.split_once('.').map(|(_, parent)| parent);
    let matches = |name: &String| {
        let is_covered = match name.strip_prefix("*.") {
            Some(domain) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(domain)),
            None => name.eq_ignore_ascii_case(host),
        };
        (is_regular && is_covered) || name.eq_ignore_ascii_case(wanted)
    };
    !host.is_empty() && names.hosts.iter().any(matches)
}

pub(crate) fn is_host_name(host: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let is_label = |label: &str| !label.is_empty() && !label.starts_with('-');
    host.split('.').all(|label| is_label(label) && label.chars().all(is_allowed))
}
