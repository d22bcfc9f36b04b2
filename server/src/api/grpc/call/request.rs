//! A call whose request message has arrived, as its handler gets it.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use prost::Message;

use super::reads::Reads;
use crate::api::audit::Recorder;
use crate::api::errors::CallError;
use crate::api::grpc::context::{Context, Permit, PermittedCall};
use crate::api::grpc::wire::decode::decode;
use crate::limits::memory::Account;
use crate::net::caller::Caller;

/// A call with one request message, which its client may send.
pub(crate) struct Call<'a> {
    pub(crate) context: &'a Arc<Context>,
    /// True if a learner answers it too.
    pub(crate) serves_learner: bool,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) caller: &'a Caller,
    /// The request message as the client sent it.
    pub(crate) encoded: Bytes,
    /// The proof that the request was checked.
    pub(crate) permit: Permit,
    /// Takes the replies of the call's writes, for its line in the audit log.
    pub(crate) audit: Recorder,
}

impl<'a> Call<'a> {
    /// The account of the call's connection.
    pub(crate) fn account(&self) -> &'a Account {
        &self.caller.account
    }

    /// The context with the permit, for handlers that do several things.
    pub(crate) fn permitted(&self) -> PermittedCall {
        let account = self.account().clone();
        PermittedCall { context: self.context.clone(), permit: self.permit.clone(), account }
    }

    /// Runs the reads of this call.
    pub(crate) fn reads(&self) -> Reads<'a> {
        Reads { context: self.context, account: self.account() }
    }

    /// Decodes the request, then makes the checks that all calls have in common.
    pub(crate) fn accept<M: Message + Default>(&self) -> Result<M, CallError> {
        let request = self.decode()?;
        self.admit()?;
        Ok(request)
    }

    /// Waits until this member's state may be read, and confirms the permit under the auth state that it has then.
    pub(crate) async fn admit_read(&self, is_serializable: bool) -> Result<(), CallError> {
        self.context.admit_read(is_serializable).await?;
        self.permit.confirm(self.context)
    }

    /// Decodes the request.
    pub(crate) fn decode<M: Message + Default>(&self) -> Result<M, CallError> {
        decode(&self.encoded)
    }

    /// Makes the checks that all calls have in common.
    pub(crate) fn admit(&self) -> Result<(), CallError> {
        self.context.admit(self.headers, self.serves_learner)
    }
}
