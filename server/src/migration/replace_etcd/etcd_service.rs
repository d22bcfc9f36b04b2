//! The etcd that a unit runs.
//!
//! Its settings are read from the process, and not from the unit's files. So they are the ones in effect, whether they came from
//! `DAEMON_ARGS`, an environment file, a drop-in or a wrapper script.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::Failure;
use super::etcd_settings::EtcdSettings;
use super::record::{Record, Stage};
use super::systemctl::Unit;
use crate::platform::{ServiceProcess, processes_in};

/// The path of the database in etcd's data directory.
const DATABASE: &str = "member/snap/db";

/// A running etcd.
pub(super) struct EtcdService {
    pub(super) settings: EtcdSettings,
    /// Not saved yet.
    pub(super) record: Record,
    pub(super) database_bytes: u64,
}

impl EtcdService {
    /// None if no process of the unit has a database of etcd open. Changes into etcd's working directory.
    pub(super) fn find(unit: Unit<'_>) -> Result<Option<EtcdService>, Failure> {
        let control_group = unit.property("ControlGroup")?;
        if control_group.is_empty() {
            return Ok(None);
        }
        let has_database = |process: &ServiceProcess| {
            process.open_files.iter().position(|(path, _)| path.ends_with(DATABASE))
        };
        let mut processes = processes_in(&control_group)?.into_iter();
        let Some((index, mut process)) = processes.find_map(|it| Some((has_database(&it)?, it)))
        else {
            return Ok(None);
        };
        let (database, opened) = process.open_files.swap_remove(index);
        if !database.metadata().is_ok_and(|it| (it.dev(), it.ino()) == (opened.dev(), opened.ino()))
        {
            return Err(format!(
                "{} has its own view of the files, as in a container: its {} is not this host's. Use kvorum's image, or `kvorum \
                 migrate`",
                unit.name,
                database.display()
            )
            .into());
        }
        let data_dir = database.ancestors().nth(3).unwrap_or(Path::new("/")).to_owned();
        std::env::set_current_dir(&process.working_dir)?;
        let settings = EtcdSettings::read(process.arguments, process.environment, &data_dir);
        let settings = settings.map_err(|error| {
            format!("kvorum cannot run with etcd's settings: {error}. Change them, and restart etcd first")
        })?;
        let wal_dir =
            settings.config.storage.wal_dir.as_ref().map(std::path::absolute).transpose()?;
        let record = Record {
            // The operator may have named an alias.
            unit: unit.property("Id")?,
            stage: Stage::Converting,
            program: process.program,
            data_dir,
            wal_dir,
            members: Vec::new(),
            cluster: None,
        };
        Ok(Some(EtcdService { settings, record, database_bytes: opened.len() }))
    }
}
