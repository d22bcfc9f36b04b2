//! Alternative names and name constraints, and the syntax of domains, mailboxes and URIs within them.

use std::net::{IpAddr, Ipv6Addr};

use crate::der::{Der, constructed, primitive};

const EMAIL: u8 = primitive(1);
const DNS: u8 = primitive(2);
const URI: u8 = primitive(6);
const IP: u8 = primitive(7);

/// The alternative names of a subject. All are ASCII. Other types of names are ignored.
#[derive(Debug, Default, Eq, PartialEq)]
pub(crate) struct AltNames {
    pub(crate) hosts: Vec<String>,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) emails: Vec<String>,
    pub(crate) uris: Vec<String>,
}

/// The names that a CA may certify.
#[derive(Debug)]
pub(crate) struct NameConstraints {
    pub(crate) permitted: Subtrees,
    pub(crate) excluded: Subtrees,
}

/// Sets of names, by type.
#[derive(Debug, Default)]
pub(crate) struct Subtrees {
    pub(crate) hosts: Vec<String>,
    /// An address and its mask, of the same family.
    pub(crate) networks: Vec<(IpAddr, IpAddr)>,
    /// Mailboxes, or their domains.
    pub(crate) emails: Vec<String>,
    /// The domains of URIs.
    pub(crate) uris: Vec<String>,
    has_other_types: bool,
}

impl AltNames {
    pub(super) fn parse(mut value: Der<'_>) -> Option<AltNames> {
        let mut names = AltNames::default();
        for (tag, bytes) in value.sequence()?.all(Der::any)? {
            match tag {
                DNS => names.hosts.push(ascii(bytes)?),
                IP => names.addresses.push(address(bytes)?),
                EMAIL => names.emails.push(ascii(bytes)?),
                URI => names.uris.push(ascii(bytes).filter(|uri| uri_host(uri).is_some())?),
                _ => {}
            }
        }
        Some(names)
    }

    pub(crate) fn count(&self) -> usize {
        self.hosts.len() + self.addresses.len() + self.emails.len() + self.uris.len()
    }
}

impl NameConstraints {
    pub(super) fn parse(mut value: Der<'_>) -> Option<NameConstraints> {
        let mut fields = value.sequence()?;
        let permitted = fields.optional(constructed(0), Der::bytes)?.unwrap_or_default();
        let excluded = fields.optional(constructed(1), Der::bytes)?.unwrap_or_default();
        if !value.is_empty() || !fields.is_empty() || permitted.len() + excluded.len() == 0 {
            return None;
        }
        let permitted = Subtrees::parse(permitted)?;
        let excluded = Subtrees::parse(excluded)?;
        Some(NameConstraints { permitted, excluded })
    }

    /// True if all constraints are of types that are checked.
    pub(super) fn is_understood(&self) -> bool {
        !self.permitted.has_other_types && !self.excluded.has_other_types
    }
}

impl Subtrees {
    fn parse(list: &[u8]) -> Option<Subtrees> {
        let is_suffix = |text: &String| {
            text != "." && is_domain(text.strip_prefix('.').unwrap_or(text.as_str()))
        };
        let is_email = |text: &String| match text.contains('@') {
            true => mailbox(text).is_some(),
            false => is_suffix(text),
        };
        let is_uri = |text: &String| is_suffix(text) && text.parse::<IpAddr>().is_err();
        let mut found = Subtrees::default();
        for (tag, bytes) in Der(list).all(|list| list.sequence()?.any())? {
            match tag {
                DNS => found.hosts.push(ascii(bytes).filter(is_suffix)?),
                IP => found.networks.push(network(bytes)?),
                EMAIL => found.emails.push(ascii(bytes).filter(is_email)?),
                URI => found.uris.push(ascii(bytes).filter(is_uri)?),
                _ => found.has_other_types = true,
            }
        }
        Some(found)
    }

    pub(crate) fn count(&self) -> usize {
        self.hosts.len() + self.networks.len() + self.emails.len() + self.uris.len()
    }
}

/// True if the text is empty, or consists of labels of visible characters.
pub(crate) fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|c| c.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// Splits a mailbox into its local part and its domain. `None`: it is malformed, or uses quotes or escapes.
pub(crate) fn mailbox(text: &str) -> Option<(&str, &str)> {
    let (local, domain) = text.split_once('@')?;
    let is_atom = |atom: &str| !atom.is_empty() && consists_of(atom, "!#$%&'*+-/=?^_`{|}~");
    (local.split('.').all(is_atom) && is_domain(domain)).then_some((local, domain))
}

/// The host of a URI, without its port; empty if it has none. `None`: the URI is malformed.
pub(crate) fn uri_host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|c: char| c.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let uri = uri.split_once('?').map_or(uri, |(before, _)| before);
    let is_scheme = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic()) && consists_of(text, "+-.")
    };
    let rest = match uri.split_once(':') {
        // An opaque URI, such as `urn:uuid:...`.
        Some((scheme, rest)) if is_scheme(scheme) && !rest.starts_with('/') => return Some(""),
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        Some((segment, _)) if !segment.contains('/') => return None,
        _ => uri,
    };
    if !has_valid_escapes(rest) {
        return None;
    }
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next());
    authority_host(authority.unwrap_or_default())
}

fn authority_host(authority: &str) -> Option<&str> {
    let (user, host_and_port) = authority.rsplit_once('@').unwrap_or(("", authority));
    let host = match host_and_port.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => host,
        _ => host_and_port,
    };
    let is_host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => consists_of(host, "-._~!$&'()*+,;=") && is_domain(host),
    };
    (is_host && consists_of(user, "-._~!$&'()*+,;=:%@")).then_some(host)
}

fn has_valid_escapes(text: &str) -> bool {
    let is_hex = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    text.split('%').skip(1).all(|after| after.get(..2).is_some_and(is_hex))
}

/// True if the text has nothing but letters, digits and these characters.
fn consists_of(text: &str, characters: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || characters.contains(c))
}

fn ascii(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).ok().filter(|text| text.is_ascii()).map(str::to_owned)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Reads an address and its mask, which must be a prefix.
fn network(bytes: &[u8]) -> Option<(IpAddr, IpAddr)> {
    let (base, mask) = bytes.split_at_checked(bytes.len() / 2)?;
    match (address(base)?, address(mask)?) {
        (base @ IpAddr::V4(_), IpAddr::V4(mask)) => {
            let is_prefix = mask.to_bits().leading_ones() == mask.to_bits().count_ones();
            is_prefix.then_some((base, mask.into()))
        }
        (base @ IpAddr::V6(_), IpAddr::V6(mask)) => {
            let is_prefix = mask.to_bits().leading_ones() == mask.to_bits().count_ones();
            is_prefix.then_some((base, mask.into()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_uri_is_found() {
        for (uri, host) in [
            ("spiffe://example.org/ns/a", Some("example.org")),
            ("https://good.org@evil.org:443/a%20b?%zz#top", Some("evil.org")),
            ("https://evil.org#@good.org", Some("evil.org")),
            ("https://evil.org?@good.org", Some("evil.org")),
            ("https://[::1]:80", Some("[::1]")),
            ("https://[::1]", Some("[::1]")),
            ("urn:uuid:1", Some("")),
            ("a/b:c", Some("")),
            ("https://a..org", None),
            ("https://a.org:x", None),
            ("https://a org", None),
            ("https://a%2eorg", None),
            ("https://a.org/%z", None),
            ("1:2", None),
        ] {
            assert_eq!(uri_host(uri), host, "{uri}");
        }
    }
}
