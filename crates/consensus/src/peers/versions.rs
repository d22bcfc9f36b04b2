//! Cluster versions: the ones that the other members announce, and the one of the cluster.
//!
//! [`kvorum_machine::cluster_version`] explains the term. Members probe each other every quarter of an election timeout
//! (`health::peer_health`). Both the probe and its answer carry the newest cluster version that the sender understands.
//!
//! Commands depend on the cluster version, which is replicated. The member that first needs a command of a higher
//! version proposes to raise it. If the previous release lacks that version, every member, voter or learner, must have
//! announced it lately. Otherwise the command is refused, and the error names the member. So an upgrade alone changes
//! nothing that the previous release cannot read.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_machine::{Member, cluster_version};
use kvorum_types::MemberId;
use parking_lot::Mutex;

use crate::environment::ProposeError;

/// The newest cluster version that each other member has announced.
#[derive(Default)]
pub(crate) struct Versions {
    announced: Mutex<BTreeMap<MemberId, Announcement>>,
}

#[derive(Clone, Copy)]
struct Announcement {
    version: u32,
    /// Time by the clock of [`LeadershipTracker`](crate::raft::LeadershipTracker).
    at: Duration,
}

impl Versions {
    /// Records the cluster version that a member has announced.
    pub(crate) fn announce(&self, id: MemberId, version: u32, now: Duration) {
        self.announced.lock().insert(id, Announcement { version, at: now });
    }

    /// Checks whether the cluster version can rise to `version`. The error names the first of the `others` that is too
    /// old, or that has not announced a cluster version since `since`.
    pub(crate) fn check(
        &self,
        others: &[Member],
        version: u32,
        since: Duration,
    ) -> Result<(), ProposeError> {
        let announced = self.announced.lock();
        for other in others {
            let member = other.id;
            let name = other.name.clone();
            // An old announcement proves nothing: the member may have been downgraded since.
            match announced.get(&member) {
                Some(last) if last.at >= since && last.version >= version => {}
                Some(last) if last.at >= since => {
                    let first_version = cluster_version::first_version(version);
                    return Err(ProposeError::MemberTooOld { member, name, first_version });
                }
                Some(_) | None => return Err(ProposeError::MemberUnresponsive { member, name }),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: MemberId = MemberId(1);
    const NEW: MemberId = MemberId(2);

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn member(id: MemberId) -> Member {
        Member { id, name: format!("m{}", id.0), ..Member::default() }
    }

    #[test]
    fn the_cluster_version_rises_only_when_every_member_has_announced_it_lately() {
        let versions = Versions::default();
        let others = [member(OLD), member(NEW)];
        let named = |found: Result<(), ProposeError>| match found {
            Ok(()) => "nobody".to_owned(),
            Err(ProposeError::MemberTooOld { name, .. }) => format!("{name} is too old"),
            Err(ProposeError::MemberUnresponsive { name, .. }) => format!("{name} is unresponsive"),
            Err(other) => panic!("{other}"),
        };
        let check = |since| named(versions.check(&others, 1, seconds(since)));
        assert_eq!(check(0), "m1 is unresponsive");
        versions.announce(OLD, 0, seconds(10));
        versions.announce(NEW, 1, seconds(10));
        assert_eq!(check(9), "m1 is too old");
        versions.announce(OLD, 1, seconds(11));
        assert_eq!(check(9), "nobody");
        assert_eq!(check(11), "m2 is unresponsive", "what it said is too long ago");
        versions.announce(NEW, 0, seconds(12));
        assert_eq!(check(9), "m2 is too old", "an older version was started again");
    }
}
