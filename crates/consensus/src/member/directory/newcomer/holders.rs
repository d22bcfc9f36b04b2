//! The members with data that a newcomer has heard of. While there is one, it takes part in no bootstrap.
//!
//! Silence does not end that: a disaster recovery stops the very member that has the data. A holder is forgotten when its
//! address answers as empty, when it offers its own id for a bootstrap, or when the newcomer is wiped again.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_types::MemberId;

/// The most holders that are remembered. Anybody can call a plain port.
const HOLDERS_MAX: usize = 16;

/// Each holder with its peer URL, unless it has called without naming one.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Holders(BTreeMap<MemberId, Option<String>>);

impl Holders {
    /// Reads the lines that [`fmt::Display`] writes.
    pub(super) fn parse(text: &str) -> Holders {
        let holder = |(id, url): (&str, &str)| {
            let id = MemberId(u64::from_str_radix(id, 16).ok()?);
            Some((id, (!url.is_empty()).then(|| url.to_owned())))
        };
        Holders(text.lines().filter_map(|line| holder(line.split_once(' ')?)).collect())
    }

    pub(super) fn note(&mut self, id: MemberId, url: Option<&str>) {
        if self.0.len() < HOLDERS_MAX || self.0.contains_key(&id) {
            let known = self.0.entry(id).or_default();
            *known = url.map(str::to_owned).or(known.take());
        }
    }

    pub(super) fn note_empty(&mut self, url: &str) {
        self.0.retain(|_, known| known.as_deref() != Some(url));
    }

    /// Forgets a holder without a URL, if an empty newcomer has its id.
    pub(super) fn note_offer(&mut self, id: MemberId) {
        self.0.retain(|holder, url| *holder != id || url.is_some());
    }

    /// The peer URLs that are known.
    pub(super) fn urls(&self) -> impl Iterator<Item = &String> {
        self.0.values().flatten()
    }

    pub(super) fn first(&self) -> Option<MemberId> {
        self.0.keys().next().copied()
    }
}

impl fmt::Display for Holders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(id, url)| writeln!(f, "{id} {}", url.as_deref().unwrap_or("")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_is_remembered_until_its_own_address_is_empty() {
        let mut holders = Holders::default();
        [(10, None), (10, Some("http://a")), (10, None), (11, None)]
            .into_iter()
            .for_each(|(id, url)| holders.note(MemberId(id), url));
        let mut holders = Holders::parse(&holders.to_string());
        holders.note_empty("http://b");
        assert_eq!(holders.first(), Some(MemberId(10)));
        holders.note_empty("http://a");
        assert_eq!(holders.first(), Some(MemberId(11)));
    }
}
