//! Transactions, and the operations in them, which are also commands of their own.
//!
//! A transaction is converted into a plan before anything is written:
//!
//! 1. **Plan.** All compares, including those of nested transactions, are evaluated on the state before the
//!    transaction. That decides every branch, and the selected operations become one flat list of steps.
//! 2. **Check.** Everything that could make a step fail is checked: leases, keys whose value must be kept, revisions of
//!    ranges. These checks also use the state before the transaction.
//! 3. **Execute.** The steps run in order in one write transaction and see the writes of earlier steps. If a step still
//!    fails, the write transaction is dropped with all its writes, so a transaction is never applied in part.
//!    Values for the response are not read: see [`DeferredReads`](crate::DeferredReads).
//!
//! An example, with `a = 1` in the store:
//!
//! ```text
//! if value(a) = "1"   then   put a 2
//!                            txn: if value(a) = "1" then get a else put b 1
//! ```
//!
//! The plan is `enter(true), put a 2, enter(true), get a, leave, leave`: the inner compare still sees `1`. The `get`
//! runs after the put and returns `2`.
//!
//! This code does not recurse, since the client chooses how deep transactions nest.

mod compare;
pub(crate) mod delete_range;
mod execution;
mod plan;
pub(crate) mod put;

pub(crate) use execution::execute;
pub use execution::read_only;
pub use plan::records_read;

pub use crate::operations::{has_put, is_read_only, is_serializable, may_put, operations};
