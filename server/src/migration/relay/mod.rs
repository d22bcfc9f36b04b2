//! The state of a member that passes requests on to an etcd, its **upstream**, during a live migration.
//!
//! `live` drives the migration and sets the upstream. `api/grpc/dispatch/migration.rs` routes the requests. Both go by the
//! replicated [`Phase`], so all members agree on which side accepts writes.

mod accounts;
mod requests;
mod state;
mod upstream;

pub(crate) use accounts::{Accounts, AuthStatus};
pub(crate) use kvorum_policy::migration::Phase;
pub(crate) use requests::{API_VERSION, EVERY_KEY, revision_request};
pub(crate) use state::{
    Order, OrderKind, Refusal, Relay, UpstreamSlot, corrupt_alarm, has_other_alarm,
    is_migration_alarm, is_suspended, phase_of, wait_until,
};
pub(crate) use upstream::Upstream;
