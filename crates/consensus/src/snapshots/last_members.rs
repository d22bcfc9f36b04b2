//! The members at the time when this one deleted its state. Without manifests, nothing else may name those that it has to ask
//! for a snapshot after a restart.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_machine::Member;

use crate::environment::Start;
use crate::peers::list_file::{self, PeerList};

/// The name of the file in the member's directory. It has the lines of a [`PeerList`].
pub(crate) const FILE: &str = "last-members";

/// Access to the file. All methods block.
#[derive(Clone)]
pub(crate) struct LastMembers {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl LastMembers {
    pub(crate) fn of<T>(start: &Start<T>) -> LastMembers {
        LastMembers { disk: start.disk.clone(), path: start.data_dir.join(FILE) }
    }

    /// Durable on return.
    pub(crate) fn save(&self, members: &[Member]) -> io::Result<()> {
        let list = members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
        list_file::write(&*self.disk, &self.path, &list)
    }

    /// Empty if the member has never deleted its state.
    pub(crate) fn load(&self) -> io::Result<PeerList> {
        list_file::read(&*self.disk, &self.path)
    }
}
