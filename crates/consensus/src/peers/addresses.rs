//! The current peer URLs of each member.

use std::collections::BTreeMap;

use kvorum_machine::MachineReader;
use kvorum_types::MemberId;
use parking_lot::RwLock;

/// Peer URLs by member.
pub(crate) type PeerList = BTreeMap<MemberId, Vec<String>>;

/// The newest known peer URLs of all members. Those in the state machine come first, since a member may have moved; the
/// others come from openraft's configuration or from the operator.
pub(crate) struct Addresses {
    reader: Option<MachineReader>,
    /// URLs from openraft's configuration or the operator, for members that the state machine does not know.
    fallback: RwLock<PeerList>,
    /// The URLs that the operator lists now, by name. Only with autopilot.
    listed: BTreeMap<String, Vec<String>>,
}

impl Addresses {
    pub(crate) fn new(reader: Option<MachineReader>, fallback: PeerList) -> Addresses {
        Addresses { reader, fallback: RwLock::new(fallback), listed: BTreeMap::new() }
    }

    pub(crate) fn with_listed(self, listed: BTreeMap<String, Vec<String>>) -> Addresses {
        Addresses { listed, ..self }
    }

    /// The peer URLs of a member, and then those that the operator lists under its name. Members that have all moved find each
    /// other by these.
    pub(crate) fn with_listed_of(&self, id: MemberId) -> Vec<String> {
        let members = self.reader.as_ref().map(MachineReader::members).unwrap_or_default();
        let listed = members.iter().find(|it| it.id == id).and_then(|it| self.listed.get(&it.name));
        let mut urls = self.of(id);
        let others: Vec<String> =
            listed.into_iter().flatten().filter(|url| !urls.contains(url)).cloned().collect();
        urls.extend(others);
        urls
    }

    /// Sets the fallback URLs of a member.
    pub(crate) fn set_fallback(&self, id: MemberId, urls: &[String]) {
        if self.fallback.read().get(&id).is_some_and(|known| known == urls) {
            return;
        }
        self.fallback.write().insert(id, urls.to_vec());
    }

    /// Sets the fallback URLs of a member that has none.
    pub(crate) fn add_fallback(&self, id: MemberId, urls: &[String]) {
        self.fallback.write().entry(id).or_insert_with(|| urls.to_vec());
    }

    /// The members that have fallback URLs.
    pub(crate) fn known(&self) -> Vec<MemberId> {
        self.fallback.read().keys().copied().collect()
    }

    /// The peer URLs of a member as a field of a log line, which is left out if none are known.
    pub(crate) fn for_log(&self, id: MemberId) -> Option<String> {
        Some(self.with_listed_of(id).join(",")).filter(|urls| !urls.is_empty())
    }

    /// The peer URLs of a member; empty if none are known.
    pub(crate) fn of(&self, id: MemberId) -> Vec<String> {
        let members = self.reader.as_ref().map(MachineReader::members);
        let member = members.as_ref().and_then(|members| members.iter().find(|m| m.id == id));
        match member {
            Some(member) if !member.peer_urls.is_empty() => member.peer_urls.clone(),
            Some(_) | None => self.fallback.read().get(&id).cloned().unwrap_or_default(),
        }
    }
}
