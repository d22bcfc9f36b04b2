//! Makes the cluster known at every peer URL of its past and its settings at which no member answers.
//!
//! Empty machines bootstrap if they hear of no member with data, and the members of a cluster call only each other. So the
//! initial members would begin a second cluster once they are removed and reinstalled. Each member therefore
//! sends an **announcement** to these URLs: a request to join that asks for nothing, and names its sender.
//!
//! | at the URL is | result |
//! |---|---|
//! | an empty member | It takes part in no bootstrap, and knows where to ask (`member::start::search`) |
//! | a member whose id this one does not know | It says whether this member was removed. No other connection can, because a member accepts only calls to its own id |
//!
//! An announcement needs the proof of a join, so a cluster with another token or secret may take an address over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{FormerIdentity, JoinDeferral, JoiningMember};
use kvorum_types::{MemberId, without_scheme};
use parking_lot::Mutex;

use super::Pilot;
use crate::environment::{Autopilot, Environment};

/// The number of announcements to a URL in an election timeout, which is the time that a joining member waits for one.
const ANNOUNCEMENTS_PER_ELECTION: u32 = 2;

/// The number of election timeouts between two trials of whether this member could rejoin.
const TRIAL_ELECTIONS: u32 = 5;

/// The most URLs of former members. The oldest half stays, because the initial members are among those.
const FORMER_URLS_MAX: usize = 16;

/// The URLs that a member knows.
///
/// Machines at these URLs may come back empty, with a list of initial members that names none of today's (`announcements`).
/// A joining member inherits the URLs when it joins, so they outlast every member that has seen them.
///
/// A member that is forced to form a cluster of its own forgets them, and stops calling those of its settings: it may be a
/// copy, and they the original's.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct KnownUrls {
    /// The oldest first.
    pub(crate) urls: Vec<String>,
    /// True if this member was forced.
    pub(crate) is_forced: bool,
}

impl KnownUrls {
    /// Adds the URLs of the present members, and drops those of former members beyond the limit.
    pub(super) fn update(&mut self, present: &[String]) {
        for url in present {
            if self.urls.contains(url) {
                continue;
            }
            // A member that has switched TLS on or off has not left its address.
            let is_superseded = |old: &&mut String| {
                without_scheme(old) == without_scheme(url) && !present.contains(old)
            };
            match self.urls.iter_mut().find(is_superseded) {
                Some(old) => old.clone_from(url),
                None => self.urls.push(url.clone()),
            }
        }
        let former = self.urls.iter().filter(|url| !present.contains(url));
        let excess = former.clone().count().saturating_sub(FORMER_URLS_MAX);
        let dropped: Vec<String> = former.skip(FORMER_URLS_MAX / 2).take(excess).cloned().collect();
        self.urls.retain(|url| !dropped.contains(url));
    }
}

/// The member that has last answered at each URL. The settings may list a member under another URL than its own.
type Answerers = BTreeMap<String, MemberId>;

impl<E: Environment> Pilot<E> {
    pub(super) async fn run_announcements(self: Arc<Self>, autopilot: Autopilot) {
        let interval = self.raft.election_timeout() / ANNOUNCEMENTS_PER_ELECTION;
        let answerers = Arc::new(Mutex::new(Answerers::new()));
        loop {
            // A URL at which a member of this cluster answers needs no announcement.
            let mut in_touch = self.health.reachable();
            in_touch.push(self.raft.id);
            let peers = in_touch.iter().filter(|id| !self.raft.is_me(**id));
            let mut answering: Vec<String> =
                peers.flat_map(|id| self.peers.addresses.of(*id)).collect();
            answerers.lock().retain(|_, id| in_touch.contains(id));
            answering.extend(answerers.lock().keys().cloned());
            let urls = targets(&self.known_urls.lock(), &autopilot, &answering);
            if urls.is_empty() {
                self.raft.pause(interval).await;
                continue;
            }
            let has_cluster = self.raft.has_log() || !self.raft.settings.initialise;
            // An attempt that hangs delays no later one.
            for url in urls.into_iter().filter(|_| has_cluster) {
                let this = self.clone();
                let answerers = answerers.clone();
                let announcement = self.announcement(&autopilot);
                E::spawn(async move {
                    if let Some(id) = this.announce(&url, announcement).await {
                        answerers.lock().insert(url, id);
                    }
                });
            }
            E::sleep(interval).await;
        }
    }

    /// Tries regularly whether this voter could rejoin, while a spare could take its vote. An announcement needs the same token and
    /// secret as a join, and these differ between members during a rotation.
    pub(super) async fn try_rejoining(self: Arc<Self>, autopilot: Autopilot) {
        loop {
            let members = self.raft.reader.members();
            let has_spare = members.iter().any(|it| it.is_learner && !it.is_observer);
            let is_needed = has_spare && self.raft.has_vote(self.raft.id);
            let reachable = self.health.reachable();
            let peers = members.iter().filter(|it| is_needed && reachable.contains(&it.id));
            let urls = peers.flat_map(|it| &it.peer_urls);
            let listed = urls.filter(|url| autopilot.others().any(|listed| listed == *url));
            let trials = listed.map(|url| self.announce(url, self.announcement(&autopilot)));
            // Any of these members may be the leader that has to accept the request.
            let answers: Option<Vec<MemberId>> = join_all(trials).await.into_iter().collect();
            let accepted_by = answers.and_then(|ids| ids.first().copied());
            *self.health.deployments.join_accepted_by.lock() = accepted_by;
            self.raft.pause(TRIAL_ELECTIONS * self.raft.election_timeout()).await;
        }
    }

    /// Keeps the known URLs current.
    pub(super) async fn remember_members(self: Arc<Self>, autopilot: Autopilot) {
        loop {
            let members = self.raft.reader.members();
            // An older list may be from before a force.
            let is_current =
                self.raft.is_admitted() && members.iter().any(|it| self.raft.is_me(it.id));
            // A forced copy is listed under the URLs of its original at first.
            let others =
                members.iter().filter(|it| !self.raft.is_me(it.id)).flat_map(|it| &it.peer_urls);
            let present: Vec<String> = others.chain(&autopilot.peer_urls).cloned().collect();
            if is_current {
                self.known_urls.lock().update(&present);
            }
            self.raft.pause(self.raft.election_timeout() / ANNOUNCEMENTS_PER_ELECTION).await;
        }
    }

    /// The reply of a member to an announcement.
    pub(super) fn answer_announcement(&self, announcement: &JoiningMember) -> JoinDeferral {
        let sender = announcement.former.filter(|it| it.cluster_id == self.raft.settings.cluster.0);
        let removed =
            sender.map(|it| MemberId(it.member_id)).filter(|id| self.raft.has_removed(*id));
        let removal = removed.map(|id| self.peers.dialer.refusal(self.raft.removal_of(id)));
        JoinDeferral {
            holder_id: self.raft.id.0,
            removal: removal.unwrap_or_default(),
            cluster_id: self.raft.settings.cluster.0,
            is_stranded: self.is_stranded(),
            ..JoinDeferral::default()
        }
    }

    /// The request by which this member makes itself known. It asks for no id.
    pub(super) fn announcement(&self, autopilot: &Autopilot) -> JoiningMember {
        let cluster_id = self.raft.settings.cluster.0;
        let member_id = self.raft.id.0;
        JoiningMember {
            name: autopilot.name.clone(),
            peer_urls: autopilot.peer_urls.clone(),
            former: Some(FormerIdentity { cluster_id, member_id }),
            is_announcement: true,
            ..JoiningMember::default()
        }
    }

    /// Returns the member with data that has answered, if any.
    async fn announce(&self, url: &str, announcement: JoiningMember) -> Option<MemberId> {
        let reply = self.peers.dialer.announce::<E::Runtime>(url, announcement).await?;
        let Some(Outcome::Deferral(deferral)) = reply.outcome else { return None };
        let by = MemberId(deferral.holder_id);
        // A member with a leader hears of its removal from its own cluster, and one that was removed itself speaks for another.
        let is_believed = self.raft.leader().is_none() && !self.raft.reader.removed().contains(&by);
        if is_believed {
            self.peers.dialer.record_refusal(by, &deferral.removal);
        }
        (deferral.holder_id != 0).then_some(by)
    }
}

/// The URLs that get an announcement. At those in `answering` is a member that is in touch.
fn targets(known: &KnownUrls, autopilot: &Autopilot, answering: &[String]) -> BTreeSet<String> {
    let listed = autopilot.listed.values().flatten().filter(|_| !known.is_forced);
    // The settings may still list a member with the scheme that it had before TLS was switched on or off.
    let taken: Vec<&str> =
        autopilot.peer_urls.iter().chain(answering).map(|url| without_scheme(url)).collect();
    let is_unresponsive = |url: &&String| !taken.contains(&without_scheme(url));
    known.urls.iter().chain(listed).filter(is_unresponsive).cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn urls(names: &str) -> Vec<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn unresponsive_urls_of_the_past_and_of_the_settings_are_called() {
        let autopilot = Autopilot {
            name: "own".to_owned(),
            peer_urls: urls("own"),
            listed: urls("own listed").into_iter().map(|it| (it.clone(), vec![it])).collect(),
            voters: 3,
            voters_min: 3,
            remove_after: Duration::MAX,
            restores: false,
            may_start_empty: true,
        };
        for (known, is_forced, answering, called) in [
            ("", false, "", "listed"),
            ("own former peer", false, "peer", "former listed"),
            ("own peer", false, "listed", "peer"),
            ("http://own http://peer", false, "https://peer", "listed"),
            ("own", true, "", ""),
            ("own joined-since", true, "", "joined-since"),
        ] {
            let known = KnownUrls { urls: urls(known), is_forced };
            let targets = targets(&known, &autopilot, &urls(answering));
            assert_eq!(Vec::from_iter(targets), urls(called), "{known:?}");
        }
    }

    fn numbered_urls(numbers: impl IntoIterator<Item = u32>) -> Vec<String> {
        numbers.into_iter().map(|number| format!("http://m{number}")).collect()
    }

    #[test]
    fn the_first_and_the_latest_former_members_are_remembered() {
        let mut list = KnownUrls::default();
        (0..100).for_each(|first| list.update(&numbered_urls(first..first + 3)));
        assert_eq!(list.urls, numbered_urls((0..8).chain(91..102)));
    }

    #[test]
    fn a_url_with_another_scheme_replaces_the_old_one() {
        let mut list = KnownUrls { urls: numbered_urls(1..4), is_forced: false };
        list.update(&["https://m2".to_owned(), "http://m3".to_owned()]);
        assert_eq!(list.urls, ["http://m1", "https://m2", "http://m3"]);
    }
}
