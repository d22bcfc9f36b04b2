//! Names within certificates: those that are allowed, and those that belong to the address a member calls from.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;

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

fn is_host_name(host: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let is_label = |label: &str| !label.is_empty() && !label.starts_with('-');
    host.split('.').all(|label| is_label(label) && label.chars().all(is_allowed))
}

/// Checks, as etcd does for its peers, that a certificate belongs to the address that it came from.
///
/// - A certificate without host names and IP addresses belongs to any address.
/// - Host names are looked up, and the address as well if a name begins with `*.`. The caller limits the time.
pub async fn check_address(certificate: &CertificateDer<'_>, from: IpAddr) -> Result<(), String> {
    let Ok(found) = X509::parse(certificate) else {
        return Err("the certificate is damaged".to_owned());
    };
    let AltNames { addresses: ips, hosts: names, .. } = found.extensions.alt_names;
    let from = from.to_canonical();
    if (ips.is_empty() && names.is_empty()) || ips.iter().any(|ip| ip.to_canonical() == from) {
        return Ok(());
    }
    let (patterns, hosts): (Vec<&String>, Vec<&String>) =
        names.iter().partition(|name| name.starts_with("*."));
    for host in hosts {
        let Ok(mut addresses) = tokio::net::lookup_host((host.as_str(), 0)).await else { continue };
        if addresses.any(|address| address.ip().to_canonical() == from) {
            return Ok(());
        }
    }
    if !patterns.is_empty()
        && let Some(host) = name_of(from).await
        && patterns.iter().any(|pattern| host.ends_with(pattern.trim_start_matches('*')))
    {
        return Ok(());
    }
    Err(format!("the certificate is for {ips:?} and {names:?}, not for {from}"))
}

/// The host name of an address. `None`: it has none, or nobody knows it.
async fn name_of(address: IpAddr) -> Option<String> {
    let name = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&address).ok()).await;
    let name = name.ok()??;
    let name = name.trim_end_matches('.');
    // The system answers with the address itself where it knows no name.
    name.parse::<IpAddr>().is_err().then(|| name.to_owned())
}
