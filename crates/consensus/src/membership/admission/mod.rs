//! Decides when a starting member may vote: once its peers agree that its disk is neither wiped, outdated nor a copy.

mod bootstrap;
pub(crate) mod first_start;
pub(crate) mod moved;
pub(crate) mod old_copy;
