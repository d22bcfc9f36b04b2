//! The real stores: a folder, and the buckets of S3, Google and Azure.

mod bucket;
mod clouds;
mod executor;
mod folder;

pub use self::clouds::Access;
pub use self::executor::Executor;
