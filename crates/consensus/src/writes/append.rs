//! Appends entries that are encoded already: a follower's, or a caller's whose commands are to be applied together.

use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::peer::forward_reply::Outcome;
use kvorum_proto::peer::not_appended::Reason;
use kvorum_proto::peer::{ForwardRequest, NotAppended};

use super::Writer;
use crate::environment::{Environment, ProposeError, ReadBarrierError};
use crate::peers::messages::codec;

/// The delay before waiting for the entry again after a timeout.
const RETRY_DELAY: Duration = Duration::from_millis(10);

impl<E: Environment> Writer<E> {
    /// Appends an entry to this leader's log, and waits until it is known whether it is applied.
    ///
    /// The entry takes the path of a forwarded one: it is appended in `term`, or never.
    pub(crate) async fn append(&self, term: u64, entry: Bytes) -> Result<(), ProposeError> {
        if self.raft.leading_term() != Some(term) {
            return Err(ProposeError::NotLeader);
        }
        if !self.refused_of(&entry).is_empty() {
            return Err(ProposeError::NoSpace);
        }
        let position = match self.proposals.forwarded(entry, term).await {
            Ok(Ok(position)) => position,
            Ok(Err(Reason::TooManyRequests)) => return Err(ProposeError::TooManyRequests),
            Ok(Err(Reason::NoSpace)) => return Err(ProposeError::NoSpace),
            Ok(Err(_)) => return Err(ProposeError::NotLeader),
            Err(_) => return Err(ProposeError::Stopped),
        };
        // Another leader may overwrite the entry, so `Ok` only says that its outcome is final. The caller checks the state.
        loop {
            match self.reads.applied_up_to(position.index).await {
                Ok(()) => return Ok(()),
                Err(ReadBarrierError::Stopped) => return Err(ProposeError::Stopped),
                Err(_) => E::sleep(RETRY_DELAY).await,
            }
            // Entries of an older term that are not applied before this one never will be.
            let applied = self.raft.reader.applied();
            if applied.is_some_and(|applied| applied.term > position.term) {
                return Ok(());
            }
        }
    }

    /// Appends an entry that a follower forwards. None if this member stops: the entry may be in the log.
    pub(crate) async fn answer_follower(&self, request: ForwardRequest) -> Option<Outcome> {
        let refuse = |reason: Reason, refused| {
            Some(Outcome::NotAppended(NotAppended { reason: reason.into(), refused }))
        };
        let refused = self.proposals.refused_of(&request.entry).await;
        if !refused.is_empty() {
            return refuse(Reason::NoMemory, refused);
        }
        let refused = self.refused_of(&request.entry);
        if !refused.is_empty() {
            return refuse(Reason::NoSpace, refused);
        }
        match self.proposals.forwarded(request.entry, request.term).await.ok()? {
            Ok(position) => Some(Outcome::Appended(codec::position_to_wire(position))),
            Err(reason) => refuse(reason, Vec::new()),
        }
    }
}
