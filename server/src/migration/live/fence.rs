//! The fence: the alarm that makes the etcd refuse writes.
//!
//! Each attempt at a take-over has a fence with an id of its own. So a late request that lifts an earlier fence, perhaps
//! from an earlier leader, cannot lift the one of a take-over that has succeeded.

use kvorum_types::ClusterId;
use tracing::info;

use super::error::Result;
use super::remote::Remote;
use super::target::Target;

/// The bits of a fence's id that tell attempts apart. The others are those of the new cluster's id.
const ATTEMPT_BITS: u64 = 0xffff;

/// The id of the fence for a new attempt.
pub(super) fn new_id(cluster: ClusterId) -> u64 {
    (cluster.0 & !ATTEMPT_BITS) | (rand::random::<u64>() & ATTEMPT_BITS)
}

pub(super) fn is_of(cluster: ClusterId, alarm_member: u64) -> bool {
    (cluster.0 ^ alarm_member) & !ATTEMPT_BITS == 0
}

/// Lifts the fences among these alarms of the etcd, which take-overs that failed have left.
pub(super) async fn lift(etcd: &Remote, target: &Target, alarm_members: Vec<u64>) -> Result<()> {
    for id in alarm_members.into_iter().filter(|id| is_of(target.cluster(), *id)) {
        // No later leader can have raised it: this one still leads after it was listed.
        target.flush().await?;
        target.check_following()?;
        etcd.end_alarm(id).await?;
        info!("an earlier take-over was interrupted: the etcd takes writes again");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_knows_its_fences_and_that_of_version_0_2_0() {
        let cluster = ClusterId(0x1234_5678_9abc_def0);
        assert!(is_of(cluster, new_id(cluster)));
        assert!(is_of(cluster, cluster.0));
        assert!(!is_of(cluster, new_id(ClusterId(0x1234_5678_9abd_def0))));
    }
}
