//! A server's metrics, read from its page `/metrics`.

mod fetch;
mod page;

pub use fetch::fetch;
pub use page::{Buckets, Page};
