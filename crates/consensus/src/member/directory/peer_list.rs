//! The peer list given to a joining member, saved in its data directory.
//!
//! Until the member has a log, nobody sends it the members again. It may be removed from the cluster before that. With
//! the saved list it can ask its peers after a restart, and does not wait forever.

use std::io;
use std::path::Path;

use kvorum_disk::Disk;
use kvorum_wal::OpenError;

use super::member_files::JOINED;
use crate::environment::MemberSetup;
use crate::peers::list_file::{PeerList, read, write};

/// The peer list from the operator's settings, or else the saved one from when the member joined.
pub(crate) fn load<T>(setup: &MemberSetup<T>) -> PeerList {
    let settings = &setup.settings;
    let members = settings.initial_members.iter();
    let peer_list: PeerList = members.map(|member| (member.id, member.peer_urls.clone())).collect();
    // With autopilot, the settings of a later start have no ids.
    if settings.initialise && settings.autopilot.is_none() {
        return peer_list;
    }
    let path = setup.data_dir.join(JOINED);
    let warn = |error: &io::Error| {
        tracing::warn!(
            member = %settings.id,
            %error,
            path = %path.display(),
            "cannot read or save the peer list: check the disk; without the list, a removed member may wait for a \
             leader forever"
        );
    };
    if peer_list.is_empty() {
        return read(&*setup.disk, &path).inspect_err(warn).unwrap_or_default();
    }
    let _ = write(&*setup.disk, &path, &peer_list).inspect_err(warn);
    peer_list
}

/// True if a member has joined a cluster in this directory.
pub(crate) fn is_saved(disk: &dyn Disk, dir: &Path) -> Result<bool, OpenError> {
    let path = dir.join(JOINED);
    disk.exists(&path).map_err(|source| OpenError::Io { path, source })
}
