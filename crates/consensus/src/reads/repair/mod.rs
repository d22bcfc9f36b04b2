//! Mends damaged records with copies from other members.
//!
//! ```text
//!   a read or a scrub --> the store: missing --> task --> RecordsRequest, to all peers that are in touch
//!          |                      ^                               |
//!        waits                    +----- the first good copy <----+ read on the peer's checkpoint worker
//! ```
//!
//! Records are named by revision, since the members' files differ. The store checks each copy against its own key table.
//!
//! - A record is **lost** once every other member has said that it has no copy, and this member has caught up and still
//!   needs it. They are asked again now and then.
//! - A member that does not answer may have a copy. So the record stays missing, and its readers time out.
//! - Neither side uses its applier, so two members that wait for each other's records both go on.

mod answer;
mod fetch;

pub(crate) use self::answer::answer;
pub(crate) use self::fetch::Fetcher;

/// The most records in one request.
const RECORDS_MAX: usize = 256;
