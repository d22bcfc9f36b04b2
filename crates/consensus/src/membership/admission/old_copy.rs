//! Detects at a member's start, before it votes, that its disk was put back to an older copy.
//!
//! A restored volume or a cloned machine brings a member back in an earlier state. It has forgotten votes that it gave
//! and entries that it acknowledged, and the others count on both. Its own files cannot show this: they are intact,
//! only old. So every member regularly reports its *standing* to the others: its newest vote, and its last entry that is
//! committed and durable. Neither ever goes back. The others remember the newest standing, and a starting member asks for
//! it before it votes, stands for election, or acknowledges anything. If its disk lacks any of it, the member stops.
//!
//! # Later starts
//!
//! The others keep standings only in memory, so the member saves what it lacks, and each start checks that again. It stops
//! if a peer has come that far. It proceeds if every voter answers and none has: all disks were restored. Else it waits.
//!
//! # Limits
//!
//! - If all others were restarted between the copy and its first start, the copy is not detected.
//! - A member waits for unresponsive members for one election timeout, and then goes on without them.
//! - A member may not have reported what it did in its last moments. The leader still knows the entries that it
//!   acknowledged.

use std::io;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_proto::peer;
use kvorum_types::{MemberId, Position};
use parking_lot::Mutex;

use super::{StartCheck, moved};
use crate::environment::{Environment, FatalError, SmallFile, small_file};
use crate::health::standings::term_of;
use crate::peers::Refusal;
use crate::peers::messages::codec;
use crate::storage::Transfers;

/// The file with what the disk lacks: `vote TERM` or `entry TERM INDEX`.
pub(crate) const FILE: &str = "outdated";

/// A promise that this member has made, and that its disk lacks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Missing {
    Vote { term: u64 },
    Entry(Position),
}

impl Missing {
    fn encode(self) -> String {
        match self {
            Missing::Vote { term } => format!("vote {term}\n"),
            Missing::Entry(Position { term, index }) => format!("entry {term} {index}\n"),
        }
    }

    fn parse(text: &str) -> Option<Missing> {
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["vote", term] => Some(Missing::Vote { term: term.parse().ok()? }),
            ["entry", term, index] => {
                Some(Missing::Entry(Position::new(term.parse().ok()?, index.parse().ok()?)))
            }
            _ => None,
        }
    }

    /// True if a peer has come as far as this promise, and so may count on it.
    fn is_reached_by(self, reply: &peer::ProbeReply) -> bool {
        match self {
            Missing::Vote { term } => term_of(reply.vote.as_ref()) >= term,
            // Versions before 0.4.0 do not tell where their log ends.
            Missing::Entry(entry) => match reply.last {
                Some(last) => codec::position_from_wire(last) >= entry,
                None => reply.begun,
            },
        }
    }
}

/// The state on a member's own disk when it starts.
#[derive(Clone, Copy, Debug)]
struct OwnDisk {
    voted_term: u64,
    last: Option<Position>,
    /// The finding of an earlier start on this disk.
    saved: Option<Missing>,
}

impl OwnDisk {
    /// The promise that a peer counts on and this disk lacks, if there is one.
    fn lacks(&self, reply: &peer::ProbeReply) -> Option<Missing> {
        let seen = reply.seen.unwrap_or_default();
        let term = term_of(seen.vote.as_ref());
        if term > self.voted_term {
            return Some(Missing::Vote { term });
        }
        // An entry that it acknowledged to a leader may have been dropped since, for a later leader's entry.
        let counts = self.voted_term <= term_of(reply.vote.as_ref());
        let acknowledged = seen.acknowledged.filter(|_| counts);
        let held =
            [seen.held, acknowledged].into_iter().flatten().map(codec::position_from_wire).max();
        let missing = held.filter(|_| held > self.last).map(Missing::Entry);
        missing.or(self.saved.filter(|saved| saved.is_reached_by(reply)))
    }

    /// Takes over the finding of an earlier start, unless the newer disk is back.
    fn with_saved(self, saved: Option<Missing>) -> OwnDisk {
        let still_lacks = |missing: &Missing| match *missing {
            Missing::Vote { term } => self.voted_term < term,
            Missing::Entry(entry) => self.last < Some(entry),
        };
        OwnDisk { saved: saved.filter(still_lacks), ..self }
    }

    fn describe(&self, missing: Missing) -> String {
        match (missing, self.last) {
            (Missing::Vote { term }, _) => {
                format!("a vote in term {term}, the disk has {}", self.voted_term)
            }
            (Missing::Entry(entry), Some(last)) => {
                format!("entry {entry}, the disk ends at {last}")
            }
            (Missing::Entry(entry), None) => format!("entry {entry}, the disk ends at nothing"),
        }
    }
}

/// The file in which a member saves what its disk lacks.
#[derive(Clone)]
pub(crate) struct OutdatedFile {
    file: SmallFile,
    saved: Option<Missing>,
}

impl OutdatedFile {
    /// Reads the file, if there is one. A member that `is_forced` continues from its own data, and removes the file.
    pub(crate) fn load(file: SmallFile, is_forced: bool) -> io::Result<OutdatedFile> {
        if is_forced {
            save(&file, None)?;
        }
        let text = small_file::read_text(&*file.disk, &file.path)?;
        Ok(OutdatedFile { file, saved: text.as_deref().and_then(Missing::parse) })
    }
}

impl<E: Environment> StartCheck<E> {
    /// Lets a member that has a log vote and accept entries once the others have confirmed that they know nothing newer of
    /// it. If one of them does know something newer, the member is stopped. Ends when that is decided, or when the member
    /// stops. `old_urls` are those of [`Self::old_urls`].
    pub(crate) async fn admit_restart(
        self,
        old_urls: Option<Vec<String>>,
        outdated: OutdatedFile,
        transfers: Transfers,
    ) {
        let log = &self.raft.log;
        let found = OwnDisk {
            voted_term: log.vote().map_or(0, |vote| vote.term),
            last: log.last().or(log.purged()).max(self.raft.reader.applied()),
            saved: None,
        };
        let found = found.with_saved(outdated.saved);
        if let Some(old_urls) = old_urls {
            self.wait_for_original(&old_urls).await;
        }
        let verdict = self.judge(found).await;
        self.health.doubts.set_at_start(None);
        // Peers keep their knowledge in memory only, so the finding is saved for the next start.
        let missing = verdict.map(|(_, missing)| missing);
        if missing != outdated.saved {
            let written = transfers.run(move || save(&outdated.file, missing)).await.flatten();
            // The next start would stop on a finding that no longer holds. A lost finding is made again.
            if let (Err(error), None) = (written, missing) {
                return self.raft.stop.fail(FatalError::Log(Arc::new(error)));
            }
        }
        if let Some((peer, missing)) = verdict {
            let what = found.describe(missing);
            return self.raft.stop.fail(FatalError::Outdated { id: self.raft.id, peer, what });
        }
        self.raft.set_admitted();
    }

    /// Probes the peers until no other process has this member's id. A clone with the same flags detects its original by
    /// the peers' refusals, and then waits for it to stop, as a member with new URLs does.
    async fn judge(&self, found: OwnDisk) -> Option<(MemberId, Missing)> {
        let election_timeout = self.raft.election_timeout();
        let mut original = None;
        loop {
            let verdict = self.ask_all(found, &mut original).await;
            if moved::is_gone(original, self.raft.now(), election_timeout) {
                return verdict;
            }
            E::sleep(election_timeout).await;
        }
    }

    /// Asks all other members at once. Returns the first that knows something newer, and what it knows. Each answer is
    /// checked as it arrives, because another may never come.
    async fn ask_all(
        &self,
        found: OwnDisk,
        original: &mut Option<moved::Seen>,
    ) -> Option<(MemberId, Missing)> {
        let mut unanswered = self.health.others();
        let peer_count = unanswered.len();
        let unprobed = &Mutex::new(unanswered.clone());
        let ask =
            |&peer: &MemberId| async move { (peer, self.answer_of(found, peer, unprobed).await) };
        let mut answers: FuturesUnordered<_> = unanswered.iter().map(ask).collect();
        let mut deadline = self.raft.now() + self.raft.election_timeout();
        loop {
            let left = deadline.saturating_sub(self.raft.now());
            match E::timeout(left, answers.next()).await {
                Ok(Some((peer, reply))) => match found.lacks(&reply) {
                    Some(missing) => return Some((peer, missing)),
                    None => unanswered.retain(|id| *id != peer),
                },
                Ok(None) => return None,
                // Connecting to a distant peer takes longer than an election timeout.
                Err(_) if !unprobed.lock().is_empty() => {
                    deadline = self.raft.now() + self.raft.heartbeat_interval() / 4;
                }
                // Unresponsive peers do not block the start, but a member refused as a duplicate needs at least one answer.
                Err(_) => {
                    if let Some(reason) = self.duplicate(&unanswered) {
                        self.report(reason);
                        moved::see(original, self.raft.now());
                    } else if original.is_none() || unanswered.len() < peer_count {
                        self.report(self.unresponsive_voter(found, &unanswered)?);
                    }
                    deadline = self.raft.now() + self.raft.election_timeout();
                }
            }
        }
    }

    /// The reason to wait, if a peer refuses this member as a second process.
    fn duplicate(&self, unanswered: &[MemberId]) -> Option<String> {
        let refusing = self.peers.refusals.peers(Refusal::Duplicate, self.raft.now());
        let peer = refusing.iter().find(|peer| unanswered.contains(peer))?;
        Some(format!(
            "member {peer} has seen another process with this member's id: stop the one that runs on a copy"
        ))
    }

    /// The reason to wait, if an unresponsive voter may count on what an earlier start has found missing.
    fn unresponsive_voter(&self, found: OwnDisk, unanswered: &[MemberId]) -> Option<String> {
        let voters = self.raft.voters();
        let (saved, silent) = found.saved.zip(unanswered.iter().find(|id| voters.contains(id)))?;
        Some(format!(
            "an earlier start found this disk to be an older copy ({}), and member {silent} may count on that: start it, or \
             put the newer disk back",
            found.describe(saved)
        ))
    }

    fn report(&self, reason: String) {
        if let Some(suppressed) = self.raft.may_warn("not voting yet") {
            tracing::warn!(reason, suppressed, "this member does not vote yet; see the reason");
        }
        self.health.doubts.set_at_start(Some(reason));
    }

    /// Probes a peer until it answers. A peer without a log cannot refute a saved finding: its disk may only be missing.
    ///
    /// The peer is removed from `unprobed` once its first probe has succeeded or failed.
    async fn answer_of(
        &self,
        found: OwnDisk,
        peer: MemberId,
        unprobed: &Mutex<Vec<MemberId>>,
    ) -> peer::ProbeReply {
        loop {
            let reply = self.health.probe(peer, self.raft.id).await;
            unprobed.lock().retain(|id| *id != peer);
            if let Some(reply) = reply
                && (reply.begun || found.saved.is_none())
            {
                return reply;
            }
            E::sleep(self.raft.heartbeat_interval() / 2).await;
        }
    }
}

/// Writes or removes the file, durably. Blocks.
fn save(file: &SmallFile, missing: Option<Missing>) -> io::Result<()> {
    match missing {
        Some(missing) => file.write(missing.encode().as_bytes()),
        None => file.remove(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN_DISK: OwnDisk =
        OwnDisk { voted_term: 3, last: Some(Position { term: 3, index: 70 }), saved: None };

    const NEXT_ENTRY: Missing = Missing::Entry(Position { term: 3, index: 71 });

    fn vote(term: u64) -> Option<peer::Vote> {
        Some(peer::Vote { term, ..peer::Vote::default() })
    }

    fn at(term: u64, index: u64) -> Option<peer::LogId> {
        Some(peer::LogId { term, index })
    }

    /// The missing state, as a leader of term 3 reports it.
    fn lacks(seen: peer::Standing) -> Option<Missing> {
        OWN_DISK.lacks(&peer::ProbeReply { seen: Some(seen), vote: vote(3), ..Default::default() })
    }

    #[test]
    fn a_disk_with_everything_seen_is_accepted() {
        assert_eq!(OWN_DISK.lacks(&peer::ProbeReply::default()), None, "no standing is known");
        let seen = peer::Standing { vote: vote(3), held: at(3, 70), acknowledged: at(3, 70) };
        assert_eq!(lacks(seen), None);
    }

    #[test]
    fn a_later_vote_or_entry_shows_an_older_copy() {
        let none = peer::Standing::default();
        assert_eq!(
            lacks(peer::Standing { vote: vote(4), ..none }),
            Some(Missing::Vote { term: 4 })
        );
        assert_eq!(lacks(peer::Standing { held: at(3, 71), ..none }), Some(NEXT_ENTRY));
        assert_eq!(lacks(peer::Standing { acknowledged: at(3, 71), ..none }), Some(NEXT_ENTRY));
    }

    /// The member acknowledged an entry to a leader that was replaced, and dropped it for the next leader's, before it
    /// was restarted.
    #[test]
    fn an_entry_acknowledged_to_an_earlier_leader_may_be_gone() {
        let seen = peer::Standing { acknowledged: at(2, 99), ..peer::Standing::default() };
        let reply = peer::ProbeReply { seen: Some(seen), vote: vote(2), ..Default::default() };
        assert_eq!(OWN_DISK.lacks(&reply), None);
    }

    #[test]
    fn a_saved_finding_ends_when_the_disk_has_what_was_missing() {
        let held = [Missing::Vote { term: 3 }, Missing::Entry(Position::new(3, 70))];
        assert_eq!(held.map(|saved| OWN_DISK.with_saved(Some(saved)).saved), [None, None]);
    }

    #[test]
    fn a_saved_finding_holds_against_a_peer_that_has_come_that_far() {
        for saved in [NEXT_ENTRY, Missing::Vote { term: 4 }] {
            let disk = OWN_DISK.with_saved(Missing::parse(&saved.encode()));
            let reply =
                |term, last| peer::ProbeReply { vote: vote(term), last, ..Default::default() };
            assert_eq!(disk.lacks(&reply(3, at(3, 70))), None);
            assert_eq!(disk.lacks(&reply(4, at(3, 71))), Some(saved));
        }
    }
}
