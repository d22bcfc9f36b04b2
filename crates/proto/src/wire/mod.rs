//! The KV and Watch messages for a server's hot paths, with key-values and events that stay encoded.
//!
//! [`KeyValue`] and [`Event`] hold checked bytes. Adding one to a response copies a reference, and encoding the
//! response copies the bytes, but nothing is decoded and encoded again. Requests contain no key-values, so they are the
//! types of [`crate::api`].
//!
//! The encoded messages are identical to those of [`crate::api`], with one exception: a raw message is sent exactly as
//! it was received or stored, while a plain struct writes its fields in order and drops unknown ones.

mod event;
mod fields;
mod key_value;

pub use event::Event;
pub use generated::{
    DeleteRangeResponse, PutResponse, RangeResponse, RangeStreamResponse, ResponseOp, TxnResponse,
    WatchResponse, response_op,
};
pub use key_value::KeyValue;

pub use crate::api::etcdserverpb::{
    CompactionRequest, CompactionResponse, Compare, DeleteRangeRequest, LeaseGrantRequest,
    LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse, PutRequest, RangeRequest,
    RequestOp, ResponseHeader, TxnRequest, WatchCancelRequest, WatchCreateRequest,
    WatchProgressRequest, WatchRequest, compare, range_request, request_op, watch_create_request,
    watch_request,
};

#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
mod generated {
    include!("../generated/wire/etcdserverpb.rs");
}
