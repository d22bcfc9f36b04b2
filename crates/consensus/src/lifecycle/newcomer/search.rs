//! A newcomer's requests to its peers, until it is listed or all initial members are empty.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{self, BootstrapOffer, JoinDeferral, Joined, Newcomer};
use kvorum_types::MemberId;
use prost::Message;

use super::holders::Holders;
use super::small_files::SmallFiles;
use super::{Arrival, JoinPeers, new_id};
use crate::environment::{Clock, Runtime};

/// The number of requests to each peer in an election timeout.
const REQUESTS_PER_ELECTION: u32 = 10;

/// The number of election timeouts after which a wait is logged, and between two such lines.
const FIRST_WARNING_ELECTIONS: u32 = 5;
const WARNING_ELECTIONS: u32 = 30;

/// The most URLs that are asked. Those of leaders are added to the operator's.
const URLS_MAX: usize = 256;

/// The end of a search.
pub(super) enum Conclusion {
    Listed(Joined),
    AllEmpty(Joined),
}

/// The last answer of one URL.
enum Answer {
    Offer(BootstrapOffer),
    /// A member with data has deferred the newcomer, for this reason or for a moment.
    Deferred(String),
    Failed(String),
}

/// A newcomer's requests, and their answers so far.
pub(super) struct Search<'a> {
    arrival: &'a Arrival<'a>,
    newcomer: Newcomer,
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
        holders: Holders,
    ) -> Search<'a> {
        Search {
            arrival,
            newcomer,
            clock: Clock::start::<R>(),
            answers: BTreeMap::new(),
            saved_holders: holders.clone(),
            holders,
            duplicate_since: None,
            warns_at: FIRST_WARNING_ELECTIONS * arrival.election_timeout,
        }
    }

    /// Asks each peer again and again, so that a silent one delays no other.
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
        let mut urls: BTreeSet<String> = self.arrival.autopilot.others().cloned().collect();
        let first = urls.iter().map(|url| ask(url.clone(), self.newcomer.clone(), Duration::ZERO));
        let mut asking: FuturesUnordered<_> = first.collect();
        loop {
            self.update_holders()?;
            if let Some(joined) = self.offer().and_then(|own| self.bootstrap(&own)) {
                return Ok(Conclusion::AllEmpty(joined));
            }
            self.report(peers);
            if asking.is_empty() {
                R::sleep(pause).await;
            }
            let Ok(Some((url, reply))) = R::timeout(pause, asking.next()).await else { continue };
            let answer = match reply.map(|reply| reply.outcome) {
                Ok(Some(Outcome::Joined(joined))) => return Ok(Conclusion::Listed(joined)),
                Ok(Some(Outcome::Offer(offer))) => {
                    self.holders.note_empty(&url);
                    Answer::Offer(offer)
                }
                Ok(Some(Outcome::Deferral(deferral))) => {
                    self.note(&url, &deferral);
                    for url in deferral.peer_urls {
                        if urls.len() < URLS_MAX && urls.insert(url.clone()) {
                            asking.push(ask(url, self.newcomer.clone(), Duration::ZERO));
                        }
                    }
                    Answer::Deferred(deferral.reason)
                }
                Ok(Some(Outcome::IsRemoved(_))) => {
                    self.newcomer.member_id = new_id::<R>().0;
                    Answer::Deferred(String::new())
                }
                Ok(None) => Answer::Deferred(String::new()),
                Err(error) => Answer::Failed(error.to_string()),
            };
            asking.push(ask(url.clone(), self.newcomer.clone(), pause));
            self.answers.insert(url, answer);
        }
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
        self.arrival.lobby.take_callers().into_iter().for_each(|id| self.holders.note(id, None));
        if self.holders != self.saved_holders && self.newcomer.former.is_none() {
            SmallFiles::of(self.arrival).save_holders(&self.holders)?;
            self.saved_holders = self.holders.clone();
        }
        Ok(())
    }

    /// Updates this member's answer to other newcomers. Returns its offer, if it makes one.
    fn offer(&self) -> Option<BootstrapOffer> {
        let Arrival { lobby, autopilot, election_timeout, .. } = self.arrival;
        // Members with data have had time to call by then.
        let is_alone = self.clock.now() >= *election_timeout && self.holders.first().is_none();
        let Newcomer { member_id: id, name, peer_urls, former, .. } = self.newcomer.clone();
        let offer = (former.is_none() && is_alone).then(|| BootstrapOffer {
            member: Some(peer::Node { id, name, peer_urls }),
            initial_names: autopilot.listed.keys().cloned().collect(),
            restores: autopilot.restores,
        });
        lobby.set(&self.newcomer, offer.clone());
        offer
    }

    /// The new cluster, if this member is an initial one, all of these are empty, and nobody has answered otherwise.
    fn bootstrap(&self, own: &BootstrapOffer) -> Option<Joined> {
        if own.restores && own.initial_names.first() != Some(&self.newcomer.name) {
            return None;
        }
        let mut offers = vec![own];
        for answer in self.answers.values() {
            match answer {
                Answer::Offer(offer)
                    if (&offer.initial_names, offer.restores)
                        == (&own.initial_names, own.restores) =>
                {
                    offers.push(offer)
                }
                Answer::Offer(_) | Answer::Failed(_) => {}
                Answer::Deferred(_) => return None,
            }
        }
        let nodes = || offers.iter().filter_map(|offer| offer.member.as_ref());
        let node = |name: &String| nodes().find(|node| node.name == *name).cloned();
        let mut members: Vec<peer::Node> =
            own.initial_names.iter().map(node).collect::<Option<_>>()?;
        members.sort_by_key(|node| node.id);
        let member_id = members.iter().find(|node| node.id == self.newcomer.member_id)?.id;
        let mix = |id: u64, node: &peer::Node| {
            id ^ node.id ^ u64::from(crc32c::crc32c(&node.encode_to_vec()))
        };
        let cluster_id = members.iter().fold(0, mix).max(1);
        Some(Joined { cluster_id, member_id, members, is_bootstrap: true })
    }

    /// The reason why this member offers no bootstrap.
    fn obstacle(&self) -> Option<String> {
        if self.newcomer.former.is_some() {
            let advice =
                "if no member has better data, restore a backup, or see `kvorum snapshot salvage`";
            return Some(format!("this member has data that it cannot use: {advice}"));
        }
        self.holders.first().map(|id| {
            format!(
                "member {id} has data, so no new cluster is bootstrapped: start it, and list a running member in \
                 --initial-cluster. To give its data up, stop all members and wipe them"
            )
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
            Answer::Deferred(reason) if reason.is_empty() => None,
            Answer::Deferred(reason) | Answer::Failed(reason) => Some(format!("{url}: {reason}")),
        };
        let mut reasons: Vec<String> = self.answers.iter().filter_map(describe).collect();
        let now = self.clock.now();
        let is_deferred =
            |answer: &Answer| matches!(answer, Answer::Deferred(reason) if !reason.is_empty());
        if !self.answers.values().any(is_deferred) {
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
