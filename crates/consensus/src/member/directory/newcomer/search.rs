//! A newcomer's requests to its peers, until it is listed or all initial members are empty.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_policy::membership::newcomer::{self, Answer, NewCluster};
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{self, BootstrapOffer, JoinDeferral, Joined, Newcomer};
use kvorum_types::MemberId;
use prost::Message;

use super::holders::Holders;
use super::small_files::SmallFiles;
use super::{Arrival, JoinPeers};
use crate::environment::{Clock, Runtime, random};

/// The number of requests to each peer in an election timeout.
const REQUESTS_PER_ELECTION: u32 = 10;

/// The number of election timeouts after which a wait is logged, and between two such lines.
const FIRST_WARNING_ELECTIONS: u32 = 5;
const WARNING_ELECTIONS: u32 = 30;

/// The most URLs that are asked. Those of leaders and of callers are added to the operator's.
const URLS_MAX: usize = 256;

/// The end of a search.
pub(super) enum Conclusion {
    /// The member at `url` has the newcomer in its list.
    Listed { joined: Joined, url: String },
    /// `needs_backup` is true if an initial member must not start empty.
    AllEmpty { joined: Joined, needs_backup: bool },
}

/// A newcomer's requests, and their answers so far.
pub(super) struct Search<'a> {
    arrival: &'a Arrival<'a>,
    newcomer: Newcomer,
    /// The reason why the newcomer cannot use its data, if it has any.
    unusable: Option<&'a str>,
    clock: Clock,
    answers: BTreeMap<String, Answer>,
    holders: Holders,
    saved_holders: Holders,
    duplicate_since: Option<Duration>,
    warns_at: Duration,
}

impl<'a> Search<'a> {
    pub(super) fn new<R: Runtime>(
        arrival: &'a Arrival<'a>,
        newcomer: Newcomer,
        unusable: Option<&'a str>,
        holders: Holders,
    ) -> Search<'a> {
        Search {
            arrival,
            newcomer,
            unusable,
            clock: Clock::start::<R>(),
            answers: BTreeMap::new(),
            saved_holders: holders.clone(),
            holders,
            duplicate_since: None,
            warns_at: FIRST_WARNING_ELECTIONS * arrival.election_timeout,
        }
    }

    /// Polls each peer independently, so that an unresponsive one delays no other.
    pub(super) async fn run<R: Runtime>(
        mut self,
        peers: &impl JoinPeers,
    ) -> io::Result<Conclusion> {
        let pause = self.arrival.election_timeout / REQUESTS_PER_ELECTION;
        let ask = |url: String, newcomer: Newcomer, delay: Duration| async move {
            R::sleep(delay).await;
            let reply = peers.ask(&url, newcomer).await;
            (url, reply)
        };
        let mut urls = BTreeSet::new();
        let mut asking = FuturesUnordered::new();
        let mut more_urls: Vec<String> = self.arrival.autopilot.others().cloned().collect();
        loop {
            self.update_holders()?;
            if let Some(conclusion) = self.offer().and_then(|own| self.bootstrap(&own)) {
                return Ok(conclusion);
            }
            if self.are_all_listed_newcomers() {
                more_urls.extend(self.holders.urls().cloned());
            }
            // Each URL has one request in flight, which is repeated after its answer.
            for url in more_urls.drain(..) {
                if urls.len() < URLS_MAX && urls.insert(url.clone()) {
                    asking.push(ask(url, self.newcomer.clone(), Duration::ZERO));
                }
            }
            self.report(peers);
            // `next` on an empty set returns at once, so the loop would spin.
            if asking.is_empty() {
                R::sleep(pause).await;
            }
            let Ok(Some((url, reply))) = R::timeout(pause, asking.next()).await else { continue };
            let answer = match reply.map(|reply| reply.outcome) {
                Ok(Some(Outcome::Joined(joined))) => return Ok(Conclusion::Listed { joined, url }),
                Ok(Some(Outcome::Offer(offer))) => {
                    self.note_offer::<R>(&url, &offer)?;
                    Answer::Offer(offer)
                }
                Ok(Some(Outcome::Deferral(deferral))) => {
                    self.note(&url, &deferral);
                    more_urls.extend(deferral.peer_urls);
                    match Some(deferral.reason).filter(|reason| !reason.is_empty()) {
                        reason if deferral.is_empty => Answer::Empty(reason),
                        reason if deferral.is_unusable => Answer::Unusable(reason),
                        reason => Answer::Deferred(reason),
                    }
                }
                Ok(Some(Outcome::IsRemoved(_))) => {
                    // A removed id is never listed again.
                    self.newcomer.member_id = new_id::<R>().0;
                    Answer::Deferred(None)
                }
                Ok(None) => Answer::Deferred(None),
                Err(error) => Answer::Failed(error.to_string()),
            };
            asking.push(ask(url.clone(), self.newcomer.clone(), pause));
            self.answers.insert(url, answer);
        }
    }

    /// True if every other initial member has answered as a newcomer. Only then are members asked that have merely called:
    /// the caller may be a copy of the cluster, and an unresponsive initial member the original.
    fn are_all_listed_newcomers(&self) -> bool {
        let is_newcomer = |url: &String| {
            let answer = self.answers.get(url);
            matches!(answer, Some(Answer::Offer(_) | Answer::Empty(_) | Answer::Unusable(_)))
        };
        let mut listed = self.arrival.autopilot.listed.iter();
        listed.all(|(name, urls)| *name == self.newcomer.name || urls.iter().any(is_newcomer))
    }

    fn is_listed(&self, url: &str) -> bool {
        self.arrival.autopilot.others().any(|listed| listed == url)
    }

    fn note_offer<R: Runtime>(&mut self, url: &str, offer: &BootstrapOffer) -> io::Result<()> {
        self.holders.note_empty(url);
        let Some(other) = &offer.member else { return Ok(()) };
        self.holders.note_offer(MemberId(other.id));
        // The same id means that a waiting newcomer's disk was cloned. The lower name keeps the id.
        let is_copy = other.id == self.newcomer.member_id && other.name < self.newcomer.name;
        if is_copy && self.newcomer.former.is_none() {
            let id = new_id::<R>();
            SmallFiles::of(self.arrival).save_id(id)?;
            self.newcomer.member_id = id.0;
        }
        Ok(())
    }

    fn note(&mut self, url: &str, deferral: &JoinDeferral) {
        if deferral.is_empty {
            self.holders.note_empty(url);
        } else if deferral.holder_id != 0 {
            self.holders.note(MemberId(deferral.holder_id), Some(url));
        }
        if deferral.is_duplicate {
            let now = self.clock.now();
            let time = now - *self.duplicate_since.get_or_insert(now);
            self.newcomer.duplicate_millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        }
    }

    /// Adds the callers, and saves a change. Data that this member cannot use stays untouched.
    fn update_holders(&mut self) -> io::Result<()> {
        for (id, url) in self.arrival.lobby.take_callers() {
            // At its own URL this member would find itself empty, and forget the caller.
            let url = url.filter(|url| !self.newcomer.peer_urls.contains(url));
            self.holders.note(id, url.as_deref());
        }
        if self.holders != self.saved_holders && self.newcomer.former.is_none() {
            SmallFiles::of(self.arrival).save_holders(&self.holders)?;
            self.saved_holders = self.holders.clone();
        }
        Ok(())
    }

    /// Updates this member's answer to other newcomers. Returns its offer, if it makes one.
    fn offer(&self) -> Option<BootstrapOffer> {
        let Arrival { lobby, autopilot, election_timeout, .. } = self.arrival;
        // Wait an election timeout before offering a bootstrap, so that members with data have time to connect.
        let is_alone = self.clock.now() >= *election_timeout && self.holders.first().is_none();
        let Newcomer { member_id: id, name, peer_urls, former, .. } = self.newcomer.clone();
        let is_willing = former.is_none() && !self.waits_for_cluster();
        let offer = (is_willing && is_alone).then(|| BootstrapOffer {
            member: Some(peer::Node { id, name, peer_urls }),
            initial_names: autopilot.listed.keys().cloned().collect(),
            restores: autopilot.restores,
            needs_backup: !autopilot.may_start_empty,
        });
        if self.waits_for_cluster() {
            lobby.refuse_bootstrap("it is empty, and has --initial-cluster-state existing");
        }
        lobby.set(&self.newcomer, offer.clone());
        offer
    }

    /// True if this member may neither start empty nor restore a backup.
    fn waits_for_cluster(&self) -> bool {
        !self.arrival.autopilot.may_start_empty && !self.arrival.autopilot.restores
    }

    /// The new cluster, if this member is an initial one, all of these are empty, and nobody has answered otherwise.
    fn bootstrap(&self, own: &BootstrapOffer) -> Option<Conclusion> {
        let NewCluster { members, needs_backup } =
            newcomer::bootstrap(own, &self.answers, |url| self.is_listed(url))?;
        let member_id = self.newcomer.member_id;
        // Every initial member computes the same cluster id from the same offers.
        let mix = |id: u64, node: &peer::Node| {
            id ^ node.id ^ u64::from(crc32c::crc32c(&node.encode_to_vec()))
        };
        let cluster_id = members.iter().fold(0, mix).max(1);
        let joined =
            Joined { cluster_id, member_id, members, is_bootstrap: true, ..Joined::default() };
        Some(Conclusion::AllEmpty { joined, needs_backup })
    }

    /// The reason why this member offers no bootstrap.
    fn obstacle(&self) -> Option<String> {
        if let Some(reason) = self.unusable {
            return Some(format!(
                "this member has data that it cannot use: {reason}. If no volume is missing and no member has better data, \
                 restore a backup, or see `kvorum snapshot salvage`"
            ));
        }
        if let Some(id) = self.holders.first() {
            let urls: Vec<&str> = self.holders.urls().map(String::as_str).collect();
            let heard_at = match urls.is_empty() {
                true => String::new(),
                false => format!(" (there was one at {})", urls.join(", ")),
            };
            return Some(format!(
                "member {id} has data, so no new cluster is bootstrapped: start it, and list a running member in \
                 --initial-cluster{heard_at}. To give its data up, stop all members and wipe them"
            ));
        }
        self.waits_for_cluster().then(|| {
            "this member is empty, and --initial-cluster-state existing forbids a new cluster: check that its volume is \
             mounted, and start a member with data. To begin anew, start all members without that flag"
                .to_owned()
        })
    }

    /// Shows and logs what the newcomer waits for.
    fn report(&mut self, peers: &impl JoinPeers) {
        let names = self.arrival.autopilot.listed.keys();
        let describe = |(url, answer): (&String, &Answer)| match answer {
            Answer::Offer(offer) if offer.restores != self.arrival.autopilot.restores => {
                Some(format!("{url}: it is empty, and only one of the two has --restore-from"))
            }
            Answer::Offer(offer)
                if offer.restores
                    && offer.member.as_ref().map(|it| &it.name) == names.clone().next() =>
            {
                Some(format!("{url}: it is the one that restores the cluster: see its log"))
            }
            Answer::Offer(offer) if offer.initial_names.iter().eq(names.clone()) => {
                Some(format!("{url}: it is empty"))
            }
            Answer::Offer(_) => {
                Some(format!("{url}: it is empty, and has another --initial-cluster"))
            }
            Answer::Empty(reason) | Answer::Unusable(reason) | Answer::Deferred(reason) => {
                reason.as_ref().map(|reason| format!("{url}: {reason}"))
            }
            Answer::Failed(reason) => Some(format!("{url}: {reason}")),
        };
        let mut reasons: Vec<String> = self.answers.iter().filter_map(describe).collect();
        let now = self.clock.now();
        let is_deferred = |(url, answer): (&String, &Answer)| {
            self.is_listed(url) && matches!(answer, Answer::Deferred(Some(_)))
        };
        if !self.answers.iter().any(is_deferred) {
            reasons.extend(self.obstacle());
        }
        let reasons = reasons.join("; ");
        peers.show_wait(&reasons);
        if now >= self.warns_at {
            self.warns_at = now + WARNING_ELECTIONS * self.arrival.election_timeout;
            tracing::warn!(
                reasons,
                "autopilot: waiting for a leader to join, or for all initial members to be empty; see the reasons"
            );
        }
    }
}

pub(super) fn new_id<R: Runtime>() -> MemberId {
    MemberId(random::<R>().max(1))
}
