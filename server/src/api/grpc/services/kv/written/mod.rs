//! The response to a write that has been applied, and can no longer be refused.
//!
//! The member that answers reads the values of the response from a view. If they fit into the connection's share, they
//! are read and encoded at once, like those of a read. Otherwise the response is sent in chunks:
//!
//! 1. [`values`] reads all values once and drops them, because a message begins with its length.
//! 2. [`layout`] encodes everything else, with gaps for the values.
//! 3. The values are read again, one chunk whenever the client has read the last.

mod layout;
mod response;
mod values;

pub(super) use response::answer;
