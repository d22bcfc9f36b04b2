//! Scenarios over whole members: backups, restores, and other ways to recover a cluster.

mod compression;
mod corrupt;
mod documents;
mod forced;
mod increments;
mod location;
mod prefixes;
mod restored;
pub mod saved;
mod streamed;
mod undo;
