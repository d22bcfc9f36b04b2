//! Opens the log of a starting member, and the files that belong to its identity.
//!
//! A start that was refused or killed may leave an unused log. It counts as no log: the member is admitted anew
//! (`admission`), and may take another identity (`identity`).

use std::sync::Arc;

use kvorum_disk::remove_if_empty;
use kvorum_machine::{Layout, LogEvidence};
use kvorum_wal::Wal;

use super::member_files::{JOINED, RESTORING};
use super::set_aside::OldData;
use super::{conversion, newcomer, peer_list, wal_location};
use crate::environment::{
    Environment, MemberSetup, Settings, StartError, disk_error, random, small_file,
};
use crate::health::{StartRecords, start_records};
use crate::membership::removal;
use crate::peers::list_file::PeerList;

/// The open log of a member, and its other files.
pub(crate) struct Directory {
    pub(crate) wal: Wal,
    pub(crate) starts: Arc<StartRecords>,
    pub(crate) peer_list: PeerList,
    /// True if the member has neither voted nor held an entry, as far as its log knows.
    pub(crate) is_unused: bool,
}

/// Opens the log, or creates it. A log that lacks what the state has applied is refused, and nothing is changed.
pub(crate) fn open<E: Environment>(
    setup: &MemberSetup<E::Transport>,
) -> Result<Directory, StartError> {
    let MemberSetup { disk, data_dir, wal_dir, settings: Settings { cluster, id, .. }, .. } = setup;
    // Everything that refuses the directory comes before the log is opened, which would create one.
    wal_location::check(&**disk, data_dir, wal_dir)?;
    let old_data = OldData { disk: &**disk, member_dir: data_dir, wal_dir };
    old_data.finish_interrupted().map_err(disk_error)?;
    wal_location::check_present(&**disk, data_dir, wal_dir)?;
    let evidence = LogEvidence::read(&**disk, data_dir)?;
    conversion::check(&**disk, data_dir, wal_dir)?;
    let owner = kvorum_wal::identity(&**disk, wal_dir)?.map(|found| (found.cluster, found.member));
    let marker = data_dir.join(removal::MARKER);
    let is_blank = kvorum_wal::is_unused(&**disk, wal_dir)?;
    if is_blank && owner != Some((*cluster, *id)) {
        if evidence.has_state() {
            return Err(wal_location::missing(wal_dir));
        }
        // These files are about the identity that an earlier start had.
        small_file::remove(&**disk, &data_dir.join(JOINED)).map_err(disk_error)?;
        small_file::remove(&**disk, &marker).map_err(disk_error)?;
        if owner.is_some() {
            // Beside this directory, a start that is killed before it has a new log would count as having lost one.
            let state_dir = Layout { dir: data_dir.clone() }.state();
            remove_if_empty(&**disk, &state_dir).map_err(disk_error)?;
        }
        kvorum_wal::discard_unused(&**disk, wal_dir)?;
    }
    removal::check_marker(&**disk, data_dir)?;
    if setup.settings.force_new_cluster {
        newcomer::clear_unusable(&**disk, data_dir).map_err(disk_error)?;
    }
    let peer_list = peer_list::load(setup);
    let random = random::<E::Runtime>();
    let load_starts = |is_new| {
        StartRecords::load(disk.clone(), data_dir, is_new, is_blank, random).map_err(disk_error)
    };
    // No start may find a new log beside the directory id of one that was wiped. Otherwise the file comes after the log:
    // the autopilot takes it for a sign that there was one.
    if owner.is_none() && disk.exists(&start_records::path(data_dir)).map_err(disk_error)? {
        load_starts(true)?;
    }
    let options = setup.wal.clone();
    let synced_index = evidence.synced_index();
    let wal = kvorum_wal::open_synced(disk.clone(), wal_dir, *cluster, *id, options, synced_index)?;
    let starts = load_starts(false)?;
    wal_location::record(&**disk, data_dir, wal_dir, wal.recovered.identity).map_err(disk_error)?;
    if evidence.has_state() {
        // A start without autopilot has come upon a restore that was complete. From now on its data is in use.
        small_file::remove(&**disk, &data_dir.join(RESTORING)).map_err(disk_error)?;
    }
    if let Some(torn) = &wal.recovered.torn {
        tracing::warn!(
            segment = torn.segment,
            offset = torn.offset,
            bytes = torn.bytes,
            "the log ended in an incomplete write, as after a crash: removed that write, no action needed"
        );
    }
    let has_voted = wal.recovered.vote.is_some_and(|vote| vote.term > 0);
    let is_unused = !has_voted && wal.recovered.last.or(wal.recovered.purged).is_none();
    Ok(Directory { wal, starts: Arc::new(starts), peer_list, is_unused })
}
