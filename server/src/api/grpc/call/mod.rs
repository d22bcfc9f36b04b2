//! One call as its handler sees it: its request, the thread on which it reads, and the conditions that end it.

pub(crate) mod end;
pub(crate) mod reads;
mod request;

pub(crate) use request::Call;
