//! The rules that turn the facts about a cluster into findings.

mod backups;
mod capacity;
mod facts;
mod members;
mod precautions;
mod verdict;
mod words;

pub(super) use backups::are_uploads_late;
pub(super) use facts::{Facts, MemberFacts};
pub(super) use verdict::of;

#[cfg(test)]
mod tests;
