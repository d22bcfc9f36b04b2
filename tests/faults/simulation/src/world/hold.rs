//! Holds the faults as they are when their time is over, to see whether a majority that is left accepts writes.
//!
//! Machines that are down stay down, and links stay cut. Only slow disks and links recover. The writes end when every voter
//! of the majority has taken a write, or when there is no majority, or after the checker's bound.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_checkers::quorum::{Event, Situation};
use kvorum_consensus::ProposeError;
use kvorum_machine::CommandError;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::PutRequest;
use kvorum_types::MemberId;
use openraft_rt::AsyncRuntime;
use prost::Message;

use super::network::Contact;
use super::node::Node;
use super::{State, World, nanos};
use crate::location::Location;
use crate::machine_id::MachineId;
use crate::runtime::{GroupId, SimRuntime};
use crate::workload::connection::ClientWorld;

/// The pause between two rounds of writes.
const LOOK: Duration = Duration::from_millis(100);

/// The time limit of a write, in election timeouts.
const WRITE_ELECTIONS: u32 = 2;

/// A lease that does not exist. A put with it goes through the log like any other, and changes nothing that clients see.
const NO_LEASE: i64 = 0x7472_6961;

impl World {
    /// Holds the faults until [`World::release`], and records for the checker which members accept writes.
    pub async fn hold(&self) {
        self.shared.is_held.send_replace(true);
        self.state().links.speed_up_all();
        self.machines().into_iter().for_each(|id| self.set_slow(id, Duration::ZERO));
        while self.write_until_change().await {}
        self.record_for_quorum(Event::Began(Situation::default()));
    }

    /// Lets the faults be repaired.
    pub fn release(&self) {
        self.shared.is_held.send_replace(false);
    }

    /// Returns at once unless the faults are held.
    pub async fn wait_while_held(&self) {
        // The world keeps the sender.
        let _ = self.shared.is_held.subscribe().wait_for(|is_held| !is_held).await;
    }

    /// Sends a write through a member that changes nothing.
    pub async fn test_write(
        &self,
        via: MachineId,
        bytes: usize,
        time_max: Duration,
    ) -> Result<(), String> {
        let connection = self.connection(via).ok_or("the member does not run")?;
        let (key, value) = ("trial".into(), vec![b'x'; bytes].into());
        let request = PutRequest { key, value, lease: NO_LEASE, ..PutRequest::default() };
        let putting = connection.served.propose(CommandKind::Put, request.encode_to_vec().into());
        match SimRuntime::timeout(time_max, putting).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(ProposeError::Command(CommandError::LeaseNotFound | CommandError::Auth(_)))) => {
                Ok(())
            }
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {time_max:?}")),
        }
    }

    /// Writes through each voter of the majority until it has succeeded. True if the situation changes before.
    async fn write_until_change(&self) -> bool {
        let first = self.majority();
        let (situation, _) = &first;
        self.record(format_args!("the faults are held: {situation:?}"));
        self.record_for_quorum(Event::Began(situation.clone()));
        let mut waiting = situation.obliged();
        if !waiting.is_empty() {
            self.count_fault("majority held");
        }
        if !waiting.is_empty() && 2 * waiting.len() == situation.voters.len() {
            self.count_fault("majority held with the witness");
        }
        let deadline = self.now() + nanos(self.profile().writes_resume_within());
        let time_max = WRITE_ELECTIONS * self.profile().election_timeout;
        while !waiting.is_empty() && self.now() <= deadline {
            let writes = waiting.iter().map(|id| async move {
                let via = self.machine_of(MemberId(*id))?;
                self.test_write(via, 0, time_max).await.ok().map(|()| *id)
            });
            for id in join_all(writes).await.into_iter().flatten() {
                self.record_for_quorum(Event::Wrote(id));
                waiting.remove(&id);
            }
            self.sleep(LOOK).await;
            if self.majority() != first {
                return true;
            }
        }
        false
    }

    fn majority(&self) -> (Situation, Vec<GroupId>) {
        if !self.has_autopilot() {
            let state = self.state();
            return state
                .majority(self.location(), |connected| state.answered.situation(connected));
        }
        // No operator is told of the autopilot's changes. A voter is certain if all members know it as one.
        self.machines().into_iter().for_each(|id| self.see_log(id));
        let numbers = |voters: BTreeSet<MemberId>| voters.iter().map(|id| id.0).collect();
        let known: Vec<BTreeSet<u64>> = self.known_voters().into_iter().map(numbers).collect();
        let possible = known.iter().flatten().copied();
        let (voters, uncertain): (BTreeSet<u64>, BTreeSet<u64>) =
            possible.partition(|id| known.iter().all(|voters| voters.contains(id)));
        self.state().majority(self.location(), |connected| Situation {
            voters: voters.clone(),
            uncertain: uncertain.clone(),
            connected,
            ..Situation::default()
        })
    }

    fn record_for_quorum(&self, event: Event) {
        let now = self.now();
        self.state().quorum_events.push((now, event));
    }
}

impl State {
    /// The situation of the group that has to accept writes, with the runs of its members. No group if none has to.
    fn majority(
        &self,
        location: &Location,
        situation: impl Fn(BTreeSet<u64>) -> Situation,
    ) -> (Situation, Vec<GroupId>) {
        let groups =
            self.own_nodes().filter(|node| node.takes_part()).map(|node| self.group_of(node));
        let mut found = groups.filter(|group| self.is_sound(group)).map(|group| {
            let situation =
                situation(group.iter().filter_map(|node| Some(node.own_id()?.0)).collect());
            let witness = self.witness_for(location, &group, &situation.voters);
            (Situation { witness, ..situation }, group.iter().map(|node| node.group).collect())
        });
        found.find(|(situation, _)| !situation.obliged().is_empty()).unwrap_or_default()
    }

    /// The members that have any contact with one, directly or through others.
    fn group_of(&self, first: &Node) -> Vec<&Node> {
        let mut ids = BTreeSet::from([first.id]);
        for _ in self.own_nodes() {
            for node in self.own_nodes().filter(|node| node.takes_part()) {
                if ids.iter().any(|id| self.links.contact(*id, node.id) != Contact::None) {
                    ids.insert(node.id);
                }
            }
        }
        self.own_nodes().filter(|node| ids.contains(&node.id)).collect()
    }

    /// True if all members of a group are healthy and connected to each other. One that is still starting takes no
    /// connections, so it has to be able to open its own.
    fn is_sound(&self, group: &[&Node]) -> bool {
        let reaches = |node: &Node, other: &Node| {
            self.links.contact(node.id, other.id) == Contact::Good
                && (node.member.is_some() || !self.links.is_blocked((node.id, other.id)))
        };
        group.iter().all(|node| node.is_healthy() && group.iter().all(|other| reaches(node, other)))
    }
}
