//! Keeps in touch with a forced cluster that has removed this member.
//!
//! The forced member may be replaced before this one has yielded, and that cluster calls nobody. So a refusal names its
//! members, and this member asks them too for as long as it has no leader.
//!
//! Only addresses are saved, and never the refusal: the operator may have given the forced cluster up since.

use std::io;

use futures_util::future::join_all;

use crate::environment::{Environment, SmallFile};
use crate::peers::list_file::{self, PeerList};
use crate::raft::RaftMember;
use crate::storage::Transfers;

/// The file with the list.
pub(crate) const FILE: &str = "forced-peers";

/// The members of a forced cluster that this member's log does not name.
#[derive(Clone)]
pub(crate) struct ForcedPeers {
    file: SmallFile,
    list: PeerList,
}

impl ForcedPeers {
    pub(crate) fn load(file: SmallFile) -> io::Result<ForcedPeers> {
        Ok(ForcedPeers { list: list_file::read(&*file.disk, &file.path)?, file })
    }

    /// Takes over the members from the last refusal, or forgets all if this member has a leader.
    pub(super) async fn update<E: Environment>(
        &mut self,
        raft: &RaftMember<E>,
        transfers: &Transfers,
    ) {
        let named = raft.peers.refusals.forced_peers.lock().take();
        let mut list = named.unwrap_or_else(|| self.list.clone());
        // The autopilot asks at the addresses that it knows, and could join at no other.
        let is_needed = raft.leader().is_none() && raft.settings.autopilot.is_none();
        list.retain(|id, _| is_needed && !raft.has_member(*id));
        if list == self.list {
            return;
        }
        self.list = list;
        let copy = self.clone();
        let saving = Box::pin(transfers.run(move || copy.save()));
        if let Ok(Ok(Err(error)) | Err(error)) = E::timeout(raft.election_timeout(), saving).await {
            tracing::warn!(
                %error,
                "cannot save the members of a forced cluster: check the disk; after a restart this member may not learn of \
                 its removal"
            );
        }
    }

    /// Asks each whether it refuses this member. That counts only once the forced member has left their cluster. Until
    /// then, an operator ends the force by stopping that one.
    pub(super) async fn ask<E: Environment>(&self, raft: &RaftMember<E>) {
        let dialer = &raft.peers.dialer;
        let is_peer = |id| raft.has_member(id);
        join_all(
            self.list
                .iter()
                .map(|(id, urls)| dialer.ask_forced_peer::<E::Runtime>(*id, urls, is_peer)),
        )
        .await;
    }

    fn save(&self) -> io::Result<()> {
        match self.list.is_empty() {
            true => self.file.remove(),
            false => list_file::write(&*self.file.disk, &self.file.path, &self.list),
        }
    }
}
