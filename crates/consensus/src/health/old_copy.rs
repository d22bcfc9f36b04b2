//! Detects at a member's start, before it votes, that its disk was put back to an older copy.
//!
//! A restored volume or a cloned machine brings a member back in an earlier state. It has forgotten votes that it gave
//! and entries that it acknowledged, and the others count on both. Its own files cannot show this: they are intact,
//! only old. So every member regularly reports its *standing* to the others: its run, its newest vote, and its last
//! entry that is committed and durable. None of these ever goes back. The others remember the newest standing, and a
//! starting member asks for it before it votes, stands for election, or acknowledges anything. If any of it is ahead of
//! the member's own disk, the member stops.
//!
//! # Limits
//!
//! - The others keep standings in memory. If all of them were restarted since the copy was made, the copy is not
//!   detected.
//! - A member waits for silent members for one election timeout, and then goes on without them.
//! - A member may not have reported what it did in its last moments. The leader still knows the entries that it
//!   acknowledged.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_proto::peer;
use kvorum_types::{MemberId, Position};
use openraft::async_runtime::Select2;

use super::standings::term_of;
use super::{HealthContext, member_probe, peer_health};
use crate::environment::Environment;
use crate::errors::FatalError;
use crate::messages::codec;

/// The state on a member's own disk when it starts.
#[derive(Clone, Copy, Debug)]
struct OwnDisk {
    incarnation: u64,
    voted_term: u64,
    last: Option<Position>,
}

impl OwnDisk {
    /// Describes what a peer knows of this member that is missing from its disk; none if nothing is.
    fn lacks(&self, reply: &peer::ProbeReply) -> Option<String> {
        let seen = reply.seen.as_ref()?;
        let (run, term) = (seen.incarnation, term_of(seen.vote.as_ref()));
        if run >= self.incarnation {
            return Some(format!("run {run}, this is run {}", self.incarnation));
        }
        if term > self.voted_term {
            return Some(format!("a vote in term {term}, the disk has {}", self.voted_term));
        }
        // An entry that it acknowledged to a leader may have been dropped since, for a later leader's entry.
        let counts = self.voted_term <= term_of(reply.vote.as_ref());
        let acknowledged = seen.acknowledged.filter(|_| counts);
        let held =
            [seen.held, acknowledged].into_iter().flatten().map(codec::position_from_wire).max();
        let is_missing = held > self.last;
        let end = || self.last.map_or("nothing".to_owned(), |last| last.to_string());
        is_missing
            .then(|| format!("entry {}, the disk ends at {}", held.unwrap_or_default(), end()))
    }
}

/// Lets a member that has a log vote and accept entries once the others have confirmed that they know nothing newer of
/// it. If one of them does know something newer, the member is stopped. Ends when that is decided, or when the member
/// stops.
pub(crate) async fn check<E: Environment>(shared: Arc<HealthContext<E>>) {
    let log = &shared.log;
    let found = OwnDisk {
        incarnation: shared.incarnation.0,
        voted_term: log.vote().map_or(0, |vote| vote.term),
        last: log.last().or(log.purged()).max(shared.reader.applied()),
    };
    let asking = async {
        let waiting = Box::pin(ask_all(&shared, found));
        // Members that do not answer in time do not keep this one out.
        if let Ok(Some((peer, what))) = E::timeout(shared.settings.election_timeout, waiting).await
        {
            return shared.stop.fail(FatalError::Outdated { id: shared.settings.id, peer, what });
        }
        shared.set_admitted();
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(asking)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

/// Asks all other members at once. Returns the first that knows something newer, and what it knows. Each answer is
/// checked as it arrives, because another may never come.
async fn ask_all<E: Environment>(
    shared: &HealthContext<E>,
    found: OwnDisk,
) -> Option<(MemberId, String)> {
    let asking = peer_health::others(shared).into_iter();
    let asking = asking.map(|peer| async move { (peer, answer_of(shared, peer).await) });
    let mut answers: FuturesUnordered<_> = asking.collect();
    while let Some((peer, reply)) = answers.next().await {
        if let Some(what) = found.lacks(&reply) {
            return Some((peer, what));
        }
    }
    None
}

/// Asks one member until it answers.
async fn answer_of<E: Environment>(shared: &HealthContext<E>, peer: MemberId) -> peer::ProbeReply {
    loop {
        if let Some(reply) = member_probe::ask(shared, peer, shared.settings.id).await {
            return reply;
        }
        E::sleep(shared.settings.heartbeat_interval / 2).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN_DISK: OwnDisk =
        OwnDisk { incarnation: 5, voted_term: 3, last: Some(Position { term: 3, index: 70 }) };

    fn vote(term: u64) -> Option<peer::Vote> {
        Some(peer::Vote { term, ..peer::Vote::default() })
    }

    fn at(term: u64, index: u64) -> Option<peer::LogId> {
        Some(peer::LogId { term, index })
    }

    /// The missing state, as a leader of term 3 reports it.
    fn lacks(seen: peer::Standing) -> Option<String> {
        OWN_DISK.lacks(&peer::ProbeReply { seen: Some(seen), vote: vote(3), ..Default::default() })
    }

    #[test]
    fn a_disk_with_everything_seen_is_accepted() {
        assert_eq!(OWN_DISK.lacks(&peer::ProbeReply::default()), None, "no standing is known");
        let seen = peer::Standing {
            incarnation: 4,
            vote: vote(3),
            held: at(3, 70),
            acknowledged: at(3, 70),
        };
        assert_eq!(lacks(seen), None);
    }

    #[test]
    fn a_later_run_vote_or_entry_shows_an_older_copy() {
        let none = peer::Standing::default();
        for run in [5, 9] {
            let what = lacks(peer::Standing { incarnation: run, ..none });
            assert_eq!(what, Some(format!("run {run}, this is run 5")));
        }
        let what = lacks(peer::Standing { vote: vote(4), ..none });
        assert_eq!(what.as_deref(), Some("a vote in term 4, the disk has 3"));
        for seen in [
            peer::Standing { held: at(3, 71), ..none },
            peer::Standing { acknowledged: at(3, 71), ..none },
        ] {
            assert!(lacks(seen).is_some_and(|what| what.starts_with("entry ")));
        }
    }

    /// The member acknowledged an entry to a leader that was replaced, and dropped it for the next leader's, before it
    /// was restarted.
    #[test]
    fn an_entry_acknowledged_to_an_earlier_leader_may_be_gone() {
        let seen = peer::Standing { acknowledged: at(2, 99), ..peer::Standing::default() };
        let reply = peer::ProbeReply { seen: Some(seen), vote: vote(2), ..Default::default() };
        assert_eq!(OWN_DISK.lacks(&reply), None);
    }
}
