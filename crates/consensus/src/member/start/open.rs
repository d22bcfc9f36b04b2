//! Opens the log under the ids that the start has chosen, and reads the files that belong to these ids.

use std::io;
use std::sync::Arc;

use kvorum_disk::remove_if_empty;
use kvorum_machine::{Layout, Machine};
use kvorum_policy::lifecycle::State;
use kvorum_types::MemberId;
use kvorum_wal::Wal;

use crate::environment::{Environment, MemberSetup, Settings, StartError, file_error, random};
use crate::health::{StartRecords, Starts};
use crate::member::files::formats::{
    FORCED_PEERS, ID, JOINED, KNOWN_URLS, LAST_MEMBERS, LIFECYCLE, MEMBERS_WITH_DATA, OUTDATED,
    REMOVED, RESTORING, STARTS, UNUSABLE, WAL_LOCATION,
};
use crate::member::files::{Directory, Found};
use crate::member::offline;
use crate::membership::autopilot::KnownUrls;
use crate::peers::PeerList;
use crate::peers::messages::membership;

/// The open log of a member, and what its directory says.
pub(crate) struct OpenLog {
    pub(crate) wal: Wal,
    pub(crate) state: State,
    pub(crate) starts: Arc<StartRecords>,
}

/// Opens the log, or creates it. A log that lacks what the state has applied is refused, and nothing is changed.
pub(crate) fn open_log<E: Environment>(
    directory: &Directory,
    setup: &MemberSetup<E::Transport>,
) -> Result<OpenLog, StartError> {
    let Directory { disk, member_dir, wal_dir } = directory;
    let Settings { cluster, id, initialise, .. } = setup.settings;

    // Everything that refuses the directory comes before the log is opened, which would create one.
    let Found { state, ids, error } = directory.examine()?;
    if let Some(error) = error {
        return Err(error);
    }
    offline::check_layout(&**disk, member_dir, wal_dir)?;

    // A member without data may start under new ids. The files about its earlier ids, even a removal, then no longer apply.
    let has_same_ids = ids.map(|it| (it.cluster, it.member)) == Some((cluster, id));
    if state.is_without_data() && !has_same_ids {
        forget_earlier_id(directory, ids.is_some()).map_err(file_error)?;
        kvorum_wal::discard_unused(&**disk, wal_dir)?;
    } else if directory.has(&REMOVED).map_err(file_error)? {
        return Err(StartError::Removed);
    }

    // A new log gets a new directory id, by which the peers notice that this member's disk was wiped.
    let stored = directory.read(&STARTS).map_err(file_error)?;
    let is_starts_file_corrupt = stored == Some(None);
    let mut starts = stored.clone().flatten().unwrap_or_default();
    let needs_new_id = ids.is_none() || starts.directory_id == 0;
    if needs_new_id {
        starts.directory_id = random::<E::Runtime>().max(1);
    }
    let save_starts = |starts: &Starts| directory.write(&STARTS, &Some(starts.clone()));
    // No start may find a new log beside the directory id of one that was wiped. Otherwise the file comes after the log,
    // because the autopilot takes it for a sign that there was a log.
    if ids.is_none() && stored.is_some() {
        save_starts(&starts).map_err(file_error)?;
    }
    save_peer_list(directory, &setup.settings);

    // Open or create the log. It must reach the newest entry that the state knows to be synced.
    let synced_index = kvorum_upgrade::log_evidence(&**disk, member_dir)?.synced_index();
    let options = setup.wal.clone();
    let wal = kvorum_wal::open_synced(disk.clone(), wal_dir, cluster, id, options, synced_index)?;
    if needs_new_id && state.is_without_data() {
        save_starts(&starts).map_err(file_error)?;
    } else if is_starts_file_corrupt {
        // This only ends the warning about the corrupt file, so a failure stops no start.
        drop(save_starts(&starts));
    }
    warn_if_torn(&wal);
    end_restore_unless_repeated(directory, &setup.settings, &state).map_err(file_error)?;

    // The log decides the state: without a vote or an entry this is still a first start, however often it was tried.
    let has_voted = wal.recovered.vote.is_some_and(|vote| vote.term > 0);
    let is_unused = !has_voted && wal.recovered.last.or(wal.recovered.purged).is_none();
    let state = match state {
        _ if is_unused && initialise => State::Bootstrapping,
        _ if is_unused => State::Joining,
        State::Outdated { .. } | State::Forced => state,
        _ => State::Member,
    };

    // Bring the directory in line with that state, for the next start.
    directory.record_wal_location(wal.recovered.identity).map_err(file_error)?;
    remove_stale_files(directory, &state).map_err(file_error)?;
    Ok(OpenLog { wal, state, starts: Arc::new(StartRecords::new(starts)) })
}

/// The peers of a member whose state may not name them: those in the settings, or else those that it has joined with.
///
/// The saved list only helps a member without data, so a file that cannot be read stops no start.
pub(crate) fn peer_list(directory: &Directory, settings: &Settings) -> PeerList {
    match settings.initial_members.is_empty() {
        true => directory.read(&JOINED).ok().flatten().unwrap_or_default(),
        false => initial_peers(settings),
    }
}

/// The members at the time when this member deleted its state to make space for a snapshot.
pub(crate) fn last_members(directory: &Directory) -> io::Result<PeerList> {
    Ok(directory.read(&LAST_MEMBERS)?.unwrap_or_default())
}

/// Refuses to start if the state says that this member was removed, and that its vote counts for no majority any more.
pub(crate) fn check_not_removed(machine: &Machine, me: MemberId) -> Result<(), StartError> {
    let has_left = || match machine.membership().map(|(_, it)| membership::decode(it)) {
        Some(Ok(membership)) => membership.get_node(&me.0).is_none(),
        Some(Err(_)) | None => false,
    };
    if machine.reader().removed().contains(&me) && has_left() {
        Err(StartError::Removed)
    } else {
        Ok(())
    }
}

/// True if the state has not applied the end of the attempt of an automatic restore.
pub(crate) fn is_in_attempt(machine: &Machine) -> bool {
    let applied = machine.membership().and_then(|(_, it)| membership::decode(it).ok());
    applied.is_some_and(|it| membership::is_attempt(&it))
}

/// Records that a member continues alone, from its own data. It forgets the URLs of its former peers, because it may be a
/// copy, and they the original's.
pub(crate) fn record_force(directory: &Directory) -> io::Result<()> {
    directory.remove(&OUTDATED)?;
    directory.remove(&LAST_MEMBERS)?;
    directory.write(&KNOWN_URLS, &KnownUrls { urls: Vec::new(), is_forced: true })
}

/// Deletes the files about the id that an earlier start had. That start left no data.
fn forget_earlier_id(directory: &Directory, has_log: bool) -> io::Result<()> {
    directory.remove(&JOINED)?;
    directory.remove(&REMOVED)?;
    directory.remove(&WAL_LOCATION)?;
    if has_log {
        // Beside this directory, a start that is killed before it has a new log would count as having lost one.
        let state_dir = Layout { dir: directory.member_dir.clone() }.state();
        remove_if_empty(&*directory.disk, &state_dir)?;
    }
    Ok(())
}

/// Warns if recovery has cut an incomplete write from the end of the log.
fn warn_if_torn(wal: &Wal) {
    if let Some(torn) = &wal.recovered.torn {
        tracing::warn!(
            segment = torn.segment,
            offset = torn.offset,
            bytes = torn.bytes,
            "the log ended in an incomplete write, as after a crash: removed that write, no action needed"
        );
    }
}

/// Deletes the file that marks a restore as unfinished, unless the autopilot may still repeat that restore. With any other
/// start, the operator has taken the restored data over.
fn end_restore_unless_repeated(
    directory: &Directory,
    settings: &Settings,
    state: &State,
) -> io::Result<()> {
    let has_autopilot = settings.autopilot.is_some() && !settings.force_new_cluster;
    let may_repeat = has_autopilot && matches!(state, State::Restoring { .. });
    if may_repeat { Ok(()) } else { directory.remove(&RESTORING) }
}

/// Deletes the files of other states, so that the directory says what the running member is.
fn remove_stale_files(directory: &Directory, state: &State) -> io::Result<()> {
    directory.remove(&UNUSABLE)?;
    // These files do no harm if they stay as they are, and the member has to start on a full disk too.
    if !state.is_without_data() {
        drop(directory.remove(&MEMBERS_WITH_DATA));
    }
    let lists = [&JOINED, &FORCED_PEERS, &LAST_MEMBERS].map(|list| directory.repair(list));
    drop((
        lists,
        directory.repair(&ID),
        directory.repair(&KNOWN_URLS),
        directory.repair(&LIFECYCLE),
    ));
    match state {
        State::Outdated { .. } => Ok(()),
        _ => directory.remove(&OUTDATED),
    }
}

/// Saves the peers of a member whose flags will not give their ids again: one that joins, or one with autopilot.
fn save_peer_list(directory: &Directory, settings: &Settings) {
    let follows_from_flags = settings.initialise && settings.autopilot.is_none();
    if !follows_from_flags
        && !settings.initial_members.is_empty()
        && let Err(error) = directory.write(&JOINED, &initial_peers(settings))
    {
        tracing::warn!(
            member = %settings.id,
            %error,
            "cannot save the peer list: check the disk; without the list, a removed member may wait for a leader forever"
        );
    }
}

fn initial_peers(settings: &Settings) -> PeerList {
    settings.initial_members.iter().map(|member| (member.id, member.peer_urls.clone())).collect()
}
