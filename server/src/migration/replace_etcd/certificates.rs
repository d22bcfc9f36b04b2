//! Lets the user of `kvorum.service` read the certificates and keys that etcd has used.
//!
//! The files are not moved, so the scripts that renew them keep working. They also keep their owner and group, so etcd can
//! still read them on the way back. The access is an entry in each file's ACL.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Failure;
use super::systemctl::{Account, output};
use crate::storage::mounts::is_purged_with_etcd;

/// The directories that the sandbox of `kvorum.service` hides.
pub(super) const HIDDEN_DIRS: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// The files that the service needs and cannot read.
pub(super) struct Grants {
    account: Account,
    pub(super) files: Vec<PathBuf>,
}

impl Grants {
    /// Refuses files that the service could not rely on. Changes nothing.
    pub(super) fn plan(mut files: Vec<PathBuf>, account: Account) -> Result<Grants, Failure> {
        // etcd starts without a file for TLS if no URL uses it, and so does kvorum.
        files.retain(|file| file.exists());
        for file in &files {
            let real = file.canonicalize()?;
            let obstacle =
                if HIDDEN_DIRS.iter().any(|dir| file.starts_with(dir) || real.starts_with(dir)) {
                    "the sandbox of kvorum.service hides that directory"
                } else if is_purged_with_etcd(file) {
                    "purging the package etcd-server would delete it"
                } else {
                    continue;
                };
            let file = file.display();
            return Err(format!(
                "move {file}, to /etc/etcd for example, and restart etcd: {obstacle}"
            )
            .into());
        }
        files.retain(|file| !passes_test(account, "-r", file));
        if let Some(file) = files.first()
            && output(Command::new("setfacl").arg("--version")).is_err()
        {
            let file = file.display();
            return Err(format!(
                "the user kvorum cannot read {file}: allow that, or install the package acl"
            )
            .into());
        }
        Ok(Grants { account, files })
    }

    pub(super) fn apply(&self) -> Result<(), Failure> {
        let grant = |rights: &str, path: &Path| {
            let entry = format!("user:{}:{rights}", self.account.uid);
            output(Command::new("setfacl").args(["--modify", &entry]).arg(path)).map(drop)
        };
        for file in &self.files {
            let real = file.canonicalize()?;
            // A parent sorts before its children, so each directory is tested once its parent can be entered.
            let dirs: BTreeSet<&Path> =
                file.ancestors().skip(1).chain(real.ancestors().skip(1)).collect();
            for dir in dirs {
                if !passes_test(self.account, "-x", dir) {
                    grant("x", dir)?;
                }
            }
            if !passes_test(self.account, "-r", file) {
                grant("r", &real)?;
            }
        }
        Ok(())
    }
}

/// Asks the system, as the user of the service: groups and ACLs decide too.
pub(super) fn passes_test(account: Account, test: &str, path: &Path) -> bool {
    let mut command = Command::new("test");
    command.arg(test).arg(path).uid(account.uid).gid(account.gid).current_dir("/");
    output(&mut command).is_ok()
}
