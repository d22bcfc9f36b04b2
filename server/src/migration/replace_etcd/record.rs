//! The drop-in that keeps etcd from starting, and that records how far the replacement is. See `docs/formats/replaced-etcd.md`.
//!
//! One file does both, so no interruption can leave etcd startable on old data while the record says that kvorum has newer data.
//!
//! The drop-in gives the unit a condition that fails. Masking the unit would not work for one in `/etc/systemd/system`, and would
//! keep every service with `Requires=etcd.service` from starting.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kvorum_disk::{Disk, RealDisk, write_atomically};
use kvorum_types::ClusterId;

use super::Failure;
use super::systemctl::{self, UNITS_DIR, Unit};

const FILE: &str = "replaced-by-kvorum.conf";
const FORMAT_VERSION: &str = "1";

/// The path of the current data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    /// etcd's directory has it, until kvorum's has a member.
    Converting,
    /// kvorum's directory has it. If that directory is empty, the data is missing, and etcd's is outdated all the same.
    Converted,
    /// etcd's directory has it again, once kvorum's has no member.
    Restored,
}

/// The etcd that kvorum replaces.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Record {
    pub(super) unit: String,
    pub(super) stage: Stage,
    pub(super) program: PathBuf,
    pub(super) data_dir: PathBuf,
    pub(super) wal_dir: Option<PathBuf>,
    /// The names of etcd's members. Only their hosts have an etcd to return to. Empty until etcd's data has been read.
    pub(super) members: Vec<String>,
    /// The id of the cluster that the conversion has written. None for a member that has joined instead.
    pub(super) cluster: Option<ClusterId>,
}

impl Record {
    /// The record of this host. There is at most one, since the host has one `kvorum.service`.
    pub(super) fn find() -> Result<Option<Record>, Failure> {
        for entry in fs::read_dir(UNITS_DIR)? {
            let dir = entry?.file_name().to_string_lossy().into_owned();
            let Some(unit) = dir.strip_suffix(".d").filter(|unit| path_of(unit).exists()) else {
                continue;
            };
            let record = Record::parse(unit, &fs::read_to_string(path_of(unit))?);
            let path = path_of(unit);
            let unknown = || format!("{} is corrupt, or from a newer kvorum", path.display());
            return Ok(Some(record.ok_or_else(unknown)?));
        }
        Ok(None)
    }

    pub(super) fn path(&self) -> PathBuf {
        path_of(&self.unit)
    }

    pub(super) fn unit(&self) -> Unit<'_> {
        Unit::named(&self.unit)
    }

    /// Refuses to go back with a member that was added after the replacement: etcd would count it, and might never get a quorum.
    pub(super) fn refuse_added<'a>(
        &self,
        mut names: impl Iterator<Item = &'a str>,
    ) -> Result<(), Failure> {
        let added = names.find(|name| !self.members.iter().any(|known| known == name));
        match added.map(|name| if name.is_empty() { "that has never started" } else { name }) {
            Some(name) => Err(format!(
                "the member {name} was added after the replacement, so its host has no etcd to return to: remove it with \
                 `kvorumctl member remove` first, and add it to etcd afterwards"
            )
            .into()),
            None => Ok(()),
        }
    }

    /// Records a stage, and keeps etcd from being started. Durable on return.
    pub(super) fn save(&mut self, stage: Stage) -> Result<(), Failure> {
        self.stage = stage;
        let path = self.path();
        let dir = path.parent().expect("the file is in a directory");
        let disk = RealDisk::new();
        fs::create_dir_all(dir)?;
        disk.sync_dir(Path::new(UNITS_DIR))?;
        write_atomically(&disk, &path, &[self.text().as_bytes()])?;
        // `systemctl cat` shows it to every user.
        fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        systemctl::reload()
    }

    /// Lets etcd start again, and starts it. Its directory must have the current data.
    pub(super) fn remove(self) -> Result<(), Failure> {
        // Enabled first, so that etcd starts at the next boot if this is interrupted after the removal.
        self.unit().enable()?;
        RealDisk::new().remove(&self.path())?;
        systemctl::reload()?;
        self.unit().enable()
    }

    fn text(&self) -> String {
        let Record { stage, program, data_dir, wal_dir, members, cluster, .. } = self;
        let members = members.iter().map(|name| format!("Member={name}\n"));
        let cluster = cluster.iter().map(|id| format!("Cluster={:x}\n", id.0));
        let wal_dir = wal_dir.iter().map(|dir| format!("WalDir={}\n", dir.display()));
        format!(
            "# kvorum has replaced this service, whose data is outdated. To return to etcd, run: kvorum replace-etcd back\n\
             [Unit]\nConditionPathExists=!{}\n\n\
             [X-Kvorum]\nFormatVersion={FORMAT_VERSION}\nStage={stage:?}\nProgram={}\nDataDir={}\n{}",
            self.path().display(),
            program.display(),
            data_dir.display(),
            wal_dir.chain(members).chain(cluster).collect::<String>()
        )
    }

    fn parse(unit: &str, text: &str) -> Option<Record> {
        let value =
            |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let stages = [Stage::Converting, Stage::Converted, Stage::Restored];
        value("FormatVersion").filter(|version| *version == FORMAT_VERSION)?;
        Some(Record {
            unit: unit.to_owned(),
            stage: stages
                .into_iter()
                .find(|stage| value("Stage") == Some(&format!("{stage:?}")))?,
            program: value("Program")?.into(),
            data_dir: value("DataDir")?.into(),
            wal_dir: value("WalDir").map(PathBuf::from),
            members: text
                .lines()
                .filter_map(|it| it.strip_prefix("Member="))
                .map(Into::into)
                .collect(),
            cluster: value("Cluster")
                .and_then(|id| u64::from_str_radix(id, 16).ok())
                .map(ClusterId),
        })
    }
}

fn path_of(unit: &str) -> PathBuf {
    Path::new(UNITS_DIR).join(format!("{unit}.d")).join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_has_the_documented_lines_and_another_version_is_not_guessed() {
        let page = include_str!("../../../../docs/formats/replaced-etcd.md");
        let text = page.split("```").nth(1).unwrap().strip_prefix("ini\n").unwrap();
        let record = Record::parse("etcd.service", text).unwrap();
        assert_eq!(record.stage, Stage::Converted);
        assert_eq!(record.text(), text);
        assert_eq!(Record::parse("etcd.service", &text.replace("Version=1", "Version=2")), None);
        assert_eq!(Record::parse("etcd.service", &text.replace("Stage=", "")), None);
    }

    #[test]
    fn the_record_of_version_0_5_0_is_read() {
        let text = include_str!(
            "../../../../tests/tests/scenarios/released/a8c712a/replaced-by-kvorum.conf"
        );
        let record = Record::parse("etcd.service", text).unwrap();
        assert_eq!((record.stage, record.members.len()), (Stage::Converted, 1));
        assert_eq!(record.text(), text);
    }
}
