//! The peers and the history that a member still knows after it has lost its state.
//!
//! Both come from the log, from the headers of damaged checkpoints, and from the small files beside them.

use kvorum_machine::{Checkpoints, Leadership};
use kvorum_types::MemberId;
use kvorum_wal::Log;

use crate::environment::{Settings, StartError, disk_error};
use crate::member::lifecycle::{Directory, open};
use crate::member::replay;
use crate::member::startup_workers::StartupWorkers;
use crate::peers::messages::{Entry, Membership, Payload, membership};
use crate::peers::{History, PeerList};

/// The knowledge of a member without a state.
pub(super) struct Remains {
    /// The other members, which may be asked for a snapshot.
    pub(super) peers: PeerList,
    /// The voters. Empty if no configuration is left that names this member.
    pub(super) voters: Vec<MemberId>,
    /// The history of the committed part of the log.
    pub(super) history: History,
}

impl Remains {
    /// Reads all sources, the oldest first.
    pub(super) async fn read(
        settings: &Settings,
        directory: &Directory,
        checkpoints: &Checkpoints,
        log: &Log,
        startup: &mut StartupWorkers,
    ) -> Result<Remains, StartError> {
        // A force has removed all the members that this one has started with. They may run on as another cluster.
        let mut peers = match directory.was_ever_forced()? {
            true => PeerList::new(),
            false => open::peer_list(directory, settings),
        };
        peers.extend(open::last_members(directory).map_err(disk_error)?);
        let mut remains = Remains { peers, voters: Vec::new(), history: History::default() };
        for stored in checkpoints.memberships().into_iter().flat_map(membership::decode) {
            remains.take_configuration(settings.id, &stored);
        }

        // The first entry of a term may be purged, or be of a version that drew no leadership id. The id is 0 then.
        let mut leaderships = Vec::from_iter(log.purged().map(|first| Leadership { first, id: 0 }));
        let visit = |entry: Entry| {
            let first = entry.position();
            if leaderships.last().is_none_or(|last| last.first.term != first.term) {
                let id = if let Payload::Leadership(id) = entry.payload { id } else { 0 };
                leaderships.push(Leadership { first, id });
            }
            if let Payload::Membership(logged) = &entry.payload {
                remains.take_configuration(settings.id, logged);
            }
        };
        replay::scan(log, log.first_index().unwrap_or(u64::MAX), startup, visit).await?;
        let committed = log.committed().filter(|at| log.term_at(at.index) == Some(at.term));
        remains.history = History::new(committed.max(log.purged()), leaderships);
        remains.peers.remove(&settings.id);
        Ok(remains)
    }

    /// A configuration that names this member replaces all earlier knowledge of the peers. Any other may be from before this
    /// member has joined, so it only adds to that knowledge.
    fn take_configuration(&mut self, me: MemberId, configuration: &Membership) {
        if configuration.get_node(&me.0).is_some() {
            self.peers.clear();
            self.voters = membership::voters(configuration).collect();
        }
        let members = membership::members(configuration);
        self.peers.extend(members.map(|(id, node)| (MemberId(*id), node.peer_urls.clone())));
    }
}
