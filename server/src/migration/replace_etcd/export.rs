//! Turns the data of a stopped kvorum into the data directory of an etcd.
//!
//! kvorum writes a backup in etcd's format, and etcd's own tool restores it: only that tool knows the log that its version expects.
//! Each run begins again from kvorum's files, which it only reads.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::{EtcdBackupWriter, EtcdData, ReadOptions};
use kvorum_machine::salvage::{Losses, Salvaged};
use kvorum_machine::{AlarmKind, Member, Progress};
use kvorum_policy::migration::host::Facts;
use kvorum_wal::Remains;

use super::Failure;
use super::etcd_dirs::{create_missing, put_in_place};
use super::plan::BACK;
use super::record::Record;
use super::systemctl::output;
use crate::migration::etcd_data::{self, members_flag};
use crate::storage::backup_file::write_backup;
use crate::storage::dirs::Dirs;

/// The directories for the work in progress, in kvorum's data directory and in etcd's.
const SCRATCH: &str = "kvorum.export";
const RESTORED: &str = "kvorum.restored";

/// `etcdutl`, or the `etcdctl` of versions up to 3.5, which restores too.
pub(super) struct RestoreTool(PathBuf);

impl RestoreTool {
    /// Prefers the tools beside etcd's program, which have its version.
    pub(super) fn find(record: &Record) -> Result<RestoreTool, Failure> {
        let search_path = std::env::var_os("PATH").unwrap_or_default();
        let dirs = record.program.parent().map(Path::to_owned).into_iter();
        let dirs = dirs.chain(std::env::split_paths(&search_path));
        // These names may be links to kvorum's own programs.
        let is_etcds = |tool: &PathBuf| {
            let real = tool.canonicalize().unwrap_or_default();
            real.file_name().is_some_and(|name| name.to_string_lossy().starts_with("etcd"))
        };
        let mut tools = dirs.flat_map(|dir| ["etcdutl", "etcdctl"].map(|name| dir.join(name)));
        let missing =
            "the way back needs etcd's etcdutl or etcdctl: install the package etcd-client";
        Ok(RestoreTool(tools.find(is_etcds).ok_or(missing)?))
    }
}

impl fmt::Display for RestoreTool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// Replaces the data in etcd's directory by kvorum's. Durable on return.
pub(super) fn to_etcd(dirs: &Dirs, record: &Record) -> Result<(), Failure> {
    outln!("restoring the data of {} into {}", dirs.data.display(), record.data_dir.display());
    let scratch = dirs.data.join(SCRATCH);
    let restored = record.data_dir.join(RESTORED);
    let clean = || [&scratch, &restored].map(|dir| fs::remove_dir_all(dir).is_ok());
    clean();
    let done =
        restore(dirs, record, &scratch, &restored).and_then(|()| put_in_place(record, &restored));
    clean();
    done
}

fn restore(dirs: &Dirs, record: &Record, scratch: &Path, restored: &Path) -> Result<(), Failure> {
    let disk = Arc::new(RealDisk::new());
    let tool = RestoreTool::find(record)?;
    disk.create_dir_all(scratch)?;
    let backup = scratch.join("for-etcd.db");
    let (own, members) = save_backup(dirs, scratch, &backup)?;
    record.refuse_added(members.iter().map(|member| member.name.as_str()))?;
    let data = EtcdData::open(disk.clone(), &backup, None)?;
    // Members that restore different data get different cluster ids, so they refuse each other. The digest of the file is no use
    // here, because it also covers the member's position in its log.
    let token = format!("kvorum-{}-{:x}", data.revision(), data.fingerprint()?);
    let listed = members.iter().map(|member| (member.name.as_str(), member.peer_urls.clone()));
    let mut command = Command::new(&tool.0);
    command.env_clear().env("ETCDCTL_API", "3").args(["snapshot", "restore"]).arg(&backup);
    command.args(["--name", &own.name, "--initial-advertise-peer-urls", &own.peer_urls.join(",")]);
    command.args(["--initial-cluster", &members_flag(listed), "--initial-cluster-token", &token]);
    create_missing(record)?;
    output(command.arg("--data-dir").arg(restored))?;
    let (found, _lock) = etcd_data::open(disk, restored, &ReadOptions::default())?;
    if found.revision() != data.revision() {
        return Err(format!(
            "{tool} has restored revision {}, not {}",
            found.revision(),
            data.revision()
        )
        .into());
    }
    outln!("restored revision {}", data.revision());
    Ok(())
}

/// Writes a backup in etcd's format, if the member's own disk shows that it has all writes. Returns this member, and all members.
fn save_backup(dirs: &Dirs, scratch: &Path, path: &Path) -> Result<(Member, Vec<Member>), Failure> {
    let disk = RealDisk::new();
    let summary = kvorum_wal::inspect::verify(&disk, &dirs.wal)?;
    let mut log = Remains::read(&disk, &dirs.wal)?;
    // Nothing in the scratch directory has to survive a crash.
    let unsynced = Arc::new(RealDisk::without_sync());
    let Salvaged { reader, pin, scratch: checkpoints, position, losses, .. } =
        kvorum_consensus::salvage(unsynced, &dirs.member, scratch, &mut log)?;
    if losses != Losses::default() || summary.last.is_some_and(|last| last.index > position.index) {
        return Err(
            "kvorum's data is corrupt: `kvorumctl doctor` and the log of the member say more"
                .into(),
        );
    }
    let members = reader.members().to_vec();
    let alarms = reader.alarms();
    let corrupt = alarms.iter().filter(|alarm| alarm.kind == AlarmKind::Corrupt);
    BACK.decide(&Facts {
        member_count: members.len(),
        learners: members.iter().filter(|it| it.is_learner).map(|it| it.name.clone()).collect(),
        alarms: corrupt.map(|alarm| alarm.member.0).collect(),
        unresponsive: None,
    })?;
    let own = members.iter().find(|member| member.id == summary.identity.member);
    let own = own.ok_or("this member has been removed from its cluster")?.clone();
    for (prefix, _) in reader.quotas().iter() {
        outln!(
            "Warning: etcd has no quotas by prefix: that of \"{}\" is dropped",
            prefix.escape_ascii()
        );
    }
    for role in reader.auth().state().privileged_roles() {
        outln!("Warning: etcd has no privileges: those of the role {role:?} are dropped");
    }
    let mut etcd_backup = EtcdBackupWriter::new(&checkpoints, pin);
    let mut backup = loop {
        if let Progress::Done(backup) = etcd_backup.step()? {
            break backup;
        }
    };
    write_backup(&disk, &mut backup, &path.with_added_extension("part"), path)?;
    Ok((own, members))
}
