//! `kvorum forget`: takes back a fact that a stopped member has recorded.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use kvorum_consensus::Fact;
use kvorum_disk::{LockError, RealDisk};

use super::inspect::find_dirs;
use super::process::Failure;
use crate::storage::dirs::DirsError;
use crate::storage::permissions::give_to_owner_of;

/// Make a stopped member forget one fact that it has recorded
///
/// No key and no log entry is deleted.
#[derive(Args, Debug)]
pub(super) struct Forget {
    /// The fact to forget
    fact: FactName,
    /// The data directory of a stopped member
    data_dir: PathBuf,
}

/// The word for each fact on the command line.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum FactName {
    /// A forced member has removed this one. Stop the forced cluster first, or this member yields to it again.
    Removal,
    /// An earlier run with autopilot could not use the data. The next start tries the data again.
    Damage,
    /// The last start had --force-new-cluster. Afterwards the flag takes effect once more, also with autopilot.
    Force,
    /// A peer had another history. The doctor may then advise to start that peer.
    SplitBrain,
    /// The cluster has had members at other peer URLs. The autopilot stops calling there.
    FormerAddresses,
    /// The log was last opened in another directory. For a copy of a member, which has its own log.
    WalLocation,
    /// The file member/witness is corrupt. The member then trusts any record that it finds in the location.
    Witness,
}

impl From<FactName> for Fact {
    fn from(name: FactName) -> Fact {
        match name {
            FactName::Removal => Fact::Removal,
            FactName::Damage => Fact::Corruption,
            FactName::Force => Fact::Force,
            FactName::SplitBrain => Fact::SplitBrain,
            FactName::FormerAddresses => Fact::FormerAddresses,
            FactName::WalLocation => Fact::WalLocation,
            FactName::Witness => Fact::Witness,
        }
    }
}

impl Forget {
    pub(super) async fn run(&self) -> Result<(), Failure> {
        let data_dir = &self.data_dir;
        let fact = Fact::from(self.fact);
        let word = self.fact.to_possible_value().expect("no fact is hidden");
        let name = word.get_name();
        // The log is not touched, and the recorded directory may be that of the running original of a copy.
        let dirs = find_dirs(data_dir, Some(&data_dir.join("member/wal")))?;
        if !dirs.member.is_dir() {
            return Err(format!("{} has no member", data_dir.display()).into());
        }
        let disk = Arc::new(RealDisk::new());
        let _locks = dirs.lock(&*disk).await.map_err(|error| match error {
            DirsError::Lock(LockError::Held { .. }) => format!("{error}: stop the member first"),
            other => other.to_string(),
        })?;
        let was_recorded = dirs.on(disk).forget(fact)?;
        // A file of root would keep the owner of the directory from starting the member.
        let _ = give_to_owner_of(&dirs.data, &dirs.member);
        match was_recorded {
            true => outln!("forgot `{name}`: `kvorum inspect` shows what the next start will do"),
            false => {
                outln!("{} has no record of `{name}`: nothing was changed", data_dir.display())
            }
        }
        if fact == Fact::Corruption && !was_recorded {
            outln!(
                "a corrupt log stays `damaged`: only if `kvorum inspect` shows that state, replace the member, or see `kvorum snapshot \
             salvage`"
            );
        }
        Ok(())
    }
}
