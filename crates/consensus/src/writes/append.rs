//! Appends an entry that the caller has encoded, so that its commands are applied together.

use std::time::Duration;

use bytes::Bytes;

use super::senders::{AppendRefusal, Forwarded};
use super::{WriteContext, space};
use crate::environment::{Environment, ProposeError, ReadBarrierError};
use crate::reads::Reads;

/// The pause before the wait for an entry goes on that takes long.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Appends an entry to this leader's log, and waits until it is known whether it is applied.
///
/// The entry takes the way of one that a follower forwards: it goes to the log in `term`, or never.
pub(crate) async fn append<E: Environment>(
    shared: &WriteContext<E>,
    reads: &Reads,
    term: u64,
    entry: Bytes,
) -> Result<(), ProposeError> {
    if !shared.voted_leader().is_some_and(|leader| shared.is_me(leader.id) && leader.term == term) {
        return Err(ProposeError::NotLeader);
    }
    if !space::refused_of(shared, &entry).is_empty() {
        return Err(ProposeError::NoSpace);
    }
    let position = match shared.proposals.forwarded(entry, term).await {
        Ok(Forwarded::Appended(position)) => position,
        Ok(Forwarded::NotAppended(refusal)) => {
            return Err(match refusal {
                AppendRefusal::NotLeader => ProposeError::NotLeader,
                AppendRefusal::TooManyRequests => ProposeError::TooManyRequests,
                AppendRefusal::NoSpace => ProposeError::NoSpace,
            });
        }
        Err(_) => return Err(ProposeError::Stopped),
    };
    loop {
        match reads.applied_up_to(position.index).await {
            Ok(()) => return Ok(()),
            Err(ReadBarrierError::Stopped) => return Err(ProposeError::Stopped),
            Err(_) => E::sleep(RETRY_DELAY).await,
        }
        // Entries of an older term that are not applied before this one never will be.
        let applied = shared.reader.applied();
        if applied.is_some_and(|applied| applied.term > position.term) {
            return Ok(());
        }
    }
}
