//! Privileges: administrative rights that a role can have without being `root`.

use std::fmt;

/// A right to administer the cluster. No privilege allows a user to write keys, or to change users, roles or members.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum Privilege {
    /// Reads the doctor's findings, the status of backups, and usage. It reveals the names and sizes of keys, but no values.
    Monitor,
    /// Compacts, defragments, disarms the NOSPACE alarm, and moves the leader.
    Maintain,
    /// Takes snapshots and starts backups. A snapshot reveals all data, including the hashes of passwords.
    Backup,
}

impl Privilege {
    /// All privileges, in the order in which they are listed.
    pub const ALL: [Privilege; 3] = [Privilege::Monitor, Privilege::Maintain, Privilege::Backup];

    /// The name on the command line and in requests.
    pub fn name(self) -> &'static str {
        match self {
            Privilege::Monitor => "monitor",
            Privilege::Maintain => "maintain",
            Privilege::Backup => "backup",
        }
    }

    /// The privilege with this name.
    pub fn from_name(name: &str) -> Option<Privilege> {
        Privilege::ALL.into_iter().find(|privilege| privilege.name() == name)
    }

    /// The number in log entries and checkpoints.
    pub fn number(self) -> i32 {
        match self {
            Privilege::Monitor => 1,
            Privilege::Maintain => 2,
            Privilege::Backup => 3,
        }
    }

    /// The privilege with this number.
    pub fn from_number(number: i32) -> Option<Privilege> {
        Privilege::ALL.into_iter().find(|privilege| privilege.number() == number)
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
