//! Runs both comparisons of hashes in every member, over the simulated network, and checks whom they blame.
//!
//! In half of the worlds one machine has diverged: it reports wrong hashes of its data, which the other checkers need intact. For
//! the same reason the alarm is checked, and not raised.

use std::future::ready;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use kvorum_mvcc::{HashResult, Read, View};
use kvorum_policy::hashes::{
    Answer, Committed, Round, SELF_CHECK_INTERVAL, SelfCheck, UNKNOWN_MEMBER,
};
use kvorum_proto::peer::{CompactionHash, HashReply};
use kvorum_types::MemberId;
use parking_lot::Mutex;

use super::handshake::Endpoint;
use super::{SimMember, World};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The tasks in one run of a member.
struct Checker {
    endpoint: Endpoint,
    member: SimMember,
    diverged: Option<MachineId>,
}

impl World {
    /// Lets the members compare their hashes until the world is over, if the seed has that switch.
    pub fn start_hash_checks(&self) {
        if !self.profile().switches.compares_hashes {
            return;
        }
        let machine = MachineId(1 + self.random(self.profile().machine_count()));
        let diverged = (self.random(2) == 0).then_some(machine);
        let world = self.clone();
        self.spawn_on_each_run(move |machine, member| {
            let endpoint = Endpoint::of(&world, machine, &member);
            member.reader().store().hash_compactions();
            let checker = Checker { endpoint, member, diverged };
            async move { join(checker.run_rounds(), checker.run_self_checks()).await.0 }.boxed()
        });
    }
}

impl Checker {
    async fn run_rounds(&self) {
        while !self.endpoint.world.is_over() {
            if self.member.status().is_leader {
                self.check_all().await;
            }
            self.endpoint.world.sleep(ROUND_INTERVAL).await;
        }
    }

    async fn check_all(&self) -> Option<()> {
        let store = self.member.reader().store();
        let own_hash = || hash(&store.view(), 0, self.is_diverged(self.endpoint.machine));
        let mut round_count = 0;
        let (round, liar) = loop {
            let (round, liar) = self.ask_all(own_hash()?).await;
            round_count += 1;
            if !round.needs_another(round_count) {
                break (round, liar);
            }
        };
        self.member.read_barrier().await.ok()?;
        let committed = Committed {
            revision: store.revision(),
            compact_revision: store.compact_revision(),
            second_hash: own_hash(),
        };
        let blamed = Vec::from_iter(round.corrupt(Some(committed)));

        // The diverged member is noticed if it can be compared with another, and named if the sound voters are a majority.
        let is_compared = |it: &&Answer| {
            it.reply.is_some_and(|it| it.compact_revision == round.own.compact_revision)
        };
        let (wrong, sound): (Vec<&Answer>, Vec<&Answer>) =
            round.answers.iter().filter(is_compared).partition(|it| Some(it.id) == liar);
        let voter_count = round.answers.iter().filter(|it| it.is_voter).count();
        let has_majority = sound.iter().filter(|it| it.is_voter).count() * 2 > voter_count;
        let (expected, sign) = match wrong[..] {
            // A leader that is being removed has no answer of its own, and nobody can outvote an only voter.
            _ if round.answers.iter().all(|it| it.id != round.own_id) => return None,
            [only] if only.is_voter && voter_count == 1 => return None,
            [wrong] if has_majority => (vec![wrong.id], "hashes: member named"),
            [_] if !sound.is_empty() => (vec![UNKNOWN_MEMBER], "hashes: no majority"),
            _ => (Vec::new(), "hashes: no alarm"),
        };
        self.endpoint.world.count_fault(sign);
        if blamed != expected {
            self.endpoint
                .world
                .record_error(format_args!("a wrong alarm: {blamed:?} in {round:?}"));
        }
        Some(())
    }

    /// One round, and the member that has answered it from the diverged machine.
    async fn ask_all(&self, own: HashReply) -> (Round, Option<MemberId>) {
        let liar = Mutex::new(None);
        let reply = |at, member: SimMember| {
            if self.is_diverged(at) {
                *liar.lock() = Some(member.status().id);
            }
            ready(hash(&member.reader().store().view(), own.revision, self.is_diverged(at)))
        };
        let ask = async |peer: kvorum_machine::Member| Answer {
            id: peer.id,
            is_voter: !peer.is_learner,
            reply: self.endpoint.ask(&peer, reply).await.flatten(),
        };
        let answers = join_all(self.members().into_iter().map(ask)).await;
        (Round { own_id: self.endpoint.me, own, answers }, liar.into_inner())
    }

    /// The hashes that the store of a member has computed for its last compactions.
    fn compaction_hashes(&self, machine: MachineId, member: &SimMember) -> Vec<CompactionHash> {
        let report = |HashResult { hash, compact_revision, revision }| {
            let hash = hash ^ u32::from(self.is_diverged(machine));
            CompactionHash { revision, compact_revision, hash }
        };
        member.reader().store().compaction_hashes().into_iter().map(report).collect()
    }

    async fn run_self_checks(&self) {
        let Endpoint { world, machine, .. } = &self.endpoint;
        let ask = async |peer: kvorum_machine::Member| {
            let reply = |at, member: SimMember| ready(self.compaction_hashes(at, &member));
            self.endpoint.ask(&peer, reply).await.unwrap_or_default()
        };
        let mut check = SelfCheck::default();
        while !world.is_over() {
            world.sleep(SELF_CHECK_INTERVAL).await;
            let own = self.compaction_hashes(*machine, &self.member);
            if !check.is_due(&own) {
                continue;
            }
            let mut voters = self.members();
            voters.retain(|member| !member.is_learner);
            let voters = join_all(voters.into_iter().map(&ask)).await;
            let before = check.differs_at;
            check.check(&own, &voters);
            let Some(revision) = check.differs_at.filter(|it| Some(*it) != before) else {
                continue;
            };
            // A sound member may suspect itself only beside a diverged one, and only if no majority shares its hash.
            let shares = |hashes: &&Vec<CompactionHash>| {
                hashes.iter().any(|it| it.revision == revision && own.contains(it))
            };
            if self.is_diverged(*machine) {
                world.count_fault("hashes: self-check fails");
            } else if self.diverged.is_none()
                || voters.iter().filter(shares).count() * 2 > voters.len()
            {
                world.record_error(format_args!("a sound member differs: {machine} at {revision}"));
            }
        }
    }

    fn members(&self) -> Vec<kvorum_machine::Member> {
        self.member.reader().members().to_vec()
    }

    fn is_diverged(&self, machine: MachineId) -> bool {
        self.diverged == Some(machine)
    }
}

/// The hash at a revision, 0 for the newest.
fn hash(view: &View, revision: i64, is_diverged: bool) -> Option<HashReply> {
    let HashResult { hash, compact_revision, .. } = view.hash(revision).ok()?;
    let hash = hash ^ u32::from(is_diverged);
    Some(HashReply { found: true, hash, compact_revision, revision: view.revision() })
}
