//! Decides under which ids a member with autopilot starts.
//!
//! A member with a usable log keeps its ids. Any other is a **newcomer**. It draws a random id, and asks its peers until one
//! of these holds:
//!
//! | the peers' answer | the newcomer |
//! |---|---|
//! | its id is listed | starts under it. The leader lists it in place of its predecessor (`autopilot::joins`) |
//! | every initial member is empty, and offers its id | bootstraps a cluster of these ids |
//!
//! If the cluster is to be restored, the first name alone bootstraps it, from a backup. The others then find their ids listed.
//! A member that must not start empty ([`Autopilot::may_start_empty`]) offers its id for a restore only.
//!
//! Members of a running cluster call at the addresses that it has had (`autopilot::announcements`). A newcomer that is called
//! offers nothing, and asks the caller if none of its listed peers is a member.
//!
//! A wiped member draws another id, so it never votes under one whose votes it has forgotten. Data that it cannot use stays
//! untouched until its new id is listed. Until then it counts as a member with data, which rules a bootstrap out.
//!
//! The id of a new cluster follows from the offers. So all initial members reach the same result without a coordinator, and
//! the next bootstrap at the same addresses has another one.

mod holders;
mod identify;
mod lobby;
mod search;
mod small_files;
mod verdict;

use std::io;
use std::path::Path;
use std::time::Duration;

use kvorum_disk::Disk;
use kvorum_proto::peer::{JoinReply, Newcomer};

use super::Identity;
use crate::environment::{Autopilot, Decision, StartError};
use crate::membership::autopilot::Orchestrator;

pub use self::identify::identify_by_autopilot;
pub use self::lobby::Lobby;
pub(super) use self::verdict::clear_unusable;
pub use self::verdict::{can_rejoin, is_cured_by_restart, prepare_rejoin};

/// A starting member with autopilot.
pub struct Arrival<'a> {
    /// Its disk.
    pub disk: &'a dyn Disk,
    /// The directory of its state.
    pub member_dir: &'a Path,
    /// The directory of its log.
    pub wal_dir: &'a Path,
    /// Its settings.
    pub autopilot: &'a Autopilot,
    /// Its election timeout.
    pub election_timeout: Duration,
    /// The error of its start on this data, if [`can_rejoin`] holds for it.
    pub failure: Option<&'a StartError>,
    /// Answers its peers meanwhile.
    pub lobby: &'a Lobby,
}

/// The way to the peers of a newcomer, and to its operator.
pub trait JoinPeers: Sync {
    /// Sends the request to the member at a URL, with a time limit.
    fn ask(
        &self,
        url: &str,
        newcomer: Newcomer,
    ) -> impl Future<Output = io::Result<JoinReply>> + Send;

    /// Creates the files of this member of a new cluster from a backup, if [`Autopilot::restores`]. Fails with the reason.
    /// With `needs_backup` it fails without a backup, whatever the operator allows.
    fn restore(
        &self,
        _identity: &Identity,
        _needs_backup: bool,
    ) -> impl Future<Output = Result<(), String>> + Send {
        async { Err("this program reads no backups".to_owned()) }
    }

    /// The system that runs the members, if this one may ask it.
    fn orchestrator(&self) -> Option<&dyn Orchestrator> {
        None
    }

    /// Counts a decision.
    fn count(&self, decision: Decision);

    /// Shows what the newcomer waits for.
    fn show_wait(&self, reason: &str);
}
