//! Creates a member of a new cluster from a state. Every restore and every conversion ends here.

use std::path::Path;
use std::sync::Arc;

use kvorum_consensus::{Bootstrap, BootstrapError, bootstrap_member};
use kvorum_disk::Disk;
use kvorum_machine::InitialState;

use crate::config::{MemberConfig, identity};

/// A member whose directories are empty.
pub(crate) struct NewMember<'a> {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) member_dir: &'a Path,
    pub(crate) wal_dir: &'a Path,
    pub(crate) wal: kvorum_wal::Options,
    pub(crate) bootstrap: Bootstrap,
}

impl NewMember<'_> {
    /// Writes its files. They are durable on return. The caller keeps a member from starting on incomplete ones.
    pub(crate) fn create(self, state: &dyn InitialState) -> Result<(), BootstrapError> {
        bootstrap_member(self.disk, self.member_dir, self.wal_dir, self.wal, state, self.bootstrap)
    }
}

/// The time of the last change in a backup file, in seconds since the Unix epoch. A file does not say when it was saved.
pub(crate) fn last_change_seconds(state: &dyn InitialState) -> Option<u64> {
    state.time_marks().last().map(|mark| mark.seconds).filter(|seconds| *seconds > 0)
}

/// The members of a new cluster, for people.
pub(crate) fn names(bootstrap: &Bootstrap) -> String {
    let members = bootstrap.members.iter();
    let names: Vec<String> = members
        .map(|member| format!("{}={} ({})", member.name, member.peer_urls.join(","), member.id))
        .collect();
    names.join(", ")
}

/// Ids and members of the new cluster. `marks` identify the restored state, so that members restored from different
/// backups, or with different settings, get different cluster ids.
pub(crate) fn bootstrap(config: &MemberConfig, marks: &[u64]) -> Bootstrap {
    let configured = config.bootstrap.identity(&config.name);
    Bootstrap {
        cluster: identity::restored_cluster_id(configured.cluster, marks),
        member: configured.member,
        members: configured.initial_members,
        bump_revision: 0,
        mark_compacted: false,
    }
}
