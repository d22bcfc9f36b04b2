//! A call whose request message has arrived, as its handler gets it.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use prost::Message;

use super::context::{Context, Permit, Permitted};
use super::decode::decode;
use crate::api::errors::CallError;
use crate::limits::memory::{Account, Charge};
use crate::net::caller::Caller;

/// A call with one request message, which its client may send.
pub(super) struct Call<'a> {
    pub(super) context: &'a Arc<Context>,
    /// True if a learner answers it too.
    pub(super) serves_learner: bool,
    pub(super) headers: &'a HeaderMap,
    pub(super) caller: &'a Caller,
    /// The request message as the client sent it.
    pub(super) encoded: Bytes,
    /// The proof that the request was checked.
    pub(super) permit: Permit,
    /// The memory of the decoded request, where that is much more than `encoded`.
    pub(super) _decoded: Option<Charge>,
}

impl<'a> Call<'a> {
    /// The account of the call's connection.
    pub(super) fn account(&self) -> &'a Account {
        &self.caller.account
    }

    /// The context with the permit, for handlers that do several things.
    pub(super) fn permitted(&self) -> Permitted {
        Permitted::new(self.context, &self.permit, self.account())
    }

    /// Decodes the request, then makes the checks that all calls have in common.
    pub(super) fn accept<M: Message + Default>(&self) -> Result<M, CallError> {
        let request = self.decode()?;
        self.admit()?;
        Ok(request)
    }

    /// Decodes the request.
    pub(super) fn decode<M: Message + Default>(&self) -> Result<M, CallError> {
        decode(&self.encoded)
    }

    /// Makes the checks that all calls have in common.
    pub(super) fn admit(&self) -> Result<(), CallError> {
        self.context.admit(self.headers, self.serves_learner)
    }
}
