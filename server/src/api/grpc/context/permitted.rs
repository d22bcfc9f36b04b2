//! A context together with a permit, for handlers that do several things for one request.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_machine::Reply;
use kvorum_mvcc::View;
use kvorum_proto::entry::CommandKind;

use super::permit::Permit;
use super::shared::Context;
use crate::api::errors::CallError;
use crate::limits::memory::Account;

/// The context of one permitted request.
#[derive(Clone)]
pub(crate) struct Permitted {
    pub(crate) context: Arc<Context>,
    pub(crate) permit: Permit,
    /// The account of the request's connection.
    pub(crate) account: Account,
}

impl Permitted {
    /// A view of the newest keys applied here.
    pub(crate) fn view(&self) -> Result<View, CallError> {
        self.context.view(&self.permit)
    }

    /// Returns an error if the request would not be permitted any more.
    pub(crate) fn confirm(&self) -> Result<(), CallError> {
        self.permit.confirm(&self.context)
    }

    /// Proposes a command for the request, when it is its client's turn.
    pub(crate) async fn propose(
        &self,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<Reply, CallError> {
        let _turn = self.context.turns.write(self.account.client(), request.len()).await?;
        self.context.propose(&self.permit, kind, request).await
    }

    /// Returns the context for the member's own part in the request: to clean up after it, also when its user may do nothing
    /// any more, or to prepare what it needs.
    pub(crate) fn as_member(&self) -> Permitted {
        Permitted { permit: self.permit.of_member(), ..self.clone() }
    }
}
