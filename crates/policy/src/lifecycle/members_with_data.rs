//! The members with data that an empty member has heard of. While it knows of one, it takes part in no bootstrap.
//!
//! Silence does not end that, because a disaster recovery stops the very member that has the data. A member with data is
//! forgotten when its address answers as empty, when it offers its own id for a bootstrap, or when the empty member is wiped again.

use std::collections::BTreeMap;

use kvorum_types::MemberId;

/// The most members that are remembered, because anybody can call a port without TLS.
const MEMBERS_MAX: usize = 16;

/// Members that have data.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MembersWithData {
    /// The peer URL of each member. None for a member that has called without naming its URL.
    pub urls: BTreeMap<MemberId, Option<String>>,
    /// True if the file with this list is damaged, so that a member may be missing.
    pub is_incomplete: bool,
}

impl MembersWithData {
    /// Adds a member, or the URL of a known one.
    pub fn add(&mut self, id: MemberId, url: Option<&str>) {
        if self.urls.len() < MEMBERS_MAX || self.urls.contains_key(&id) {
            let known = self.urls.entry(id).or_default();
            *known = url.map(str::to_owned).or(known.take());
        }
    }

    /// True if no member is known or suspected to have data.
    pub fn is_empty(&self) -> bool {
        self.urls.is_empty() && !self.is_incomplete
    }

    /// Forgets the member at a URL that has answered as empty.
    pub(super) fn forget_url(&mut self, url: &str) {
        self.urls.retain(|_, known| known.as_deref() != Some(url));
    }

    /// Forgets a member whose URL is unknown, because an empty member has offered its id.
    pub(super) fn forget_caller(&mut self, id: MemberId) {
        self.urls.retain(|known, url| *known != id || url.is_some());
    }

    /// The operator's next step, if the list rules a bootstrap out.
    pub(super) fn advice(&self) -> Option<String> {
        let who = match self.urls.keys().next() {
            Some(id) => format!("member {id} has data"),
            None if self.is_incomplete => {
                "the file member/holders is damaged, and may have named a member with data".into()
            }
            None => return None,
        };
        let urls: Vec<&str> = self.urls.values().flatten().map(String::as_str).collect();
        let heard_at = match urls.is_empty() {
            true => String::new(),
            false => format!(" (there was one at {})", urls.join(", ")),
        };
        Some(format!(
            "{who}, so no new cluster is bootstrapped: start it, and list a running member in \
             --initial-cluster{heard_at}. To give its data up, stop all members and wipe them"
        ))
    }
}
