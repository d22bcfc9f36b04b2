//! The leader's decisions about leases, as commands for the log.

use bytes::Bytes;
use kvorum_lease::Deadlines;
use kvorum_proto::entry::{CommandKind, LeaseCheckpoint, LeaseCheckpoints, LeaseExpire, LeaseRef};
use kvorum_types::LeaseId;
use prost::Message;

/// A command that only the leader of `term` may propose.
pub(super) struct Job {
    pub(super) term: u64,
    pub(super) decision: Decision,
    pub(super) request: Bytes,
}

/// A decision about leases. Each lease is given with the index of the entry that granted it.
pub(super) enum Decision {
    /// Leases that have expired.
    Expire(Vec<(LeaseId, u64)>),
    /// Leases whose remaining time, in seconds, is to be recorded; 0 clears the record.
    Checkpoint(Vec<(LeaseId, u64, i64)>),
}

impl Decision {
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Decision::Expire(leases) => leases.is_empty(),
            Decision::Checkpoint(leases) => leases.is_empty(),
        }
    }

    pub(super) fn kind(&self) -> CommandKind {
        match self {
            Decision::Expire(_) => CommandKind::LeaseExpire,
            Decision::Checkpoint(_) => CommandKind::LeaseCheckpoint,
        }
    }

    /// Returns the leases to `deadlines` for a new decision, because the command failed or has an unknown outcome. If
    /// it is applied after all, that does no harm: a second expiry finds no lease, and clearing a checkpoint twice only
    /// makes a lease live longer. A checkpoint that was to be written is not written again. It counts as written, and
    /// so it is cleared before the next renewal.
    pub(super) fn reschedule(&self, deadlines: &mut Deadlines) {
        match self {
            Decision::Expire(leases) => deadlines.revoke_failed(leases),
            Decision::Checkpoint(leases) => deadlines.checkpoint_failed(leases),
        }
    }

    fn encode(&self, term: u64) -> Vec<u8> {
        match self {
            Decision::Expire(leases) => {
                let of = |(id, granted): &(LeaseId, u64)| LeaseRef { id: id.0, granted: *granted };
                LeaseExpire { term, leases: leases.iter().map(of).collect() }.encode_to_vec()
            }
            Decision::Checkpoint(leases) => {
                let of = |(id, granted, remaining): &(LeaseId, u64, i64)| LeaseCheckpoint {
                    id: id.0,
                    granted: *granted,
                    remaining: *remaining,
                };
                LeaseCheckpoints { term, leases: leases.iter().map(of).collect() }.encode_to_vec()
            }
        }
    }
}

impl Job {
    pub(super) fn new(term: u64, decision: Decision) -> Job {
        let request = decision.encode(term).into();
        Job { term, decision, request }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kvorum_lease::{Event, Renewal, Table};

    use super::*;

    /// A proposal to clear a checkpoint times out. It was never appended, but the leader cannot know that.
    #[test]
    fn clearing_a_checkpoint_is_retried_if_its_outcome_is_unknown() {
        let (id, mut table, mut deadlines) =
            (LeaseId(1), Table::new(), Deadlines::new(Duration::from_secs(10)));
        table.grant(id, 100, 7).unwrap();
        assert!(table.checkpoint(id, 7, 50));
        deadlines.promote(table.view(), Duration::ZERO, Duration::ZERO);
        while deadlines.promote_step(16) {}
        let now = Duration::from_secs(1);
        assert_eq!(deadlines.renew(id, now, now, &table.view()), Renewal::Checkpointed);
        for _ in 0..3 {
            let decision = Decision::Checkpoint(deadlines.to_checkpoint(now, 16));
            assert!(matches!(&decision, Decision::Checkpoint(leases) if *leases == [(id, 7, 0)]));
            decision.reschedule(&mut deadlines);
        }
        deadlines.to_checkpoint(now, 16);
        table.checkpoint(id, 7, 0);
        deadlines.on_event(&Event::Checkpointed { id, granted: 7, remaining: 0 }, now);
        let renewal = deadlines.renew(id, now, now, &table.view());
        assert_eq!(renewal, Renewal::Renewed { ttl: 100 });
    }
}
